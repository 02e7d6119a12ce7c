#!/usr/bin/env python3
"""Checks on real agents that no acknowledged write is lost and no deleted key returns.

extras/agent/tests/durability.py --swim PATH [--rounds 40] [--seed N]
extras/agent/tests/durability.py --swim PATH --measure

Clients write and delete keys on five agents through the Consul API, while agents are killed,
stopped, paused, partitioned and restarted in turn. Two agents have no disk, and the disks of the
others fill up. A write is guaranteed only while a member that stored it survives, so only one agent
is killed at a time.

--measure compares write latency with three Consul servers, and measures the time to readiness.

Requires root, `ip`, `nft` and `unshare`; --measure also requires `consul`.
"""
import argparse
import base64
import collections
import contextlib
import http.client
import itertools
import json
import os
import random
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time

AGENTS = 5
WITH_DISK = 3
# In seconds.
TIMEOUT = 120
DELETED = None


class Agent:
    def __init__(self, number, count, disk=None):
        self.number, self.count, self.disk = number, count, disk
        self.ip = f'127.0.0.{number}'
        self.control = f'{arguments.directory}/{number}.sock'
        self.start()

    def start(self):
        command = [arguments.swim, 'agent', f'--name=m{self.number}', f'--bind={self.ip}',
                   f'--consul={self.ip}:8500', f'--control={self.control}',
                   *(f'--join=127.0.0.{seed}' for seed in range(1, self.count + 1)),
                   *([f'--data-dir={self.disk}/swim'] if self.disk else [])]
        with open(f'{arguments.directory}/{self.number}.log', 'a') as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def stop(self, signal_number):
        self.process.send_signal(signal_number)
        self.process.wait(TIMEOUT)

    def request(self, method, path, body=None):
        """Returns the status and body of the response. The status is 0 if there is no response."""
        connection = http.client.HTTPConnection(self.ip, 8500, timeout=5)
        try:
            connection.request(method, f'/v1/{path}', body)
            response = connection.getresponse()
            return response.status, response.read()
        except (OSError, http.client.HTTPException):
            return 0, b''
        finally:
            connection.close()

    def is_ready(self):
        with socket.socket(socket.AF_UNIX) as client:
            try:
                client.connect(self.control)
                client.sendall(b'GET /readyz HTTP/1.1\r\nhost: localhost\r\n\r\n')
                return b' 200 ' in client.recv(100)
            except OSError:
                return False

    def values(self):
        status, body = self.request('GET', 'kv/?recurse')
        if status != 200:
            return {} if status == 404 else None
        return {pair['Key']: base64.b64decode(pair['Value']).decode() for pair in json.loads(body)}


class History:
    """The values that each key may have. A key has a single writer, so its writes are ordered."""

    def __init__(self):
        # The latest acknowledged result, and those of later writes that may have taken effect.
        self.allowed = collections.defaultdict(lambda: {DELETED})
        self.counts = collections.Counter()
        self.numbers = itertools.count()
        self.lock = threading.Lock()

    def write(self, agent, key, value):
        status, _ = agent.request('DELETE' if value is DELETED else 'PUT', f'kv/{key}', value)
        with self.lock:
            if status == 200:
                self.allowed[key] = {value}
                kind = 'deletes' if value is DELETED else 'puts'
                self.counts[f'acknowledged {kind}'] += 1
            else:
                self.allowed[key].add(value)
                self.counts['unacknowledged writes'] += 1
        return status == 200

    def run_client(self, agent, rng, is_done):
        """Writes through one agent, since a request held by a paused agent could be reordered."""
        generation = next(self.numbers)
        while not is_done.is_set():
            key = f'm{agent.number}/{generation}/{rng.randrange(20)}'
            value = DELETED if rng.random() < 0.4 else str(next(self.numbers))
            if not self.write(agent, key, value):
                # The failed request may still be applied, so its keys are not written again.
                generation = next(self.numbers)
                time.sleep(0.2)
            time.sleep(0.02)

    def check(self, agents):
        """Returns when all agents agree on allowed values."""
        def problems():
            tables = [agent.values() for agent in agents]
            if any(table is None or table != tables[0] for table in tables):
                return ['the agents differ']
            return [f'{key} is {tables[0].get(key)}, not one of {allowed}'
                    for key, allowed in self.allowed.items() if tables[0].get(key) not in allowed]
        wait(lambda: not problems(), lambda: '; '.join(problems()[:10]))


def wait(condition, describe, interval=0.2):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            raise AssertionError(describe())
        time.sleep(interval)


def wait_until_ready(agents):
    wait(lambda: all(agent.is_ready() for agent in agents), lambda: 'an agent is not ready', 0.01)


def restart(agent, signal_number, down):
    agent.stop(signal_number)
    time.sleep(down)
    agent.start()
    wait_until_ready([agent])


def kill(agents, rng):
    restart(rng.choice(agents), signal.SIGKILL, rng.uniform(0, 6))


def stop(agents, rng):
    restart(rng.choice(agents), signal.SIGTERM, rng.uniform(0, 6))


def rolling_restart(agents, rng):
    for agent in agents:
        restart(agent, signal.SIGTERM, 0)


def pause(agents, rng):
    agent = rng.choice(agents)
    agent.process.send_signal(signal.SIGSTOP)
    time.sleep(rng.uniform(1, 14))
    agent.process.send_signal(signal.SIGCONT)


