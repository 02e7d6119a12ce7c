#!/usr/bin/env python3
"""Runs real Consul clients against agents, configured as in extras/docs/from-consul.md.

extras/agent/tests/consul_clients.py --swim PATH [--benchmarks] [NAME...]

Each client must behave correctly before and after `kill -9` of a service, of another agent, and of
its own agent. A scenario fails if its program is not on the PATH. Everything runs on loopback.

--benchmarks runs the benchmarks instead, one at a time. Use a release build for them.
"""
import argparse
import asyncio
import concurrent.futures
import http.client
import importlib.util
import itertools
import json
import math
import os
import random
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from pathlib import Path

WAIT_SECONDS = 90
GUIDE = (Path(__file__).resolve().parents[2] / 'docs/from-consul.md').read_text()
# Below the ephemeral port ranges of Linux and Nomad.
PORTS = itertools.count(18100)
# Responds to each request with its port, formatted as a metric.
BACKEND = '''
import http.server, sys
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = f'port {sys.argv[1]}\\n'.encode()
        self.send_response(200)
        self.send_header('Content-Type', 'text/plain; version=0.0.4')
        self.send_header('Content-Length', str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    def log_message(self, *_):
        pass
http.server.ThreadingHTTPServer(('127.0.0.1', int(sys.argv[1])), Handler).serve_forever()
'''
ROUTE = ['traefik.enable=true', 'traefik.http.routers.web.rule=Method(`GET`) && PathPrefix(`/`)']
# The fields in which swim differs from Consul: see "Differences in responses" in the guide.
DIFFERENT_FIELDS = {
    'Type', 'Definition', 'lan_ipv4', 'wan_ipv4', 'Proxy', 'ServiceProxy',
    'Connect', 'ServiceConnect', 'ContentHash', 'CreateIndex', 'ModifyIndex', 'NodeMeta',
}


class Fixture:
    """The processes and files of one scenario."""

    def __init__(self, swim, directory):
        self.swim = swim
        self.directory = directory
        self.processes = []

    def start(self, *command):
        with open(self.directory / f'{Path(command[0]).name}.log', 'a') as log:
            process = subprocess.Popen(
                [str(arg) for arg in command], stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                cwd=self.directory, start_new_session=True)
        self.processes.append(process)
        return process

    def write(self, name, text):
        (self.directory / name).write_text(text)
        return self.directory / name

    def agents(self, *names):
        """Starts a cluster whose agents use each other as seeds."""
        ports = [next(PORTS) for _ in names]
        agents = [Agent(self, name, port, ports) for name, port in zip(names, ports)]
        for agent in agents:
            agent.wait_until_ready()
        return agents

    def consul(self):
        """Starts a real Consul agent with the node name `one`."""
        api = Api(next(PORTS))
        self.start(
            'consul', 'agent', '-dev', '-node=one', f'-http-port={api.port}', '-dns-port=-1',
            '-grpc-port=-1', f'-server-port={next(PORTS)}', f'-serf-lan-port={next(PORTS)}',
            '-serf-wan-port=-1')
        wait_for('Consul has a leader', lambda: bool(api.get('health/node/one')))
        return api

    def backend(self, port):
        process = self.start(sys.executable, '-S', '-c', BACKEND, port)
        wait_for('a backend listens', lambda: call(port, 'GET', '/')[0], 200)
        return process

    def stop(self):
        for process in self.processes:
            if process.poll() is None:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()


class Api:
    """A client for the Consul API on a local port."""

    def __init__(self, port):
        self.port = port
        self.address = f'127.0.0.1:{port}'

    def get(self, path):
        status, body = call(self.port, 'GET', f'/v1/{path}')
        return json.loads(body) if status == 200 else None

    def put(self, path, value=None):
        status, body = call(self.port, 'PUT', f'/v1/agent/{path}', json.dumps(value))
        assert status == 200, (path, status, body)

    def register(self, port, tags=()):
        self.put('service/register', {
            'ID': f'web-{port}', 'Name': 'web', 'Address': '127.0.0.1', 'Port': port,
            'Tags': ['metrics', *tags], 'Meta': {'version': '1.2'},
            'Check': {'HTTP': f'http://127.0.0.1:{port}/', 'Interval': '10s'}})

    def health(self, name):
        """Returns, for each instance, whether all its checks pass."""
        instances = self.get(f'health/service/{name}')
        if instances is None:
            return None
        return sorted(all(it['Status'] == 'passing' for it in each['Checks']) for each in instances)


