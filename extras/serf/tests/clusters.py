#!/usr/bin/env python3
"""Runs `swim serf` with real Serf and Consul agents: `tests/clusters.py [SCENARIO...]`.

`--list` lists the scenarios. `./build.sh --release` builds the binaries.
Requires `serf` (the Debian package), `ip`, and permission to create a network namespace, and fails
if any of them is missing.
"""
import argparse
import base64
import collections
import ctypes
import json
import os
import random
import re
import shutil
import signal
import subprocess
import tempfile
import time
import urllib.request

PORT = 7946
CRATE = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
ROOT = os.path.dirname(os.path.dirname(CRATE))


class Process:
    """A process with a log file. It is killed when the scenario finishes."""
    running = []

    def __init__(self, name, address, command, env=None):
        self.name, self.address = name, address
        self.log_file = f'{name}.{len(self.running)}.log'
        with open(self.log_file, 'w') as log:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=log, stderr=subprocess.STDOUT, text=True)
        self.running.append(self)

    def log(self):
        with open(self.log_file) as log:
            return log.read()

    def signal(self, number):
        self.process.send_signal(number)

    def kill(self):
        self.process.kill()
        self.process.wait()


class Serf(Process):
    """A HashiCorp Serf agent."""

    def __init__(self, number, join=None, options=(), name=None):
        address = f'127.0.0.{number}'
        self.rpc = f'-rpc-addr={address}:7373'
        join = [f'-join={join.address}:{PORT}'] if join else []
        options = options(address) if callable(options) else options
        super().__init__(name or f's{number}', address, [
            'serf', 'agent', f'-node={name or f"s{number}"}', f'-bind={address}:{PORT}', self.rpc,
            '-log-level=debug', *join, *options])
        wait(f'{self.name} runs', lambda: self.run('info').returncode == 0)

    def run(self, command, *options):
        command = ['serf', command, self.rpc, *options]
        return subprocess.run(command, capture_output=True, text=True, timeout=60)

    def members(self):
        members = json.loads(self.run('members', '-format=json').stdout)['members']
        return {member['name']: member for member in members}

    def status(self, name):
        return self.members().get(name, {}).get('status')


class Consul(Process):
    """A Consul agent that gossips on Serf's default port."""

    def __init__(self, number, *options):
        address = f'127.0.0.{number}'
        super().__init__(f's{number}', address, [
            'consul', 'agent', f'-node=s{number}', f'-bind={address}', f'-client={address}',
            f'-serf-lan-port={PORT}', f'-data-dir=s{number}', '-disable-host-node-id',
            *(f'-retry-join=127.0.0.{server}:{PORT}' for server in (1, 2)), '-retry-interval=1s',
            *options])

    def get(self, path):
        """Returns a response from the HTTP API, or an empty one if the request fails."""
        try:
            with urllib.request.urlopen(f'http://{self.address}:8500/v1/{path}', timeout=5) as it:
                return json.load(it)
        except OSError:
            return {}

    def is_voter(self, name):
        servers = self.get('operator/raft/configuration').get('Servers', [])
        return any(it['Node'] == name and it['Voter'] for it in servers)


class Swim(Process):
    """A `swim serf` process."""

    def __init__(self, name, number, kind, *options):
        address = f'127.0.0.{number}'
        super().__init__(name, address, [
            arguments.swim, 'serf', kind, f'--name={name}', f'--bind={address}:{PORT}', '--json',
            *options])

    def events(self, event=None):
        lines = [line for line in self.log().splitlines() if line.startswith('{')]
        events = [json.loads(line) for line in lines]
        return [it for it in events if event in (None, it['event'])]

    def write(self, line):
        self.process.stdin.write(f'{line}\n')
        self.process.stdin.flush()


def wait(what, condition, seconds=20):
    """Waits until a condition holds. Returns the elapsed time."""
    start = time.time()
    while not condition():
        assert time.time() < start + seconds, f'timeout after {seconds} s: {what}'
        time.sleep(0.02)
    return time.time() - start


def start_agents(count, options=()):
    agents = [Serf(1, None, options)]
    agents += [Serf(number, agents[0], options) for number in range(2, count + 1)]
    # Serf's gossip can miss an agent, which is then discovered by push/pull after 30 s.
    wait('all have joined', lambda: all(len(agent.members()) == count for agent in agents), 60)
    return agents


