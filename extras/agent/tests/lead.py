#!/usr/bin/env python3
"""Checks on real processes that `swim lead` runs one command at a time.

extras/agent/tests/lead.py --swim PATH [--minutes 30] [--seed N]
extras/agent/tests/lead.py --swim PATH --procedures

Five machines each run an agent and `swim lead`. The command writes to a store that checks fencing
tokens, while processes are killed, stopped, partitioned and restarted. All processes of a command
share one connection to the store, so the store sees exactly when the last of them exits.

The run fails if two commands overlap although neither machine was frozen with SIGSTOP, if the store
accepts a write from a former leader, or if there is no leader after the faults have stopped.

--procedures tests operational procedures instead: restarts, replacements, scaling and recovery.

Requires root, `ip`, `nft` and `unshare`.
"""
import argparse
import collections
import contextlib
import json
import os
import random
import select
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time

MACHINES = 5
STORE_PORT = 7000
# In seconds.
TIMEOUT = 120
# A command that connects this soon after a freeze may have been started before it.
THAW_TIME = 2
# The command forks a daemon, which ignores SIGTERM in half of the runs. `read` sleeps without
# forking.
COMMAND = f'''
exec 3<>/dev/tcp/127.0.0.1/{STORE_PORT}
write='while echo "$0 $SWIM_FENCING_TOKEN" >&3; do read -t 0.2 -u 3; done'
((RANDOM % 2)) && stubborn='trap "" TERM;'
(setsid bash -c "$stubborn $write" "$0" &)
eval "$write"
'''


class Run:
    """One execution of the command."""

    def __init__(self, connection):
        self.connection = connection
        self.unread = b''
        self.started = time.monotonic()
        self.ended = None
        self.machine = None
        self.token = None

    def was_frozen_at(self, moment):
        freezes = self.machine.freezes if self.machine else []
        return any(began <= moment <= ended + THAW_TIME for began, ended in freezes)


class Store:
    """Accepts a write unless it has seen a greater token."""

    def __init__(self):
        self.listener = socket.create_server(('127.0.0.1', STORE_PORT))
        self.runs = []
        self.greatest_token = 0
        # The runs whose writes were accepted, without consecutive repetitions.
        self.writers = []
        self.overlaps = []

    def running(self):
        return [run for run in self.runs if run.ended is None]

    def serve(self, seconds):
        deadline = time.monotonic() + seconds
        while (left := deadline - time.monotonic()) > 0:
            sockets = [self.listener, *(run.connection for run in self.running())]
            ready, _, _ = select.select(sockets, [], [], left)
            # First, so that a run which ended before the next one started is not an overlap.
            for run in self.running():
                self.read(run)
            if self.listener in ready:
                self.accept()

    def accept(self):
        run = Run(self.listener.accept()[0])
        run.connection.setblocking(False)
        self.overlaps += [(other, run) for other in self.running()]
        self.runs.append(run)

    def read(self, run):
        with contextlib.suppress(BlockingIOError):
            while received := run.connection.recv(4096):
                *lines, run.unread = (run.unread + received).split(b'\n')
                for line in lines:
                    self.write(run, *map(int, line.split()))
            run.ended = time.monotonic()
            run.connection.close()

    def write(self, run, number, token):
        run.machine = machines[number]
        run.token = token
        if token < self.greatest_token:
            counts['writes rejected as stale'] += 1
            return
        counts['writes accepted'] += 1
        self.greatest_token = token
        if self.writers[-1:] != [run]:
            self.writers.append(run)

    def leader(self):
        running = self.running()
        return running[0].machine if len(running) == 1 else None

    def check(self):
        """Prints the counts, and returns the violations."""
        # An overlap is excused only if it begins while one of the two machines is frozen.
        unexcused = [(old, new) for old, new in self.overlaps
                     if not old.was_frozen_at(new.started) and not new.was_frozen_at(new.started)]
        tokens = [run.token for run in self.runs
                  if run.token and not run.was_frozen_at(run.started)]
        violations = {
            'overlaps without a freeze': len(unexcused),
            'stale writers accepted': len(self.writers) - len(set(self.writers)),
            'tokens that did not increase': sum(a >= b for a, b in zip(tokens, tokens[1:])),
        }
        counts['commands started'] = len(self.runs)
        counts['overlaps across a freeze'] = len(self.overlaps) - len(unexcused)
        for name, count in [*sorted(counts.items()), *violations.items()]:
            print(f'{count:8} {name}')
        return [name for name, count in violations.items() if count]