class Agent(Api):
    def __init__(self, fixture, name, port, seeds, options=()):
        super().__init__(next(PORTS))
        self.fixture = fixture
        self.command = [
            fixture.swim, 'agent', '--name', name, '--bind', f'127.0.0.1:{port}', '--no-control',
            '--consul', self.address, '--data-dir', name, '--tag', f'role={name}', *options,
            *(f'--join=127.0.0.1:{seed}' for seed in seeds if seed != port)]
        self.start()

    def start(self):
        self.process = self.fixture.start(*self.command)

    def wait_until_ready(self):
        wait_for('an agent is ready', lambda: bool(self.get('status/leader')))

    def restart(self, signal_number=signal.SIGKILL):
        self.process.send_signal(signal_number)
        self.process.wait()
        self.start()
        self.wait_until_ready()


def call(port, method, path, body=None):
    """Returns the status and body of the response. The status is 0 if there is no response."""
    connection = http.client.HTTPConnection('127.0.0.1', port, timeout=30)
    try:
        connection.request(method, path, body)
        response = connection.getresponse()
        return response.status, response.read().decode()
    except (OSError, http.client.HTTPException) as error:
        return 0, repr(error)
    finally:
        connection.close()


def wait_for(what, read_value, expected=True):
    deadline = time.monotonic() + WAIT_SECONDS
    while (seen := read_value()) != expected:
        assert time.monotonic() < deadline, f'timeout: {what}; expected {expected}, got {seen}'
        time.sleep(0.1)


def run(*command, **variables):
    """Returns the exit status and the combined output of a command."""
    done = subprocess.run(
        [str(arg) for arg in command], env={**os.environ, **variables}, text=True,
        stdout=subprocess.PIPE, stderr=subprocess.STDOUT, timeout=2 * WAIT_SECONDS)
    return done.returncode, done.stdout


def guide_snippet(heading, api):
    """Returns the first code block under a heading of the guide, with the address of `api`."""
    block = re.search(rf'\n### {heading}\n.*?```\w+\n(.*?)```', GUIDE, re.S).group(1)
    return block.replace('127.0.0.1:8500', api.address)


def start_traefik(fixture, api):
    port = next(PORTS)
    entry = f'entryPoints: {{web: {{address: "127.0.0.1:{port}"}}}}\n'
    quiet = 'global: {checkNewVersion: false}\n'
    settings = fixture.write(f'traefik-{port}.yml', guide_snippet('Traefik', api) + entry + quiet)
    fixture.start('traefik', f'--configFile={settings}')
    return port


def wait_for_routes(front, ports):
    def responses():
        return {call(front, 'GET', '/') for _ in range(9)}
    wait_for('Traefik has the routes', responses, {(200, f'port {port}\n') for port in ports})


def failures_during(front, action):
    """Sends 30 requests per second. Returns their count and the times at which requests failed."""
    results = []
    is_done = threading.Event()

    def send():
        while not is_done.wait(1 / 30):
            results.append((call(front, 'GET', '/')[0], time.monotonic()))
    sender = threading.Thread(target=send)
    sender.start()
    try:
        action()
    finally:
        is_done.set()
        sender.join()
    return len(results), [at for status, at in results if status != 200]


def three_instances(fixture, apis, tags=()):
    """Starts and registers a backend at each API. Returns the backends by port."""
    backends = {}
    for api in apis:
        port = next(PORTS)
        backends[port] = fixture.backend(port)
        api.register(port, tags)
    return backends