def all_see(agents, name, status, seconds=20):
    return wait(f'{name} is {status} at all agents',
                lambda: all(agent.status(name) == status for agent in agents), seconds)


def member():
    """Joins, events, queries, tags, force-leave, a real agent that joins through ours, leave."""
    # With -advertise, an agent encodes its address differently, as it does with a wildcard bind.
    agents = start_agents(3, lambda address: [f'-advertise={address}'])
    ours = Swim('ours', 9, 'agent', f'--join={agents[0].address}', '--tag=lang=rust')
    all_see(agents, 'ours', 'alive')
    assert agents[1].members()['ours']['tags'] == {'lang': 'rust'}

    agents[1].run('event', 'deploy', 'v2')
    wait('the event arrives', lambda: ours.events('user'))
    assert [it['payload'] for it in ours.events('user')] == ['v2']
    ours.write('event hello world')
    wait('our event arrives', lambda: all('hello' in agent.log() for agent in agents))

    query = ['serf', 'query', agents[2].rpc, '-timeout=3s', '-tag', 'lang=^ru', '-relay-factor=2',
             'load', 'now']
    query = subprocess.Popen(query, stdout=subprocess.PIPE, text=True)
    wait('the query arrives', lambda: ours.events('query'))
    ours.write(f'respond {ours.events("query")[0]["id"]} 0.3')
    responses = query.communicate(timeout=20)[0]
    assert responses.count("Response from 'ours': 0.3") == 1, responses
    other = agents[2].run('query', '-timeout=1s', '-node=s1', 'load').stdout
    assert "from 'ours'" not in other, other
    assert 'Successfully contacted all' in agents[0].run('reachability').stdout

    ours.write('query uptime')
    wait('all ack our query', lambda: len(ours.events('ack')) == 4)

    agents[0].run('tags', '-set', 'zone=b')
    wait('the new tag arrives', lambda: any(
        it['tags'].get('zone') == 'b' for it in ours.events('member-update')))
    agents[0].run('force-leave', 'ours')
    time.sleep(1)
    all_see(agents, 'ours', 'alive')

    duplicate = Swim('s2', 10, 'agent', f'--join={agents[0].address}')
    wait('it reports that the name is taken', lambda: duplicate.events('join-failed'))
    duplicate.signal(signal.SIGINT)
    duplicate.process.wait(20)
    all_see(agents, 's2', 'alive')
    assert not any('onflict' in agent.log() for agent in agents), 'an agent sees a name conflict'

    through = Serf(5, ours)
    all_see(agents, 's5', 'alive')
    through.signal(signal.SIGINT)
    wait('a leave arrives', lambda: [it['name'] for it in ours.events('member-leave')] == ['s5'])
    agents[2].kill()
    wait('a failure arrives', lambda: [it['name'] for it in ours.events('member-failed')] == ['s3'])

    ours.write('leave')
    all_see(agents[:2], 'ours', 'left')
    wait('the process exits', lambda: ours.process.poll() == 0)


def write_keyring(path, key):
    """Writes a keyring file that only its owner can read."""
    with open(os.open(path, os.O_CREAT | os.O_WRONLY, 0o600), 'w') as file:
        json.dump([key], file)


def keys():
    """Key rotation in an encrypted cluster, and members with a missing or wrong key."""
    new, old = (base64.b64encode(bytes([byte] * 32)).decode() for byte in (1, 2))
    agents = start_agents(3, [f'-encrypt={old}'])
    write_keyring('keyring.json', old)
    join = f'--join={agents[0].address}'
    ours = Swim('ours', 9, 'agent', join, '--keyring-file=keyring.json')
    all_see(agents, 'ours', 'alive')
    listed = agents[1].run('keys', '-list').stdout
    assert '[4/4]' in listed, listed
    for step in ('-install', new), ('-use', new), ('-remove', old):
        result = agents[1].run('keys', *step)
        assert 'Successfully' in result.stdout, result
    wait('the file has only the new key', lambda: json.load(open('keyring.json')) == [new])
    ours.kill()
    all_see(agents, 'ours', 'failed')
    ours = Swim('ours', 9, 'agent', join, '--keyring-file=keyring.json')
    all_see(agents, 'ours', 'alive')

    plain = Swim('plain', 10, 'agent', join)
    wait('it reports that it needs a key', lambda: plain.events('join-failed'))
    write_keyring('wrong.json', old)
    wrong = Swim('wrong', 11, 'agent', join, '--keyring-file=wrong.json')
    wait('it reports why it was rejected', lambda: wrong.events('join-failed'))
    for rejected in plain, wrong:
        reason = rejected.events('join-failed')[0]['reason']
        assert 'key' in reason, reason