class Machine:
    def __init__(self, number):
        self.number = number
        self.name = f'm{number}'
        self.ip = f'127.0.0.{number}'
        self.path = f'{directory}/{self.name}'
        self.agent = None
        self.lead = None
        # When each freeze began and ended.
        self.freezes = []
        machines[number] = self

    def start(self):
        """Starts any process that is not running, as a service manager would."""
        if not is_running(self.agent):
            seeds = [f'--join={it.ip}' for it in machines.values() if is_running(it.agent)]
            self.agent = self.spawn('agent', f'--name={self.name}', f'--bind={self.ip}', '--views',
                                    f'--key-file={directory}/keys', f'--data-dir={self.path}',
                                    *seeds)
            wait_until(f'{self.name} responds', lambda: self.swim('info').returncode == 0)
        if not is_running(self.lead):
            self.lead = self.spawn('lead', 'job', '--stop-timeout=200ms', '--',
                                   'bash', '-c', COMMAND, str(self.number))

    def stop(self, signal_number):
        for process in [self.lead, self.agent]:
            stop_process(process, signal_number)

    def spawn(self, command, *options):
        with open(f'{self.path}.{command}.log', 'a') as log:
            return subprocess.Popen([arguments.swim, command, f'--control={self.path}.sock',
                                     *options], stdout=log, stderr=log, start_new_session=True)

    def swim(self, *args):
        command = [arguments.swim, *args, f'--control={self.path}.sock']
        return subprocess.run(command, capture_output=True, text=True)

    def view(self):
        return json.loads(self.swim('views', '--json').stdout or '{}')


def is_running(process):
    return process is not None and process.poll() is None


def stop_process(process, signal_number):
    process.send_signal(signal_number)
    wait_until('a process exits', lambda: not is_running(process), interval=0.02)


def send(pids, signal_number):
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal_number)


def descendants(pid):
    """Lists parents before children, so the first descendant of `swim lead` is the supervisor."""
    children = collections.defaultdict(list)
    for entry in filter(str.isdigit, os.listdir('/proc')):
        with contextlib.suppress(OSError), open(f'/proc/{entry}/stat') as stat:
            children[int(stat.read().rpartition(')')[2].split()[1])].append(int(entry))
    found = list(children[pid])
    for child in found:
        found += children[child]
    return found


def wait_until(description, condition, interval=0.25):
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        if time.monotonic() > deadline:
            store.check()
            sys.exit(f'FAILED: timeout until {description}; the logs are in {directory}')
        store.serve(interval)


def wait_until_converged(group):
    """Waits until exactly these machines are candidates, enough of them vote, and one leads."""
    names = sorted(machine.name for machine in group)
    min_voters = min(5, len(group) - 1 + len(group) % 2)

    def has_all_members():
        view = group[0].view()
        return (view.get('quorum') and sorted(view['members']) == names
                and [sorted(role['candidates']) for role in view['roles']] == [names]
                and len(view['voters']) >= min_voters
                # A voter may be absent only if all machines of the group vote.
                and sum(bool(voter['responding']) for voter in view['voters'])
                == min(len(group), len(view['voters']))
                and store.leader() in group)
    wait_until(f'the view has {names}', has_all_members, interval=0.5)


def outage():
    store.serve(random.uniform(1, 14))


def kill_agent(machine):
    stop_process(machine.agent, signal.SIGKILL)
    outage()


def kill_lead(machine):
    stop_process(machine.lead, signal.SIGKILL)
    outage()


def kill_agent_and_lead(machine):
    machine.stop(signal.SIGKILL)
    outage()


def kill_supervisor(machine):
    send(descendants(machine.lead.pid)[:1], signal.SIGKILL)
    outage()


def terminate_lead(machine):
    stop_process(machine.lead, signal.SIGTERM)
    outage()


def restart_agent(machine):
    stop_process(machine.agent, signal.SIGTERM)
    outage()


def kill_everything(_):
    for machine in machines.values():
        machine.stop(signal.SIGKILL)


def pause(pids):
    send(pids, signal.SIGSTOP)
    outage()
    send(pids, signal.SIGCONT)


def pause_agent(machine):
    pause([machine.agent.pid])


def pause_lead(machine):
    pause([machine.lead.pid])


def pause_agent_and_supervisor(machine):
    pause([machine.agent.pid, *descendants(machine.lead.pid)[:1]])


def freeze_machine(machine):
    began = time.monotonic()
    send([machine.agent.pid, machine.lead.pid], signal.SIGSTOP)
    tree = descendants(machine.lead.pid)
    send(tree, signal.SIGSTOP)
    # A paused process stays a member for longer while its host responds. A frozen host does not.
    drop(f'ip daddr {machine.ip}', seconds=(10, 20))
    # The worst order: the command writes before anything can stop it.
    send(tree[1:], signal.SIGCONT)
    store.serve(0.5)
    send([*tree[:1], machine.agent.pid, machine.lead.pid], signal.SIGCONT)
    machine.freezes.append((began, time.monotonic()))


def partition(machine):
    side = ', '.join({machine.ip, random.choice(list(machines.values())).ip})
    drop(f'ip saddr {{ {side} }} ip daddr != {{ {side} }}',
         f'ip daddr {{ {side} }} ip saddr != {{ {side} }}')


def block_input(machine):
    drop(f'ip daddr {machine.ip}')


def drop(*matches, seconds=(1, 20)):
    rules = ''.join(f'{match} meta l4proto udp drop\n' for match in matches)
    table = (f'table inet faults {{ chain input {{ type filter hook input priority 0\n'
             f'{rules}}}\n}}\n')
    subprocess.run(['nft', '-f', '-'], input=table, text=True, check=True)
    store.serve(random.uniform(*seconds))
    subprocess.check_call(['nft', 'delete', 'table', 'inet', 'faults'])