def traefik(fixture):
    one, _, three = agents = fixture.agents('one', 'two', 'three')
    backends = three_instances(fixture, agents, ROUTE)
    first, second, third = backends
    front = start_traefik(fixture, one)
    wait_for_routes(front, [first, second, third])
    backends[second].kill()
    wait_for_routes(front, [first, third])
    fixture.backend(second)
    wait_for_routes(front, [first, second, third])
    three.process.kill()
    wait_for_routes(front, [first, second])

    def restart_and_change():
        one.restart()
        three.start()
        wait_for_routes(front, [first, second, third])
    _, failures = failures_during(front, restart_and_change)
    assert not failures, f'{len(failures)} requests failed during the restart'


def scraper(fixture, start):
    """`start` takes a configuration and a port, and starts Prometheus or VictoriaMetrics."""
    one, two, three = agents = fixture.agents('one', 'two', 'three')
    backends = three_instances(fixture, agents)
    _, second, third = backends
    port = next(PORTS)
    lines = guide_snippet('Prometheus and VictoriaMetrics', one)
    start('global: {scrape_interval: 1s}\n' + lines, port)

    def targets():
        status, body = call(port, 'GET', '/api/v1/targets?state=active')
        active = json.loads(body)['data']['activeTargets'] if status == 200 else []
        return {it['labels']['node']: (it['labels']['version'], it['health']) for it in active}

    def wait_for_targets(**health):
        wait_for('the targets', targets, {node: ('1.2', it) for node, it in health.items()})
    wait_for_targets(one='up', two='up', three='up')
    backends[second].kill()
    # A machine dies. Its target must remain listed, or no alert would fire.
    three.process.kill()
    backends[third].kill()
    wait_for('the agent is dead', lambda: one.get('health/node/three')[0]['Status'], 'critical')
    two.put(f'service/deregister/web-{second}')
    wait_for_targets(one='up', three='down')
    one.restart()
    fixture.backend(second)
    two.register(second)
    wait_for('the target after the restart', lambda: targets().get('two'), ('1.2', 'up'))
    assert targets()['one'] == ('1.2', 'up')


def prometheus(fixture):
    def start(settings, port):
        fixture.start(
            'prometheus', f'--config.file={fixture.write("prometheus.yml", settings)}',
            f'--web.listen-address=127.0.0.1:{port}')
    scraper(fixture, start)


def victoria_metrics(fixture):
    def start(settings, port):
        settings = fixture.write('scrape.yml', re.sub(r'.*refresh_interval.*\n', '', settings))
        fixture.start(
            'victoria-metrics', f'-promscrape.config={settings}',
            '-promscrape.consulSDCheckInterval=1s', f'-httpListenAddr=127.0.0.1:{port}')
    scraper(fixture, start)