def pauses():
    """A suspended member either stays alive or rejoins immediately."""
    agents = start_agents(3)
    ours = Swim('ours', 9, 'agent', f'--join={agents[0].address}')
    all_see(agents, 'ours', 'alive')
    for pause in 3.5, 25:
        ours.signal(signal.SIGSTOP)
        time.sleep(pause)
        ours.signal(signal.SIGCONT)
        took = all_see(agents, 'ours', 'alive', 10)
        print(f'after a pause of {pause} s: alive everywhere after {took:.2f} s')
    failures = [agent.log().count('EventMemberFailed: ours') for agent in agents]
    assert max(failures) <= 1, f'only the long pause may be reported as a failure: {failures}'


def watchdog():
    """Detection time with and without the watchdog. Pauses and restarts must not be reported."""
    agents = start_agents(arguments.agents)
    join = ['--join', agents[0].address]
    others = agents[1:]

    def kill(agent):
        """Kills an agent. Returns the time until all others have detected it."""
        line = f'EventMemberFailed: {agent.name} '
        count = {id(it): it.log().count(line) for it in agents}
        agent.kill()
        alive = [it for it in agents if it is not agent]
        return wait(f'all know that {agent.name} has failed',
                    lambda: all(it.log().count(line) > count[id(it)] for it in alive), 60)

    def restart(agent):
        fresh = Serf(int(agent.address.rsplit('.')[-1]), agents[0])
        agents[agents.index(agent)] = others[others.index(agent)] = fresh
        all_see(agents, agent.name, 'alive', 60)

    def reported_since(offsets):
        """Returns the members that have failed, except those that a Serf agent timed out itself."""
        text = ''.join(it.log()[offsets.get(id(it), 0):] for it in agents)
        timed_out = re.findall(r'Marking (\S+) as failed', text)
        return set(re.findall(r'EventMemberFailed: (\S+) ', text)) - set(timed_out)

    def measure(kills, has_watchdog):
        times = []
        for _ in range(kills):
            agent = random.choice(others)
            if has_watchdog:
                wait(f'the watchdog watches {agent.name}', lambda: is_watched(agent), 3)
            offsets = {id(it): len(it.log()) for it in agents}
            times.append(kill(agent))
            assert not has_watchdog or agent.name in reported_since(offsets), \
                f'the watchdog missed the crash of {agent.name}'
            restart(agent)
        return ' '.join(f'{time:.2f}' for time in sorted(times))

    def is_watched(agent):
        events = [it['event'] for it in watchdog.events() if it.get('name') == agent.name]
        return events[-1:] == ['member-join']

    times = measure(max(1, arguments.kills // 10), has_watchdog=False)
    print(f'{len(agents)} agents, without a watchdog: {times} s')
    watchdog = Swim('watchdog', 200, 'watchdog', *join)
    all_see(agents, 'watchdog', 'alive')
    print(f'{len(agents)} agents, with a watchdog: {measure(arguments.kills, has_watchdog=True)} s')

    offsets = {id(it): len(it.log()) for it in agents}
    # Round-robin, because two consecutive pauses of one agent would add up to 6 s.
    for number in range(arguments.kills):
        agent = others[number % len(others)]
        agent.signal(signal.SIGSTOP)
        time.sleep(3)
        agent.signal(signal.SIGCONT)
    assert not reported_since(offsets), 'a suspended member was reported'
    for _ in range(arguments.kills):
        agent = random.choice(others)
        offsets = {id(it): len(it.log()) for it in agents if it is not agent}
        agent.kill()
        restart(agent)
        assert not reported_since(offsets), 'a restart was reported'
    print(f'{arguments.kills} pauses of 3 s and {arguments.kills} restarts: no failure reported')
    watchdog.kill()


def consul():
    """With Consul agents: a crashed client, a restarted server, and the catalog."""
    if not shutil.which('consul'):
        raise SystemExit('this scenario requires the consul command')
    servers = [Consul(number, '-server', '-bootstrap-expect=3') for number in (1, 2, 3)]
    elected = 'cluster leadership acquired'
    wait('there is a leader', lambda: any(elected in it.log() for it in servers), 60)
    elected_at = time.time()
    leader, other = sorted(servers, key=lambda it: elected not in it.log())[:2]
    join = f'--join={leader.address}'
    Swim('watchdog', 9, 'watchdog', join, '--consul-datacenter=dc1')
    stray = Swim('stray', 10, 'agent', join, '--consul-datacenter=dc2')
    client = Consul(4, '-hcl=services { name = "web" port = 8080 }')

    def nodes():
        return {it['Node'] for it in leader.get('catalog/nodes')}
    wait('the catalog lists the members', lambda: {'watchdog', 's4'} <= nodes(), 60)
    wait('a wrong datacenter is an error', lambda: stray.events('join-failed'))
    assert 'datacenter dc1' in stray.events('join-failed')[0]['reason'], stray.log()
    assert not stray.events('joined'), stray.log()

    def web():
        return leader.get('health/service/web?passing')
    wait('the service is listed', web)
    # The watchdog watches a member only after that member has acked a ping.
    time.sleep(2)
    client.kill()
    took = wait('the service of a crashed client is gone', lambda: not web())
    print(f'Consul removed the service of a crashed client after {took:.2f} s')
    for server in servers:
        assert 'Marking s4 as failed' not in server.log(), 'the watchdog was not the first'

    # The leader checks for failed servers every ten seconds. Make that fall within the restart.
    wait('the server votes', lambda: leader.is_voter(other.name), 60)
    time.sleep((8 - (time.time() - elected_at)) % 10)
    other.kill()
    time.sleep(4)
    Consul(int(other.name[1:]), '-server', '-bootstrap-expect=3')
    time.sleep(1)
    assert leader.is_voter(other.name), 'a server that was restarted has lost its vote'


def gateway():
    """The members of a Serf cluster and of a swim cluster see each other."""
    agents = start_agents(2, ['-tag=role=db'])
    swims = []
    for number in 20, 21:
        command = [arguments.swim, 'agent', f'--name=w{number}', f'--bind=127.0.0.{number}:{PORT}',
                   f'--control=w{number}.sock', '--tag=role=web', '--join=127.0.0.20']
        swims.append(Process(f'w{number}', f'127.0.0.{number}', command))

    def start(name, number):
        return Swim(name, number, 'gateway', f'--join={agents[0].address}',
                    '--swim-join=127.0.0.20', f'--swim-bind=127.0.0.{number}:{PORT + 1}')
    first = start('gateway', 9)
    all_see(agents, 'swim-w20', 'alive')
    start('other', 10)

    def seen_by_swim(name):
        command = [arguments.swim, 'members', '--control=w20.sock', '--json']
        output = subprocess.run(command, capture_output=True, text=True, timeout=60).stdout
        members = [json.loads(line) for line in output.splitlines()]
        return next((it['status'] for it in members if it.get('name') == name), None)

    all_see(agents, 'swim-w20', 'alive')
    all_see(agents, 'swim-w21', 'alive')
    tags = agents[1].members()['swim-w21']['tags']
    assert (tags['role'], tags['address']) == ('web', f'127.0.0.21:{PORT}'), tags
    for agent in agents:
        wait(f'swim sees {agent.name}', lambda: seen_by_swim(f'serf-{agent.name}') == 'alive')
    reachability = agents[0].run('reachability').stdout
    assert 'Successfully contacted all' in reachability, reachability

    echoed = [name for name in agents[0].members() if name.startswith('swim-serf-')]
    assert not echoed, f'one gateway mirrors the members that the other one mirrors: {echoed}'

    first.kill()
    all_see(agents, 'swim-w20', 'failed')
    start('gateway', 9)
    took = all_see(agents, 'swim-w20', 'alive', 3)
    print(f'alive again {took:.2f} s after a gateway restarted')
    all_see(agents, 'swim-w21', 'alive', 3)

    swims[1].kill()
    print(f'a crash in swim reaches Serf after {all_see(agents, "swim-w21", "failed"):.2f} s')
    agents[1].signal(signal.SIGINT)
    wait('swim sees that s2 has left', lambda: seen_by_swim('serf-s2') == 'left')
    time.sleep(5)
    assert seen_by_swim('serf-s1') == 'alive' and agents[0].status('swim-w20') == 'alive'


def mixed():
    """Ten real agents and five of ours under kills, restarts, pauses and leaves."""
    real = start_agents(10)
    join = f'--join={real[0].address}'
    everyone = real + [Swim(f'r{number}', 20 + number, 'agent', join) for number in range(5)]
    for agent in everyone[10:]:
        all_see(real, agent.name, 'alive')
    kills = collections.Counter()
    end = time.time() + 60 * arguments.minutes
    while time.time() < end:
        index = random.randrange(1, len(everyone))
        agent, action = everyone[index], random.choice(('kill', 'leave', 'pause', 'pause'))
        if action == 'pause':
            agent.signal(signal.SIGSTOP)
            time.sleep(random.uniform(0.5, 3))
            agent.signal(signal.SIGCONT)
            continue
        if action == 'kill':
            kills[agent.name] += 1
            agent.kill()
        else:
            agent.signal(signal.SIGINT)
            agent.process.wait(20)
        time.sleep(random.uniform(0, 15))
        number = int(agent.address.rsplit('.')[-1])
        everyone[index] = Serf(number, real[0]) if index < 10 else Swim(
            agent.name, number, 'agent', join)

    def tables():
        tables = []
        for agent in everyone:
            if isinstance(agent, Serf):
                tables.append({name: it['status'] for name, it in agent.members().items()})
            else:
                agent.write('members')
                time.sleep(0.2)
                tables.append({it['name']: it['status'] for it in agent.events('member')})
        return tables
    expected = {agent.name: 'alive' for agent in everyone}
    wait('all tables are equal', lambda: all(table == expected for table in tables()), 120)
    for process in Process.running:
        for agent in everyone:
            failures = process.log().count(f'EventMemberFailed: {agent.name} ')
            if isinstance(process, Swim):
                failures = sum(it['name'] == agent.name for it in process.events('member-failed'))
            assert failures <= kills[agent.name], f'{process.log_file}: {agent.name} did not fail'
    print(f'{sum(kills.values())} kills in {arguments.minutes} minutes')


SCENARIOS = {it.__name__: it for it in (member, keys, gateway, consul, pauses, watchdog, mixed)}

parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
parser.add_argument('scenarios', nargs='*', metavar='SCENARIO',
                    default=['member', 'keys', 'gateway', 'consul'])
parser.add_argument('--list', action='store_true')
parser.add_argument('--swim', default=f'{ROOT}/target/release/swim')
parser.add_argument('--agents', type=int, default=8, help='for `watchdog`')
parser.add_argument('--kills', type=int, default=20, help='for `watchdog`')
parser.add_argument('--minutes', type=float, default=10, help='for `mixed`')
arguments = parser.parse_args()
if arguments.list:
    print('\n'.join(f'{name}: {it.__doc__}' for name, it in SCENARIOS.items()))
    raise SystemExit
missing = [command for command in ('serf', 'ip') if not shutil.which(command)]
# Use a private network namespace (CLONE_NEWNET).
if missing or ctypes.CDLL(None).unshare(0x40000000) != 0:
    raise SystemExit(f'missing: {", ".join(missing) or "permission to create a network namespace"}')
subprocess.check_call(['ip', 'link', 'set', 'lo', 'up'])
arguments.swim = os.path.abspath(arguments.swim)
for name in arguments.scenarios:
    os.chdir(tempfile.mkdtemp(prefix='swim-serf-'))
    start = time.time()
    try:
        SCENARIOS[name]()
        print(f'{name}: passed in {time.time() - start:.0f} s', flush=True)
    except BaseException:
        print(f'{name}: FAILED, logs in {os.getcwd()}', flush=True)
        raise
    finally:
        for process in Process.running:
            process.kill()
        Process.running.clear()
    shutil.rmtree(os.getcwd())