@contextlib.contextmanager
def isolated(side):
    ips = '{ %s }' % ', '.join(agent.ip for agent in side)
    rules = f'''table ip partition {{ chain input {{ type filter hook input priority 0;
        meta l4proto udp ip saddr {ips} ip daddr != {ips} drop;
        meta l4proto udp ip saddr != {ips} ip daddr {ips} drop; }}; }}\n'''
    subprocess.run(['nft', '-f', '-'], input=rules, text=True, check=True)
    yield
    subprocess.check_call(['nft', 'flush', 'ruleset'])


def partition(agents, rng):
    with isolated(rng.sample(agents, rng.choice([1, 2]))):
        time.sleep(rng.uniform(2, 14))


def kill_while_isolated(agents, rng):
    """An isolated agent may acknowledge only what is on its disk."""
    agent = rng.choice(agents)
    with isolated([agent]):
        time.sleep(rng.uniform(2, 14))
        agent.stop(signal.SIGKILL)
        agent.start()


def full_disk(agents, rng):
    agent = rng.choice(agents[:WITH_DISK])
    subprocess.run(f'cat /dev/zero >{agent.disk}/filler', shell=True, capture_output=True)
    kill_while_isolated([agent], rng)
    os.remove(f'{agent.disk}/filler')


def stop_all(agents, rng):
    """Agents without a disk stop first, so that the others persist their writes."""
    for agent in reversed(agents):
        agent.stop(signal.SIGTERM)
    for agent in rng.sample(agents, len(agents)):
        agent.start()


def check_history():
    rng = random.Random(arguments.seed)
    print(f'seed {arguments.seed}, logs in {arguments.directory}', flush=True)
    agents = []
    for number in range(1, AGENTS + 1):
        disk = tempfile.mkdtemp(dir=arguments.directory) if number <= WITH_DISK else None
        if disk:
            subprocess.check_call(['mount', '-t', 'tmpfs', '-o', 'size=16m', 'none', disk])
        agents.append(Agent(number, AGENTS, disk))
    history = History()
    faults = [kill, stop, rolling_restart, pause, partition, kill_while_isolated, full_disk,
              stop_all]
    for fault in itertools.islice(itertools.cycle(faults), arguments.rounds):
        wait_until_ready(agents)
        is_done = threading.Event()
        clients = [threading.Thread(target=history.run_client, daemon=True,
                                    args=(agent, random.Random(rng.random()), is_done))
                   for agent in agents]
        for client in clients:
            client.start()
        time.sleep(1)
        print(fault.__name__, flush=True)
        fault(agents, rng)
        time.sleep(1)
        is_done.set()
        for client in clients:
            client.join()
        history.counts[fault.__name__] += 1
        history.check(agents)
    print(f'no acknowledged write was lost, and no deleted key returned: {dict(history.counts)}')


def time_writes(ip, count):
    connection = http.client.HTTPConnection(ip, 8500)
    start = time.monotonic()
    for number in range(count):
        connection.request('PUT', f'/v1/kv/key/{number}', b'x')
        response = connection.getresponse()
        assert response.read().strip() == b'true', response.status
    return time.monotonic() - start


def measure():
    times = []
    for _ in range(20):
        start = time.monotonic()
        agents = [Agent(number, AGENTS) for number in range(1, AGENTS + 1)]
        wait_until_ready(agents)
        times.append(time.monotonic() - start)
        for agent in agents:
            agent.stop(signal.SIGKILL)
    print(f'five new agents are ready after {statistics.median(times):.2f} s '
          f'(median of 20; at most {max(times):.2f} s)')

    agents = [Agent(n, 3, tempfile.mkdtemp(dir=arguments.directory)) for n in (1, 2, 3)]
    for number in (11, 12, 13):
        ip = f'127.0.0.{number}'
        subprocess.Popen(['consul', 'agent', '-server', '-bootstrap-expect=3', f'-node=c{number}',
                          f'-bind={ip}', f'-client={ip}', '-retry-join=127.0.0.11',
                          '-retry-interval=1s', f'-data-dir={arguments.directory}/c{number}'],
                         stdout=subprocess.DEVNULL)
    wait_until_ready(agents)

    def has_leader():
        try:
            return time_writes('127.0.0.11', 1)
        except (OSError, AssertionError):
            return False
    wait(has_leader, lambda: 'Consul has no leader')
    runs = [(time_writes('127.0.0.1', 1000), time_writes('127.0.0.11', 1000)) for _ in range(3)]
    swim, consul = map(statistics.median, zip(*runs))
    print(f'1 000 sequential writes: swim {swim:.2f} s, Consul {consul:.2f} s (medians of 3)')

    backup = json.dumps([{'key': f'import/{number}', 'value': 'eA=='} for number in range(5000)])
    start = time.monotonic()
    subprocess.run([arguments.swim, 'kv', 'import', '-', f'--control={agents[0].control}'],
                   input=backup, text=True, check=True)
    print(f'an import of 5 000 keys: {time.monotonic() - start:.2f} s')


parser = argparse.ArgumentParser(usage=__doc__)
parser.add_argument('--swim', required=True, type=os.path.abspath)
parser.add_argument('--rounds', type=int, default=40)
parser.add_argument('--seed', type=int, default=random.randrange(1 << 32))
parser.add_argument('--measure', action='store_true')
arguments = parser.parse_args()
if os.getpid() != 1:
    # These namespaces and everything in them are destroyed when their first process exits.
    os.execvp('unshare', ['unshare', '--net', '--pid', '--mount-proc', '--kill-child',
                          sys.executable, *sys.argv])
subprocess.check_call(['ip', 'link', 'set', 'lo', 'up'])
arguments.directory = tempfile.mkdtemp(prefix='swim-durability-')
measure() if arguments.measure else check_history()