def nomad(fixture):
    one, two, three = fixture.agents('one', 'two', 'three')
    port = next(PORTS)
    settings = fixture.write('nomad.hcl', guide_snippet('Nomad', one) + f'''
        data_dir = "{fixture.directory}/nomad"
        bind_addr = "127.0.0.1"
        disable_update_check = true
        ports {{ http = {port}, rpc = {next(PORTS)}, serf = {next(PORTS)} }}
        advertise {{ http = "127.0.0.1", rpc = "127.0.0.1", serf = "127.0.0.1" }}
        server {{ enabled = true, bootstrap_expect = 1 }}
        client {{
          enabled = true
          network_interface = "lo"
          cpu_total_compute = 1000
          options {{
            "driver.allowlist" = "raw_exec"
            "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean"
          }}
        }}
        plugin "raw_exec" {{ config {{ enabled = true }} }}''')
    job = fixture.write('web.nomad', f'''
        job "web" {{
          group "web" {{
            count = 2
            network {{
              port "http" {{}}
            }}
            service {{
              name = "web"
              port = "http"
              meta {{ version = "1.2" }}
              check {{
                type = "http"
                path = "/"
                interval = "1s"
                timeout = "5s"
              }}
            }}
            restart {{ delay = "2s" }}
            update {{
              health_check = "checks"
              min_healthy_time = "1s"
              max_parallel = 2
            }}
            task "web" {{
              driver = "raw_exec"
              config {{
                command = "{sys.executable}"
                args = ["{fixture.write('backend.py', BACKEND)}", "${{NOMAD_PORT_http}}"]
              }}
              resources {{
                cpu = 50
                memory = 50
              }}
            }}
          }}
        }}''')
    fixture.start('nomad', 'agent', '-config', settings)

    def command(*arguments):
        status, output = run('nomad', *arguments, NOMAD_ADDR=f'http://127.0.0.1:{port}')
        assert status == 0, output
        return output

    def ids():
        return {it['ServiceID'] for it in two.get('catalog/service/web')}
    wait_for('Nomad has registered itself', lambda: two.health('nomad-client'), [True])
    wait_for('its node is ready', lambda: '"ready"' in call(port, 'GET', '/v1/nodes')[1])
    try:
        # The command returns when the checks of both instances pass.
        assert 'successful' in command('job', 'run', job)
        wait_for('both instances are healthy', lambda: two.health('web'), [True, True])
        killed = two.get('catalog/service/web')[0]['ServicePort']
        run('pkill', '-KILL', '-f', f'{fixture.directory}/backend.py {killed}')
        wait_for('one instance fails', lambda: two.health('web').count(True), 1)
        wait_for('Nomad has restarted it', lambda: two.health('web'), [True, True])
        three.process.kill()
        one.restart()
        wait_for('both are back with their agent', lambda: two.health('web'), [True, True])
        previous = ids()
        job.write_text(job.read_text().replace('memory = 50', 'memory = 51'))
        assert 'successful' in command('job', 'run', job)
        wait_for('both are replaced', lambda: (len(ids()), ids() & previous), (2, set()))
    finally:
        # Otherwise Nomad's tasks would outlive it.
        command('job', 'stop', '-purge', '-detach', 'web')
        wait_for('both are removed', lambda: two.health('web'), [])


def vault(fixture):
    one, two, three = fixture.agents('one', 'two', 'three')
    port, cluster_port = next(PORTS), next(PORTS)
    settings = fixture.write('vault.hcl', guide_snippet('Vault', one) + f'''
        storage "raft" {{ path = "{fixture.directory}" }}
        listener "tcp" {{
          address = "127.0.0.1:{port}"
          cluster_address = "127.0.0.1:{cluster_port}"
          tls_disable = 1
        }}
        api_addr = "http://127.0.0.1:{port}"
        cluster_addr = "http://127.0.0.1:{cluster_port}"
        disable_mlock = true''')
    server = fixture.start('vault', 'server', '-config', settings)

    def results():
        return [(it['Status'], it['Output']) for it in two.get('health/checks/vault')]

    def unseal():
        assert call(port, 'PUT', '/v1/sys/unseal', json.dumps({'key': key}))[0] == 200
        wait_for('it is unsealed', results, [('passing', 'Vault Unsealed')])
    wait_for('it is sealed', results, [('critical', 'Vault Sealed')])
    shares = json.dumps({'secret_shares': 1, 'secret_threshold': 1})
    key = json.loads(call(port, 'PUT', '/v1/sys/init', shares)[1])['keys'][0]
    unseal()
    three.process.kill()
    one.restart()
    # Wait longer than the check's TTL, to show that Vault's updates arrive again.
    time.sleep(6)
    wait_for('it is healthy after the restart', lambda: two.health('vault'), [True])
    server.kill()
    wait_for('it is unhealthy', lambda: two.health('vault'), [False])
    server = fixture.start('vault', 'server', '-config', settings)
    wait_for('it is sealed again', results, [('critical', 'Vault Sealed')])
    server.send_signal(signal.SIGINT)
    wait_for('it has deregistered itself', results, [])


