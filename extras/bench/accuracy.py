"""Counts false deaths, for `peers.py --accuracy FILE`.

Each scenario gets a new cluster, because detectors adapt to earlier faults. Only one runs at a
time, so that one system's storm does not starve another. Each result is saved in FILE as JSON, and
is not measured again. The output is the tables for docs/performance.md.
"""
import itertools
import json
import os
import random
import statistics
import subprocess
import sys
import threading
import time
from pathlib import Path

from clusters import (LEARN, MEMBERS, NAMES, SERVERS, chitchat, foca, ip, memberlist, print_tables,
                      serf, start, summarize, swim, wait, watch)

# The members that have faults. None of them is a seed.
FAULTY = slice(SERVERS, SERVERS + 8)
# In seconds: the wait before the faults, and the wait for the deaths that they cause.
SETTLE, AFTERMATH = 15, 20
# The capacity of the slow link, as a multiple of what the system sends over it when idle.
LINK_HEADROOM = 6
SYSTEMS = {NAMES[kind]: kind for kind in (swim, watch, serf, foca, chitchat, memberlist)}
# The headings of the tables that have a row for each fault.
FAULTY_DEAD = 'faulty member reported dead, % of observers'
SEEN_BY_HEALTHY = 'false deaths of healthy members, seen by healthy members'
SEEN_BY_FAULTY = 'false deaths of healthy members, seen by faulty members'
MISSING = 'entries still missing from member lists at the end'
# This scenario has a table of its own, and only runs swim and Serf.
SLOW_LINK = 'slow link'


def compare(path):
    path = Path(path)
    results = json.loads(path.read_text()) if path.exists() else {}
    for number, (scenario, system) in enumerate(itertools.product(SCENARIOS, SYSTEMS)):
        found = results.setdefault(scenario, {})
        if system in found or (scenario == SLOW_LINK and system not in ('swim', 'Serf')):
            continue
        members = start(SYSTEMS[system], number, MEMBERS)
        found[system] = measure(members, SCENARIOS[scenario])
        for member in members:
            member.remove()
        print(f'{scenario}: {system}: {found[system]}', file=sys.stderr)
        # An interruption must not leave half a file.
        new = Path(f'{path}.new')
        new.write_text(json.dumps(results, indent=1))
        new.replace(path)
    report(results)


def measure(members, scenario):
    wait(members, members, True)
    time.sleep(LEARN if members[0].kind is chitchat else SETTLE)
    for member in members:
        member.deaths.clear()
    samples, is_done = [], threading.Event()
    threading.Thread(target=sample_load, args=(samples, is_done), daemon=True).start()
    measurements = scenario(members)
    is_done.set()
    assert all(member.process.poll() is None for member in members), 'a member has exited'
    loads, delays = zip(*samples)
    return {'measurements': measurements, 'load': max(loads), 'delay_ms': 1000 * max(delays)}


def sample_load(samples, is_done):
    """Samples the load average, and how late a timer fires at the members' priority."""
    while not is_done.is_set():
        due = time.monotonic() + 0.05
        time.sleep(0.05)
        samples.append((os.getloadavg()[0], time.monotonic() - due))


def outages(members):
    """The faulty members are disconnected for 4 s, one after another."""
    for member in members[FAULTY]:
        member.disconnect()
        time.sleep(4)
        member.connect()
        time.sleep(4 + random.random())
    return count_mistakes(members, faults_each=1)


def stalled_machines(members):
    """The faulty members are stopped and disconnected for 6 s, one after another."""
    for member in members[FAULTY]:
        member.hang()
        member.disconnect()
        time.sleep(6)
        member.connect()
        member.resume()
        time.sleep(2 + random.random())
    return count_mistakes(members, faults_each=1)


def starved_processes(members):
    """All faulty members are stopped for 8 s of every 8.1 s, after the Lifeguard paper."""
    rounds = 8
    for _ in range(rounds):
        for member in members[FAULTY]:
            member.hang()
        time.sleep(8)
        for member in members[FAULTY]:
            member.resume()
        time.sleep(0.1)
    return count_mistakes(members, faults_each=rounds)


