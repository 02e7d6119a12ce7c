#!/usr/bin/env python3
"""Compares swim with Consul, Serf, foca and chitchat: `peers.py [--rounds 10] [--members 32]`.

Runs one cluster of each on this machine, with default settings and without encryption. Each member
has its own network namespace, attached to its cluster's bridge. In each round, the same fault hits
the same member of every cluster at the same time. The output is tables for docs/comparison.md,
from which `chart.py` draws the chart.

`peers.py --accuracy FILE` counts false deaths instead, in about an hour. See `accuracy.py`.

Requires root, `ip`, `unshare`, and `serf` (the Debian package). The default mode also needs
`consul` (from conda-forge) on the path, and `--accuracy` needs `nft` and `tc`.
"""
import argparse
import itertools
import os
import random
import signal
import subprocess
import sys
import time

import accuracy
from clusters import (BENCH, LEARN, LINES, MEMBERS, NAMES, SETTINGS, Member, chitchat,
                      print_tables, start, summarize, version, wait)

# In seconds.
SETTLE, REST = 30, 60
# The headings of the tables that have a row for each fault.
TIMES = 'seconds until all members know'
SPREAD = 'milliseconds from the first report to the last'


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
    'hung process': Member.hang,
}


def measure_idle(clusters):
    """Measures idle clusters. Returns table rows with a cell for each cluster."""
    before = {member: member.sent() for member in itertools.chain(*clusters.values())}
    time.sleep(REST)
    measures = {
        'bytes sent per second': lambda member: (member.sent() - before[member]) / REST,
        'memory (RSS), MiB': lambda member: member.memory('Rss'),
        'memory (PSS), MiB': lambda member: member.memory('Pss'),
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


def compare():
    clusters = {kind: start(kind, 0, arguments.members)
                for kind in LINES if arguments.only in (None, kind.__name__)}
    for members in clusters.values():
        wait(members, members, True)
    time.sleep(SETTLE)
    tables = {TIMES: {}, SPREAD: {}, 'an idle member': measure_idle(clusters)}

    # A chitchat member learns the heartbeat intervals of its peers. After a restart this takes
    # minutes, during which detection is twice as slow, so use several clusters round-robin.
    if chitchat in clusters:
        rotation = itertools.cycle([start(chitchat, number, arguments.members)
                                    for number in range(1, 11)])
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
        tables[TIMES][name] = [
            summarize([max(times) for times in rounds]) for rounds in found.values()]
        tables[SPREAD][name] = [
            summarize([(max(times) - min(times)) * 1000 for times in rounds])
            for rounds in found.values()]
    print(f'{arguments.members} members, {arguments.rounds} rounds, median (range). '
          f'Load average on {os.cpu_count()} CPUs: {summarize(loads)}.')
    for kind in clusters:
        print(f'- {NAMES[kind]} {version(kind)}: {SETTINGS[kind]}')
    print_tables([NAMES[kind] for kind in clusters], tables)


parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
parser.add_argument('--members', type=int, default=MEMBERS)
parser.add_argument('--rounds', type=int, default=10)
parser.add_argument('--only', choices=[kind.__name__ for kind in LINES])
parser.add_argument('--accuracy', metavar='FILE', help='saves each result in FILE, and resumes it')
arguments = parser.parse_args()
if arguments.accuracy and arguments != parser.parse_args(['--accuracy', arguments.accuracy]):
    parser.error('--accuracy takes no other option')
if os.getpid() != 1:
    features = 'swim' if arguments.only in ('swim', 'watch') else 'swim,chitchat'
    subprocess.check_call(['cargo', 'build', '--release', '--examples', '--features', features,
                           '--package', 'swim-bench'], cwd=BENCH)
    # These namespaces and everything in them are destroyed when their first process exits.
    os.execvp('unshare', ['unshare', '--net', '--pid', '--mount-proc', '--kill-child',
                          sys.executable, *sys.argv])
# PID 1 ignores SIGTERM by default.
signal.signal(signal.SIGTERM, signal.default_int_handler)
subprocess.check_call('mount -t tmpfs none /run'.split())
if arguments.accuracy:
    accuracy.compare(arguments.accuracy)
else:
    compare()
