#!/usr/bin/env python3
"""Compares swim with Consul, Serf, foca and chitchat: `peers.py [--rounds 10] [--members 8]`.

Runs one cluster of each on this machine, with default settings and without encryption. Each member
has its own network namespace, attached to its cluster's bridge. In each round, the same fault hits
the same member of every cluster at the same time. The output is a table for docs/comparison.md,
from which `chart.py` draws the chart.

Requires root, `ip`, `unshare`, `consul` (from conda-forge), and `serf` (the Debian package).
"""
import argparse
import itertools
import os
import random
import re
import signal
import statistics
import subprocess
import sys
import threading
import time

BENCH = os.path.dirname(os.path.abspath(__file__))
ROOT = os.path.dirname(os.path.dirname(BENCH))
SERVERS = 3
# All namespaces share one ARP cache of 1 024 entries, so larger clusters get static entries.
MAX_MEMBERS_WITH_ARP = 8
# In seconds.
SETTLE, REST, LEARN, LIMIT = 30, 60, 100, 90


def swim(member):
    return [f'{ROOT}/target/release/examples/swim', *member.sockets()]


def consul(member):
    server = ['-server', f'-bootstrap-expect={SERVERS}'] if member.role == 'server' else []
    return [arguments.consul, 'agent', f'-node={member.name}', f'-bind={member.address}', *server,
            f'-data-dir=/run/{member.name}', '-hcl=disable_update_check = true',
            '-retry-interval=1s', *(f'-retry-join={seed}' for seed in member.seeds)]


def serf(member):
    return [arguments.serf, 'agent', f'-node={member.name}', f'-bind={member.address}',
            '-retry-interval=1s', *(f'-retry-join={seed}' for seed in member.seeds)]


def foca(member):
    return [f'{ROOT}/target/release/examples/foca', str(arguments.members), *member.sockets()]


def chitchat(member):
    return [f'{ROOT}/target/release/examples/chitchat', *member.sockets()]


# The output that precedes the address of a member that has come up or gone down. Consul servers
# also keep a WAN pool with slower detection, which the patterns exclude.
LINES = {
    swim: ('^up ', '^down '),
    consul: (r'lan: serf: EventMemberJoin: \S+ ', r'lan: serf: EventMemberFailed: \S+ '),
    serf: (r'serf: EventMemberJoin: \S+ ', r'serf: EventMemberFailed: \S+ '),
    foca: ('^up ', '^down '),
    chitchat: ('^up ', '^down '),
}
NAMES = {swim: 'swim', consul: 'Consul', serf: 'Serf', foca: 'foca', chitchat: 'chitchat'}
SETTINGS = {
    swim: 'small program, defaults',
    consul: f'agent, defaults, {SERVERS} servers',
    serf: 'agent, defaults',
    foca: 'small program, `Config::new_lan`',
    chitchat: 'small program, defaults, gossip each second',
}