def consul_command(fixture):
    one, two, three = fixture.agents('one', 'two', 'three')

    def command(agent, line, status=0):
        seen, output = run('consul', *line.split(), CONSUL_HTTP_ADDR=agent.address)
        assert seen == status, f'consul {line}: {output}'
        return output

    def watch(line):
        """Starts `consul watch`. Returns a function that reads its latest result."""
        file = fixture.write(f'watch-{next(PORTS)}', 'null')
        handler = f'cat >{file}.new && mv {file}.new {file}'
        fixture.start('consul', 'watch', f'-http-addr={one.address}', *line.split(), handler)
        return lambda: json.loads(file.read_text())
    passing = watch('-type=service -service=web -passingonly=true')

    def wait_for_watch(*ports):
        def seen():
            return sorted(it['Service']['Port'] for it in passing() or [])
        wait_for('consul watch', seen, list(ports))

    backends = three_instances(fixture, [one, two, three])
    first, second, third = backends
    wait_for_watch(first, second, third)
    assert len(re.findall(r' alive ', command(one, 'members'))) == 3
    assert command(one, 'catalog datacenters') == 'dc1\n'
    assert 'role=two' in command(one, 'catalog nodes -detailed -service=web')
    command(two, 'services register -name=api -port=1 -tag=v1 -meta=a=b')
    wait_for('the catalog', lambda: command(one, 'catalog services -tags').split(),
             ['api', 'v1', 'web', 'metrics'])
    command(two, 'services deregister -id=api')
    command(two, f'maint -enable -service=web-{second} -reason=deploy')
    assert 'deploy' in command(two, 'maint')
    wait_for_watch(first, third)
    command(two, f'maint -disable -service=web-{second}')
    wait_for_watch(first, second, third)
    backends[second].kill()
    wait_for_watch(first, third)
    three.process.kill()
    wait_for_watch(first)
    wait_for('the agent is dead', lambda: ' failed ' in command(one, 'members'))
    one.restart()
    fixture.backend(second)
    wait_for_watch(first, second)
    for line in ['kv get a', 'kv get -recurse', 'kv put a 1', 'kv delete a']:
        assert '501' in command(one, line, status=1)
    for line, reason in [
        ('kv put a 1', 'no key-value store'),
        ('lock x true', 'no sessions'),
        ('acl token list', 'no ACLs'),
        ('intention check a b', 'no service mesh'),
        ('operator raft list-peers', 'no servers'),
    ]:
        _, output = run('consul', *line.split(), CONSUL_HTTP_ADDR=one.address)
        assert reason in output, f'consul {line}: {output}'


def consul_rtt(fixture):
    """The agent `bare` has no coordinates, and would be the first by name."""
    ports = {name: next(PORTS) for name in ['bare', 'one', 'two', 'three']}
    bare, one, _, three = [
        Agent(fixture, name, port, ports.values(), [] if name == 'bare' else ['--coordinates'])
        for name, port in ports.items()]

    def names(path):
        return [it['Node'] for it in one.get(path) or []]

    def rtt(agent, *nodes):
        return run('consul', 'rtt', *nodes, CONSUL_HTTP_ADDR=agent.address)[1]
    wait_for('coordinates', lambda: names('coordinate/nodes'), ['one', 'three', 'two'])
    assert 'Estimated two <-> one rtt' in rtt(one, 'two')
    estimate = rtt(one, 'two', 'three')
    assert 0 < float(re.search(r'rtt: (\S+) ms', estimate)[1]) < 1000, estimate
    assert 'Could not find a coordinate' in rtt(one, 'bare')
    assert '--coordinates' in rtt(bare, 'one')
    assert names('coordinate/node/TWO') == ['two']
    assert call(one.port, 'GET', '/v1/coordinate/node/bare')[0] == 404
    assert names('catalog/nodes?near=unknown') == sorted(ports)

    # A blocking query returns with a new collection, which then serves all requests for 10 s.
    before = one.get('coordinate/nodes')
    entries = one.get(f'coordinate/nodes?index={2 ** 60}')
    assert entries != before
    places = {it['Node']: it['Coord'] for it in entries}
    for origin, start in places.items():
        others = sorted(
            places.keys() - {origin},
            key=lambda it: math.dist(start['Vec'], places[it]['Vec']) + places[it]['Height'])
        if origin != 'one':  # which sorts by its measurements
            assert names(f'catalog/nodes?near={origin}') == [origin, *others, 'bare']
    time.sleep(2)
    assert one.get('coordinate/nodes') == entries

    # A member that is silent during a collection keeps its coordinate.
    time.sleep(4)
    three.process.send_signal(signal.SIGSTOP)
    wait_for('a new collection', lambda: one.get('coordinate/nodes') != entries, True)
    assert 'three' in names('coordinate/nodes')

    three.process.kill()
    wait_for('no coordinate of a dead agent', lambda: names('coordinate/nodes'), ['one', 'two'])
    return estimate.strip()