FAULTS = [kill_agent, kill_lead, kill_agent_and_lead, kill_supervisor, terminate_lead,
          restart_agent, kill_everything, pause_agent, pause_lead, pause_agent_and_supervisor,
          freeze_machine, partition, block_input]


def inject_faults(group):
    deadline = time.monotonic() + arguments.minutes * 60
    gaps = collections.defaultdict(list)
    faults = []
    while time.monotonic() < deadline:
        faults = faults or random.sample(FAULTS, len(FAULTS))
        fault = faults.pop()
        leader = store.leader()
        machine = leader if leader and random.random() < 0.8 else random.choice(group)
        print(f'{time.strftime("%T")} {fault.__name__} {machine.name}'
              f'{" (leader)" if machine is leader else ""}', flush=True)
        counts[f'faults: {fault.__name__}'] += 1
        began = time.monotonic()
        known = len(store.runs)
        fault(machine)
        for other in group:
            other.start()
        store.serve(random.uniform(0, 6))
        # Otherwise the next fault hits a cluster that is still recovering.
        if random.random() < 0.8:
            wait_until('there is a leader', store.leader)
        if machine is leader and store.runs[known:]:
            gaps[fault.__name__].append(store.runs[known].started - began)
    wait_until_converged(group)
    print('from a fault at the leader to the next command, if that preceded the next fault:')
    for name, times in sorted(gaps.items()):
        print(f'{len(times):8} {name}: median {statistics.median(times):.2f} s, '
              f'maximum {max(times):.2f} s')


@contextlib.contextmanager
def procedure(name):
    began = time.monotonic()
    known = len(store.runs)
    yield
    pairs = zip(store.runs[known - 1:], store.runs[known:])
    gaps = ', '.join(f'{after.started - before.ended:.2f}' for before, after in pairs)
    print(f'{name}: {time.monotonic() - began:.0f} s; seconds without a command: {gaps or 0}',
          flush=True)


def run_procedures(group):
    def add():
        group.append(Machine(len(machines) + 1))
        group[-1].start()
        wait_until_converged(group)

    def remove(machine):
        machine.stop(signal.SIGTERM)
        group.remove(machine)
        wait_until_converged(group)

    with procedure('rolling restart'):
        for machine in group:
            stop_process(machine.agent, signal.SIGTERM)
            machine.start()
            wait_until_converged(group)
    with procedure('replacing all machines one by one'):
        for machine in list(group):
            add()
            remove(machine)
    with procedure('scaling from five to one and back'):
        while len(group) > 1:
            remove(group[0])
        while len(group) < MACHINES:
            add()
    for signal_number in [signal.SIGKILL, signal.SIGTERM]:
        with procedure(f'restarting everything after {signal_number.name}'):
            for machine in group:
                machine.stop(signal_number)
            wait_until('the command exits', lambda: not store.running())
            for machine in group:
                machine.start()
            wait_until_converged(group)
    while len(group) > 3:
        remove(group[-1])
    with procedure('losing two of three, and a forced bootstrap'):
        for machine in [group.pop(), group.pop()]:
            machine.stop(signal.SIGKILL)
            shutil.rmtree(machine.path)
        wait_until('--force is suggested', lambda: '--force' in group[0].swim('views').stderr)
        assert not store.running()
        assert group[0].swim('views', 'bootstrap').returncode == 1
        group[0].swim('views', 'bootstrap', '--force').check_returncode()
        wait_until_converged(group)
        add()
        add()


def main():
    print(f'seed {arguments.seed}; the logs are in {directory}', flush=True)
    random.seed(arguments.seed)
    subprocess.run([arguments.swim, 'keygen', f'--out={directory}/keys'], capture_output=True,
                   check=True)
    group = [Machine(number) for number in range(1, MACHINES + 1)]
    for machine in group:
        machine.start()
    group[0].swim('views', 'bootstrap').check_returncode()
    wait_until_converged(group)
    run_procedures(group) if arguments.procedures else inject_faults(group)
    if violations := store.check():
        sys.exit(f'FAILED: {", ".join(violations)}')
    print(f'passed; {store.leader().name} leads', flush=True)


parser = argparse.ArgumentParser(usage=__doc__)
parser.add_argument('--swim', required=True, type=os.path.abspath)
parser.add_argument('--minutes', type=float, default=30)
parser.add_argument('--seed', type=int, default=random.randrange(1 << 32))
parser.add_argument('--procedures', action='store_true')
arguments = parser.parse_args()
if os.getpid() != 1:
    # These namespaces and everything in them are destroyed when their first process exits.
    os.execvp('unshare', ['unshare', '--net', '--pid', '--mount-proc', '--kill-child',
                          sys.executable, *sys.argv])
subprocess.check_call(['ip', 'link', 'set', 'lo', 'up'])
directory = tempfile.mkdtemp(prefix='swim-lead-')
machines = {}
counts = collections.Counter()
store = Store()
main()
