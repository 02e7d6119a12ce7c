# An image with the `swim` command. Build it from the root of the repository:
#   docker build --file extras/agent/service/Dockerfile --tag swim .
# The agent needs a key that user 65532 can read, or SWIM_NO_ENCRYPTION=true on a trusted network:
#   docker run --rm swim keygen | install -o 65532 -m 600 /dev/stdin /etc/swim.keys
#   docker run --network host --stop-timeout 45 --volume swim-data:/var/lib/swim \
#     --volume /etc/swim.keys:/swim.keys:ro --env SWIM_KEY_FILE=/swim.keys \
#     --env SWIM_JOIN=db-1,db-2,db-3 swim

FROM rust:1.100-alpine AS build
RUN apk add --no-cache musl-dev
WORKDIR /source
COPY . .
RUN cd extras && cargo build --release --locked --package swim-agent

FROM alpine:3
COPY --from=build /source/target/release/swim /usr/local/bin/swim
RUN install -d -o 65532 -g 65532 -m 700 /var/lib/swim
# The user has no home directory, so this makes /var/lib/swim the default data directory.
ENV XDG_STATE_HOME=/var/lib
USER 65532:65532
EXPOSE 7946/udp 7946/tcp
ENTRYPOINT ["swim"]
CMD ["agent", "--data-dir", "/var/lib/swim"]