def py_consul(fixture):
    """Makes the same calls to Consul and to an agent, and compares the results."""
    import consul
    port = next(PORTS)
    fixture.backend(port)
    apis = [fixture.consul(), fixture.agents('one')[0]]
    clients = [consul.Consul(port=api.port) for api in apis]

    def comparable(value):
        if isinstance(value, (list, tuple)):
            return sorted(map(comparable, value), key=repr)
        if not isinstance(value, dict):
            return value
        ignored = set(DIFFERENT_FIELDS)
        if 'Datacenter' in value and 'Node' in value:
            ignored |= {'ID', 'Meta'}
        if value.get('CheckID') in ['http', 'tcp'] and value['Status'] == 'passing':
            ignored.add('Output')
        for key in ['TaggedAddresses', 'ServiceTaggedAddresses']:
            # An agent omits this field if it would contain only the addresses that Consul adds.
            if set(value.get(key) or {}) <= DIFFERENT_FIELDS:
                ignored.add(key)
        empty = {'Meta': {}, 'ServiceMeta': {}}
        kept = [key for key in sorted(value) if key not in ignored and key != 'consul']
        return {key: comparable(value[key] or empty.get(key, value[key])) for key in kept}

    def both(change):
        assert change(clients[0]) == change(clients[1])
        for number, read in enumerate([
            lambda it: it.agent.services(),
            lambda it: it.agent.checks(),
            lambda it: it.catalog.datacenters(),
            lambda it: it.catalog.nodes()[1],
            lambda it: it.catalog.services()[1],
            lambda it: it.catalog.service('web')[1],
            lambda it: it.catalog.node('one')[1],
            lambda it: it.catalog.node('none')[1],
            lambda it: it.health.service('web')[1],
            lambda it: it.health.service('web', passing=True)[1],
            lambda it: it.health.service('web', tag='a b')[1],
            lambda it: it.health.service('none')[1],
            lambda it: it.health.checks('web')[1],
            lambda it: it.health.node('one')[1],
            lambda it: it.health.state('any')[1],
            lambda it: it.health.state('critical')[1],
        ]):
            def difference():
                real, ours = [comparable(read(client)) for client in clients]
                return None if real == ours else f'\nConsul: {real}\nswim:   {ours}'
            wait_for(f'call {number} returns the same result', difference, None)
    ttl = consul.Check.ttl('1h')
    url = consul.Check.http(f'http://127.0.0.1:{port}/', '1s')
    tcp = consul.Check.tcp('127.0.0.1', port, '1s')
    both(lambda it: it.agent.service.register('db'))
    both(lambda it: it.agent.service.register(
        'web', 'w 1', '127.0.0.1', port, ['a b', 'c'], check=ttl, meta={'version': '1.2'}))
    both(lambda it: it.agent.service.register('web', 'w2', port=1, check=ttl, extra_checks=[ttl]))
    both(lambda it: it.agent.check.ttl_pass('service:w 1', 'fine'))
    both(lambda it: it.agent.check.ttl_warn('service:w2:1', 'slow'))
    both(lambda it: it.agent.check.ttl_pass('service:w2:2'))
    both(lambda it: it.agent.check.register('http', url, notes='n', service_id='w 1'))
    both(lambda it: it.agent.check.register('Port', tcp, check_id='tcp', service_id='w 1'))
    both(lambda it: it.agent.service.maintenance('w 1', 'true', 'deploy'))
    both(lambda it: it.agent.service.maintenance('w 1', 'false'))
    both(lambda it: it.agent.check.ttl_fail('service:w 1', 'broken'))
    both(lambda it: it.agent.check.deregister('service:w 1'))
    both(lambda it: it.agent.service.register('web', 'w2', port=2, check=ttl))
    both(lambda it: it.agent.service.deregister('w 1'))