def packet_loss(members):
    """All members lose 30% of their incoming packets, for 90 s."""
    rules = ('add table ip loss; add chain ip loss input { type filter hook input priority 0; }; '
             'add rule ip loss input numgen random mod 100 < 30 drop')
    for member in members:
        subprocess.check_call(['ip', 'netns', 'exec', member.name, 'nft', rules])
    time.sleep(90)
    return {SEEN_BY_HEALTHY: count_deaths(members, members), MISSING: count_missing(members)}


def slow_link(members):
    """Two sites share a slow link with a queue of a second, which fails once for 30 s."""
    bridge = members[0].bridge
    near, far = f'{bridge}-near', f'{bridge}-far'
    ip(f'link add {bridge}-site up type bridge')
    ip(f'link add {near} type veth peer name {far}')
    ip(f'link set {near} master {bridge} up')
    ip(f'link set {far} master {bridge}-site up')
    for member in members[1::2]:
        ip(f'link set {member.name} master {bridge}-site')
    time.sleep(5)

    before = link_bytes(near)
    idle = sent_within(members, 30)
    kbits = round(LINK_HEADROOM * (link_bytes(near) - before) * 8 / 30_000)
    for end in near, far:
        command = f'tc qdisc add dev {end} root tbf rate {kbits}kbit burst 3200 latency 1s'
        subprocess.check_call(command.split())
    ip(f'link set {near} nomaster')
    time.sleep(30)
    ip(f'link set {near} master {bridge}')
    time.sleep(150)

    before = count_deaths(members, members)
    traffic = sent_within(members, 30) / idle
    return {
        'capacity, kbit/s': kbits,
        'traffic after 150 to 180 s, times idle': round(traffic, 1),
        'deaths reported in that time': count_deaths(members, members) - before,
        MISSING: count_missing(members),
    }


SCENARIOS = {
    'link down for 4 s': outages,
    'host frozen for 6 s': stalled_machines,
    'process starved for 8 s': starved_processes,
    '30% packet loss': packet_loss,
    SLOW_LINK: slow_link,
}


def count_mistakes(members, faults_each):
    time.sleep(AFTERMATH)
    faulty = members[FAULTY]
    healthy = [member for member in members if member not in faulty]
    chances = len(healthy) * len(faulty) * faults_each
    return {
        FAULTY_DEAD: round(100 * count_deaths(healthy, faulty) / chances),
        SEEN_BY_HEALTHY: count_deaths(healthy, healthy),
        SEEN_BY_FAULTY: count_deaths(faulty, healthy),
        MISSING: count_missing(members),
    }


def count_deaths(observers, subjects):
    addresses = {subject.address for subject in subjects}
    return sum(address in addresses for observer in observers for address in observer.deaths)


def count_missing(members):
    return sum(not is_up for member in members for is_up, _ in list(member.known.values()))


def sent_within(members, seconds):
    before = sum(member.sent() for member in members)
    time.sleep(seconds)
    return sum(member.sent() for member in members) - before


def link_bytes(name):
    """Returns the mean of the bytes that a link has carried in its two directions."""
    [link] = json.loads(subprocess.check_output(['ip', '-json', '-stats', 'link', 'show', name]))
    return statistics.mean(link['stats64'][direction]['bytes'] for direction in ('rx', 'tx'))


def report(results):
    runs = [run for found in results.values() for run in found.values()]
    loads, delays = (summarize([run[name] for run in runs]) for name in ('load', 'delay_ms'))
    print(f'{MEMBERS} members. Peak load average of a run on {os.cpu_count()} CPUs: {loads}. '
          f'Longest delay of a timer, ms: {delays}.')
    tables = {}
    for scenario, found in results.items():
        for metric in found['swim']['measurements']:
            heading, row = (scenario, metric) if scenario == SLOW_LINK else (metric, scenario)
            tables.setdefault(heading, {})[row] = [
                f'{found[name]["measurements"][metric]:,}' if name in found else ''
                for name in SYSTEMS]
    print_tables(SYSTEMS, tables)
