# A three-member cluster in Kubernetes. It requires an image (see Dockerfile), and a secret with the
# cluster's encryption key and a token for the HTTP API:
#   swim keygen --out swim.keys
#   openssl rand -hex 32 > swim.token
#   kubectl create secret generic swim --from-file=swim.keys --from-file=swim.token
#   kubectl apply --server-side --force-conflicts --filename kubernetes.yaml
#   kubectl exec swim-0 -- swim members
# Upgrade with the same command. A client-side apply merges ports by their number, and so omits a
# TCP port that has the number of an existing UDP port.
apiVersion: v1
kind: Service
metadata:
  name: swim
spec:
  clusterIP: None
  # Pods become ready by joining their peers, so this service must also list unready pods.
  publishNotReadyAddresses: true
  selector:
    app: swim
  ports:
    - name: swim
      port: 7946
      protocol: UDP
    # For --transport. A service mesh takes the protocol from the name or from `appProtocol`.
    - name: tcp-swim
      port: 7946
      protocol: TCP
      appProtocol: tcp
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: swim
spec:
  serviceName: swim
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app: swim
  template:
    metadata:
      labels:
        app: swim
    spec:
      # A leave can wait for members that fetch the last entries, and then for handlers.
      terminationGracePeriodSeconds: 45
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        # Lets the agent read the secret through its group.
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: swim
          image: swim
          imagePullPolicy: IfNotPresent
          args:
            - agent
            - --join=swim
            - --key-file=/etc/swim/swim.keys
            - --data-dir=/var/lib/swim
            - --http=0.0.0.0:7380
            - --http-token-file=/etc/swim/swim.token
          ports:
            - name: swim
              containerPort: 7946
              protocol: UDP
            - name: tcp-swim
              containerPort: 7946
              protocol: TCP
            - name: http
              containerPort: 7380
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: secret
              mountPath: /etc/swim
              readOnly: true
            # Keeps the services and the member list, even if all pods are deleted.
            - name: state
              mountPath: /var/lib/swim
            # For the control socket.
            - name: temporary
              mountPath: /tmp
      volumes:
        - name: secret
          secret:
            secretName: swim
            defaultMode: 0440
        - name: temporary
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: state
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 1Gi