def blocking_queries(fixture):
    """Measures the latency of 300 changes, single and in bursts, for one client and for 500."""
    one, two = fixture.agents('one', 'two')

    async def follow(last, seen_at):
        index = 0
        while not seen_at or max(seen_at) < last:
            reader, writer = await asyncio.open_connection('127.0.0.1', two.port)
            writer.write(f'GET /v1/health/service/web?index={index} HTTP/1.1\r\n\r\n'.encode())
            head, body = (await reader.read()).decode().split('\r\n\r\n')
            writer.close()
            next_index = int(re.search(r'x-consul-index: (\d+)', head).group(1))
            assert next_index > index, 'the index did not increase'
            index = next_index
            for instance in json.loads(body):
                seen_at[instance['Service']['Port']] = time.monotonic()

    def change(ports):
        changed_at = {}
        pauses = random.Random(7)
        for port in ports:
            changed_at[port] = time.monotonic()
            one.put('service/register', {'Name': 'web', 'Port': port})
            time.sleep(pauses.choice([0, 0, pauses.random() * 0.05]))
        return changed_at

    async def delays(count, ports):
        """Returns, for each client, the latency of each change."""
        clients = [{} for _ in range(count)]
        followers = asyncio.gather(*(follow(ports[-1], seen_at) for seen_at in clients))
        await asyncio.sleep(1)
        changed_at = await asyncio.to_thread(change, ports)
        await asyncio.wait_for(followers, WAIT_SECONDS)
        return [
            [min(at for seen, at in client.items() if seen >= port) - changed_at[port]
             for port in ports]
            for client in clients]
    [alone] = asyncio.run(delays(1, range(1, 301)))
    many = asyncio.run(delays(500, range(301, 601)))
    return (f'one client sees a change after {statistics.median(alone) * 1000:.0f} ms (median; at '
            f'most {max(alone) * 1000:.0f}), 500 see the last change after '
            f'{max(client[-1] for client in many):.2f} s')


def cost_of_lists(fixture):
    """Measures the agent's CPU time for listing 1,000 services, cached and after a change."""
    one, two = fixture.agents('one', 'two')
    for number in range(1000):
        one.put('service/register', {
            'Name': f'service-{number}', 'Port': 1 + number, 'Tags': ['a', 'b'],
            'Meta': {'version': '1.2'}, 'Check': {'TTL': '1h', 'Status': 'passing'}})
    wait_for('all services are listed', lambda: len(two.get('catalog/services')), 1000)

    def cpu_ms():
        tasks = Path(f'/proc/{two.process.pid}/task').glob('*/schedstat')
        return sum(int(task.read_text().split()[0]) for task in tasks) / 1e6

    def cost(path, is_changed):
        start = cpu_ms()
        for number in range(200):
            if is_changed:
                one.put(f'check/{["warn", "pass"][number % 2]}/service:service-1')
                time.sleep(0.03)
            if path:
                assert call(two.port, 'GET', f'/v1/{path}')[0] == 200
        return (cpu_ms() - start) / 200
    change = cost(None, True)
    costs = [f'a change {change:.2f} ms']
    for path in ['catalog/services', 'health/state/any', 'health/service/service-1']:
        first = cost(path, True) - change
        costs.append(f'{path} {cost(path, False):.2f} ms, first after a change {first:.2f} ms')
    return '; '.join(costs)


