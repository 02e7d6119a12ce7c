#!/usr/bin/env python3
"""Compares swim with Consul, Serf, foca, chitchat and memberlist: `peers.py [--rounds 10]`.

Runs one cluster of each on this machine, with default settings and without encryption. Each member
has its own network namespace, attached to its cluster's bridge. In each round, the same fault hits
the same member of every cluster at the same time. The output is tables for docs/performance.md,
from which `chart.py` draws the chart. `footprint.py` measures the builds of the Rust programs.

`peers.py --accuracy FILE` counts false deaths instead, in about an hour. See `accuracy.py`.

Requires root, `ip`, `unshare`, and `serf` (the Debian package). The default mode also needs
`consul` (from conda-forge) on the path, and `--accuracy` needs `nft` and `tc`.
"""
import argparse
import functools
import itertools
import math
import os
import random
import signal
import subprocess
import sys
import threading
import time

import accuracy
import programs
from clusters import (LEARN, LINES, MEMBERS, NAMES, PROGRAMS, SETTINGS, Member, chitchat,
                      print_tables, start, summarize, swim, version, wait, watch)

# In seconds.
SETTLE, REST = 30, 60
# Per CPU. Starved members report each other dead, which adds to the load.
MAX_LOAD = 30
# Raises the members' priority, so that other jobs do not delay them.
NICENESS = -10
# The headings of the tables that have a row for each fault.
FAILOVER = 'seconds until all members fail over'
DEATH = 'seconds until all members report the death'
SPREAD = 'milliseconds from the first report to the last'


def inject_fault(clusters, number, fault):
    """Injects a fault. Returns, for each cluster, the seconds until each other member knows."""
    begin, times = {}, {}
    for kind, members in clusters.items():
        begin[kind] = time.monotonic()
        fault(members[number])
    for kind, members in clusters.items():
        # A chitchat member learns the heartbeat intervals of its peers. After a restart this takes
        # minutes, during which its detection is twice as slow, so it no longer counts.
        others = [member for member in members if member is not members[number]
                  and not (kind is chitchat and member.has_restarted)]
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
    counters = {'bytes sent per second': Member.sent, 'CPU, µs per second': Member.cpu,
                'wakeups per second': Member.wakeups}

    def read() -> dict[tuple[Member, str], tuple[float, float]]:
        return {(member, name): (counter(member), time.monotonic())
                for member in itertools.chain(*clusters.values())
                for name, counter in counters.items()}

    before = read()
    time.sleep(REST)
    after = read()

    def rate(name: str, member: Member) -> float:
        (first, begin), (last, end) = before[member, name], after[member, name]
        return (last - first) / (end - begin)

    measures = {
        **{name: functools.partial(rate, name) for name in counters},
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
    clusters = {}
    # One after another, because a cluster needs the most CPU while it forms.
    for kind in kinds:
        members = clusters[kind] = start(kind, 0, arguments.members)
        wait(members, members, True)
    time.sleep(SETTLE)
    samples, is_done = [], threading.Event()
    threading.Thread(target=accuracy.sample_load, args=(samples, is_done), daemon=True).start()
    idle = measure_idle(clusters)

    # Several clusters take turns, so that at most a third of a cluster's members restart.
    if chitchat in clusters:
        count = math.ceil(3 * len(FAULTS) * arguments.rounds / arguments.members)
        spares = [start(chitchat, number, arguments.members) for number in range(1, count)]
        rotation = itertools.cycle([clusters[chitchat], *spares])
        time.sleep(LEARN)
    seconds, spreads, numbers = {}, {}, itertools.cycle(range(arguments.members))
    for name, fault in FAULTS.items():
        found = {kind: [] for kind in clusters}
        for _ in range(arguments.rounds):
            if chitchat in clusters:
                clusters[chitchat] = next(rotation)
            for members in clusters.values():
                wait(members, members, True)
            # Randomize the time of the fault within the probe interval.
            time.sleep(3 + 2 * random.random())
            assert os.getloadavg()[0] < MAX_LOAD * os.cpu_count(), 'the machine is overloaded'
            for kind, value in inject_fault(clusters, next(numbers), fault).items():
                found[kind].append(value)
                print(f'{name}: {kind.__name__} {max(value):.2f}', file=sys.stderr)
        seconds[name] = {kind: summarize([max(times) for times in rounds])
                         for kind, rounds in found.items()}
        spreads[name] = [
            summarize([(max(times) - min(times)) * 1000 for times in rounds])
            for rounds in found.values()]
    is_done.set()
    loads, delays = zip(*samples)
    print(f'{arguments.members} members, {arguments.rounds} rounds, median (range). '
          f'Load average on {os.cpu_count()} CPUs: {summarize(loads)}. '
          f'Longest delay of a timer: {1000 * max(delays):.0f} ms.')
    for kind in clusters:
        print(f'- {NAMES[kind]} {version(kind)}: {SETTINGS[kind]}')
    # A program fails over when a member leaves its watch. The others only report deaths.
    for heading, left_out in (FAILOVER, swim), (DEATH, watch):
        shown = [kind for kind in clusters if kind is not left_out]
        rows = {name: [cells[kind] for kind in shown] for name, cells in seconds.items()}
        if shown:
            print_tables([NAMES[kind] for kind in shown], {heading: rows})
    print_tables([NAMES[kind] for kind in clusters], {SPREAD: spreads, 'an idle member': idle})


parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
parser.add_argument('--members', type=int, default=MEMBERS)
parser.add_argument('--rounds', type=int, default=10)
selection = parser.add_mutually_exclusive_group()
selection.add_argument('--only', choices=[kind.__name__ for kind in LINES])
selection.add_argument('--without', choices=[kind.__name__ for kind in LINES])
parser.add_argument('--accuracy', metavar='FILE', help='saves each result in FILE, and resumes it')
arguments = parser.parse_args()
if arguments.accuracy and arguments != parser.parse_args(['--accuracy', arguments.accuracy]):
    parser.error('--accuracy takes no other option')
kinds = [kind for kind in LINES
         if arguments.only in (None, kind.__name__) and arguments.without != kind.__name__]
if os.getpid() != 1:
    for program in sorted({PROGRAMS[kind] for kind in kinds if kind in PROGRAMS}):
        programs.build(program)
    # These namespaces and everything in them are destroyed when their first process exits.
    os.execvp('nice', ['nice', f'--adjustment={NICENESS}', 'unshare', '--net', '--pid',
                       '--mount-proc', '--kill-child', sys.executable, *sys.argv])
# PID 1 ignores SIGTERM by default.
signal.signal(signal.SIGTERM, signal.default_int_handler)
subprocess.check_call('mount -t tmpfs none /run'.split())
if arguments.accuracy:
    accuracy.compare(arguments.accuracy)
else:
    compare()