class Member:
    """A process in its own network namespace, and its view of the other members."""

    def __init__(self, kind, bridge, number):
        self.kind, self.name, self.address = kind, f'{bridge}-{number}', f'10.0.0.{number}'
        self.seeds = [f'10.0.0.{seed}' for seed in range(1, SERVERS + 1) if seed != number]
        self.role = ''
        if kind is consul:
            self.role = 'server' if number <= SERVERS else 'client'
        ip(f'netns add {self.name}')
        ip(f'link add {self.name} type veth peer name eth0 address {mac(number)} netns {self.name}')
        ip(f'link set {self.name} master {bridge} up')
        for line in f'address add {self.address}/24 dev eth0', 'link set eth0 up', 'link set lo up':
            ip(f'-n {self.name} {line}')
        if arguments.members > MAX_MEMBERS_WITH_ARP:
            lines = [f'neigh add 10.0.0.{other} lladdr {mac(other)} dev eth0\n'
                     for other in range(1, arguments.members + 1)]
            command = ['ip', '-n', self.name, '-batch', '-']
            subprocess.run(command, input=''.join(lines), text=True, check=True)
        self.start()

    def sockets(self):
        return [f'{address}:7946' for address in (self.address, *self.seeds)]

    def start(self):
        # For each address: whether that member is up, and since when.
        self.known = {}
        self.process = subprocess.Popen(
            ['ip', 'netns', 'exec', self.name, *self.kind(self)], stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        output = self.process.stdout, self.known
        threading.Thread(target=self.read, args=output, daemon=True).start()

    def read(self, output, known):
        up, down = (re.compile(f'{line}([0-9.]+)') for line in LINES[self.kind])
        for line in output:
            if found := up.search(line) or down.search(line):
                known[found[1]] = found.re is up, time.monotonic()

    def kill(self):
        self.process.kill()

    def hang(self):
        self.process.send_signal(signal.SIGSTOP)

    def disconnect(self):
        ip(f'link set {self.name} down')

    def restart(self):
        self.process.kill()
        self.process.wait()
        ip(f'link set {self.name} up')
        self.start()

    def sent(self):
        """Returns the bytes sent, including all headers."""
        with open(f'/proc/{self.process.pid}/net/dev') as devices:
            return int(re.search(r'eth0:(.*)', devices.read())[1].split()[8])

    def memory(self, kind):
        """Returns the memory usage in MiB."""
        with open(f'/proc/{self.process.pid}/smaps_rollup') as memory:
            return int(re.search(rf'^{kind}: *(\d+)', memory.read(), re.M)[1]) / 1024


def mac(number):
    return f'02:00:00:00:00:{number:02x}'


def ip(line):
    subprocess.check_call(['ip', *line.split()])


def wait(members, others, is_up):
    """Waits until all `members` report `others` as up or down. Returns the time of each."""
    end = time.monotonic() + LIMIT
    while True:
        reports = [member.known.get(other.address, (None, 0))
                for member in members for other in others if member is not other]
        if all(it[0] == is_up for it in reports):
            return [it[1] for it in reports]
        assert time.monotonic() < end, f'{members[0].name} and others, {is_up=}: {reports}'
        time.sleep(0.01)


def inject_fault(clusters, number, fault):
    """Injects a fault. Returns, for each cluster, the seconds until each other member knows."""
    begin, times = {}, {}
    for kind, members in clusters.items():
        begin[kind] = time.monotonic()
        fault(members[number])
    for kind, members in clusters.items():
        others = members[:number] + members[number + 1:]
        times[kind] = [at - begin[kind] for at in wait(others, [members[number]], False)]
    for members in clusters.values():
        members[number].restart()
    return times


FAULTS = {
    'killed process': Member.kill,
    'dead host': Member.disconnect,
    'paused process': Member.hang,
}


def start(kind, number):
    """Starts a cluster on its own bridge."""
    bridge = f'{kind.__name__}-{number}'
    ip(f'link add {bridge} type bridge')
    ip(f'link set {bridge} up')
    return [Member(kind, bridge, member) for member in range(1, arguments.members + 1)]


def measure_idle(clusters):
    """Measures idle clusters. Returns table rows with a cell for each cluster."""
    before = {member: member.sent() for member in itertools.chain(*clusters.values())}
    time.sleep(REST)
    measures = {
        'idle: bytes sent per second': lambda it: (it.sent() - before[it]) / REST,
        'idle: RSS, MiB': lambda it: it.memory('Rss'),
        'idle: PSS, MiB': lambda it: it.memory('Pss'),
    }
    rows = {name: [] for name in measures}
    for name, measure in measures.items():
        for members in clusters.values():
            roles = {}
            for member in members:
                roles.setdefault(member.role, []).append(measure(member))
            rows[name].append('; '.join(f'{role} {summarize(found)}'.strip()
                                        for role, found in roles.items()))
    return rows


def summarize(values):
    """Formats the median and the range."""
    digits = 0 if max(values) >= 100 else 1
    low, middle, high = (f'{it:.{digits}f}' for it in
                         (min(values), statistics.median(values), max(values)))
    return f'{middle} ({low} to {high})'


def version(kind):
    if kind in (swim, foca, chitchat):
        package = 'swim-tokio' if kind is swim else kind.__name__
        with open(f'{ROOT}/extras/Cargo.lock') as lock:
            return re.search(rf'name = "{package}"\nversion = "(.*)"', lock.read())[1]
    # `serf version` still reports 0.8.2 in later releases.
    command = {consul: [arguments.consul, 'version'], serf: ['dpkg-query', '--show', 'serf']}[kind]
    return re.search(r'\d+\.\d+\.\d+', subprocess.check_output(command, text=True))[0]


def compare():
    clusters = {kind: start(kind, 0) for kind in LINES if arguments.only in (None, kind.__name__)}
    for members in clusters.values():
        wait(members, members, True)
    time.sleep(SETTLE)
    rows = measure_idle(clusters)

    # A chitchat member learns the heartbeat intervals of its peers. After a restart this takes
    # minutes, during which detection is twice as slow, so use several clusters round-robin.
    if chitchat in clusters:
        rotation = itertools.cycle([start(chitchat, number) for number in range(1, 11)])
        time.sleep(LEARN)
    loads, numbers = [], itertools.cycle(range(arguments.members))
    for name, fault in FAULTS.items():
        found = {kind: [] for kind in clusters}
        for _ in range(arguments.rounds):
            if chitchat in clusters:
                clusters[chitchat] = next(rotation)
            for members in clusters.values():
                wait(members, members, True)
            # Randomize the time of the fault within the probe interval.
            time.sleep(3 + 2 * random.random())
            loads.append(os.getloadavg()[0])
            for kind, value in inject_fault(clusters, next(numbers), fault).items():
                found[kind].append(value)
                print(f'{name}: {kind.__name__} {max(value):.2f}', file=sys.stderr)
        rows[f'{name}: all others know after, s'] = [
            summarize([max(times) for times in rounds]) for rounds in found.values()]
        rows[f'{name}: from the first to the last, ms'] = [
            summarize([(max(times) - min(times)) * 1000 for times in rounds])
            for rounds in found.values()]
    print(f'{arguments.members} members, {arguments.rounds} rounds, median (range). '
          f'Load average on {os.cpu_count()} CPUs: {summarize(loads)}.\n')
    print_row('', [f'{NAMES[kind]} {version(kind)}' for kind in clusters])
    print_row('---', ['---'] * len(clusters))
    print_row('settings', [SETTINGS[kind] for kind in clusters])
    for name, cells in rows.items():
        print_row(name, cells)


def print_row(name, cells):
    print(f'| {" | ".join([name, *cells])} |')


parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
parser.add_argument('--members', type=int, default=8)
parser.add_argument('--rounds', type=int, default=10)
parser.add_argument('--only', choices=[kind.__name__ for kind in LINES])
parser.add_argument('--consul', default='consul')
parser.add_argument('--serf', default='serf')
arguments = parser.parse_args()
if os.getpid() != 1:
    features = 'swim' if arguments.only == 'swim' else 'swim,chitchat'
    subprocess.check_call(['cargo', 'build', '--release', '--examples', '--features', features,
                           '--package', 'swim-bench'], cwd=BENCH)
    # These namespaces and everything in them are destroyed when their first process exits.
    os.execvp('unshare', ['unshare', '--net', '--pid', '--mount-proc', '--kill-child',
                          sys.executable, *sys.argv])
# PID 1 ignores SIGTERM by default.
signal.signal(signal.SIGTERM, signal.default_int_handler)
subprocess.check_call('mount -t tmpfs none /run'.split())
compare()