def traefik_after_kills(fixture):
    """Measures how long requests fail after one of three instances is killed, versus Consul."""
    results = []
    for name, apis in [('swim', fixture.agents('one', 'two', 'three')),
                       ('Consul', [fixture.consul()] * 3)]:
        backends = three_instances(fixture, apis, ROUTE)
        front = start_traefik(fixture, apis[0])
        times = []
        for port in itertools.islice(itertools.cycle(backends), 10):
            wait_for_routes(front, backends)
            # Randomize the time between the last health check and the kill.
            time.sleep(1 + 4 * random.random())
            killed_at = time.monotonic()

            def kill():
                backends[port].kill()
                wait_for_routes(front, set(backends) - {port})
                time.sleep(0.5)
            _, failures = failures_during(front, kill)
            times.append(max(failures, default=killed_at) - killed_at)
            backends[port] = fixture.backend(port)
        results.append(f'{name} {statistics.median(times):.2f} s (at most {max(times):.2f})')
    return ', '.join(results)


def traefik_during_restarts(fixture):
    agents = fixture.agents('one', 'two', 'three')
    backends = three_instances(fixture, agents, ROUTE)
    front = start_traefik(fixture, agents[0])
    wait_for_routes(front, backends)

    def restart():
        for number in range(16):
            agents[0].restart([signal.SIGKILL, signal.SIGTERM][number % 2])
            # Traefik retries five seconds after an error.
            time.sleep(6)
    count, failures = failures_during(front, restart)
    assert not failures, f'{len(failures)} of {count} requests failed'
    return f'none of {count} requests failed during 16 restarts'


# Each scenario, and the programs that it requires.
SCENARIOS = {
    nomad: ['nomad', 'pkill'],
    consul_command: ['consul'],
    consul_rtt: ['consul'],
    vault: ['vault'],
    prometheus: ['prometheus'],
    victoria_metrics: ['victoria-metrics'],
    traefik: ['traefik'],
    py_consul: ['consul', 'py-consul'],
    blocking_queries: [],
}
BENCHMARKS = {
    blocking_queries: [],
    cost_of_lists: [],
    traefik_after_kills: ['traefik', 'consul'],
    traefik_during_restarts: ['traefik'],
}


def is_installed(program):
    if program == 'py-consul':
        return importlib.util.find_spec('consul') is not None
    return shutil.which(program) is not None


def run_scenario(scenario, programs, swim):
    """Runs a scenario and prints the result. Returns whether it passed."""
    name = scenario.__name__
    missing = [program for program in programs if not is_installed(program)]
    if missing:
        print(f'{name} FAILED: requires {" and ".join(missing)}', flush=True)
        return False
    start = time.monotonic()
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        fixture = Fixture(swim, Path(directory))
        try:
            result = scenario(fixture) or 'ok'
        except Exception:
            files = fixture.directory.glob('*.log')
            logs = [f'{file.name}:\n{file.read_text()[-3000:]}' for file in files]
            print(*logs, f'{name} FAILED: {traceback.format_exc()}', sep='\n', flush=True)
            return False
        finally:
            fixture.stop()
    print(f'{name} ({time.monotonic() - start:.0f} s): {result}', flush=True)
    return True


def main():
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument('--swim', required=True, type=os.path.abspath)
    parser.add_argument('--benchmarks', action='store_true')
    parser.add_argument('names', nargs='*')
    args = parser.parse_args()
    # These variables would override the addresses that the scenarios give to the clients.
    for variable in [name for name in os.environ if name.startswith('CONSUL_')]:
        del os.environ[variable]
    scenarios = BENCHMARKS if args.benchmarks else SCENARIOS
    unknown = set(args.names) - {scenario.__name__ for scenario in scenarios}
    if unknown:
        parser.error(f'unknown scenario: {unknown.pop()}')
    selected = [it for it in scenarios if not args.names or it.__name__ in args.names]
    # The scenarios mostly wait, so they can run in parallel.
    with concurrent.futures.ThreadPoolExecutor(1 if args.benchmarks else 4) as pool:
        results = list(pool.map(lambda it: run_scenario(it, scenarios[it], args.swim), selected))
    sys.exit(0 if all(results) else 1)


if __name__ == '__main__':
    main()
