#!/usr/bin/env python3
"""Runs an agent for another platform in an encrypted cluster with three native agents.

    mixed.py NATIVE_SWIM EMULATOR... FOREIGN_SWIM

Paths must be absolute. run.sh builds the agents, and calls this in a network namespace.
"""

import os
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import time
import urllib.request

NATIVE = [sys.argv[1]]
FOREIGN = sys.argv[2:]
IS_WINDOWS = FOREIGN[-1].endswith('.exe')
DNS_PORT = 7353

agents = {}
failures = []


def main():
    directory = tempfile.mkdtemp(prefix='swim-mixed-')
    os.chdir(directory)
    os.environ.update(XDG_RUNTIME_DIR=directory, WINEDEBUG='-all')
    try:
        options = start_cluster()
        check_discovery()
        check_gossip()
        check_restarts(options)
    finally:
        for process in agents.values():
            process.kill()
    if failures:
        sys.exit(f'failed: {failures}; the logs are in {directory}')
    shutil.rmtree(directory)


def start_cluster():
    """Returns the options of the foreign agent."""
    check('keygen', lambda: run(FOREIGN, 'keygen', '--out', 'swim.keys')[0] == 0, seconds=0)
    os.chmod('swim.keys', 0o600)
    for name in ('a', 'b', 'c', 'foreign'):
        shutil.copy('swim.keys', f'{name}.keys')
    start('a', 7001, '--service', 'db:5432', '--consul', '127.0.0.1:8501')
    start('b', 7002, '--join', '127.0.0.1:7001')
    start('c', 7003, '--join', '127.0.0.1:7001')

    variable = ('%{}%' if IS_WINDOWS else '${}').format
    # Both the path of this handler and its argument need quotes.
    script = os.path.join('my scripts', 'on.bat')
    os.mkdir('my scripts')
    with open(script, 'w') as file:
        file.write('@echo %1>>quoted.txt\r\n' if IS_WINDOWS else 'echo "$1" >>quoted.txt\n')
    os.chmod(script, 0o755)
    script = script.replace('/', '\\') if IS_WINDOWS else script
    options = [
        '--data-dir', 'data', '--dns', f'127.0.0.1:{DNS_PORT}', '--consul', '127.0.0.1:8500',
        '--service', 'web:8080 interval=1s', '--service', 'job timeout=5s script=exit 0',
        '--on', f'member-failed,user=echo {variable("SERF_EVENT")}>> handler.txt',
        '--on', f'query:who=echo I am {variable("SERF_SELF_NAME")}',
        '--on', f'member-join="{script}" "two words"',
    ]
    start('foreign', 7004, '--join', 'localhost:7001', *options)
    check('it joins', lambda: all(lists(name, 'foreign', 'alive') for name in 'abc'))
    check('`swim members` lists the members', lambda: lists('foreign', 'c', 'alive'))
    return options


def check_discovery():
    web = socket.create_server(('127.0.0.1', 8080), backlog=1000)
    database = socket.create_server(('127.0.0.1', 5432), backlog=1000)
    for service in ('web', 'job'):
        url = f'http://127.0.0.1:8501/v1/health/service/{service}?passing'
        check(f'its service {service} is healthy', lambda: '"Service"' in http_get(url))
    check('it responds to DNS queries', lambda: resolves('db.service.swim.internal'))
    for _ in range(20):
        resolves('db.service.swim.internal', timeout=0)
    check('DNS survives vanished clients', lambda: resolves('web.service.swim.internal'))
    url = 'http://127.0.0.1:8500/v1/health/service/db'
    check("it serves Consul's API", lambda: '5432' in http_get(url))
    web.close()
    check('a closed service is removed', lambda: not resolves('web.service.swim.internal'))
    database.close()


def check_gossip():
    run_at('a', 'state', 'set', 'from/a=1')
    run_at('foreign', 'state', 'set', 'from/foreign=2')
    check('it receives state entries', lambda: 'from/a' in run_at('foreign', 'state', 'a'))
    check('it sends state entries', lambda: 'from/foreign' in run_at('b', 'state', 'foreign'))
    run_at('a', 'event', 'deploy', 'v2')
    check('a handler gets an event', lambda: 'user' in read('handler.txt'))
    check('a handler with quotes runs', lambda: 'two words' in read('quoted.txt'))
    check('a handler responds to a query', lambda: 'I am foreign' in run_at('a', 'query', 'who'))
    install = ('keys', '--install', '--agent', 'a')
    check('it installs a new key', lambda: run(NATIVE, *install)[0] == 0, seconds=0)
    agents['c'].kill()
    check('it detects a killed member', lambda: 'member-failed' in read('handler.txt'))


def check_restarts(options):
    agents['foreign'].send_signal(signal.SIGINT)
    check('it leaves on Ctrl-C', lambda: lists('a', 'foreign', 'left'))
    check('it exits after leaving', lambda: agents['foreign'].poll() is not None)
    start('foreign', 7004, *options)
    check('it rejoins without a seed', lambda: lists('a', 'foreign', 'alive'))
    time.sleep(2)
    agents['foreign'].kill()
    check('the others detect that it was killed', lambda: lists('a', 'foreign', 'dead'))
    for name in 'ab':
        agents[name].terminate()
        agents[name].wait()
    # wineserver sometimes keeps the sockets of a killed process open.
    if not IS_WINDOWS:
        start('foreign', 7004, *options)
        check('it starts after the kill', lambda: 'from/foreign' in run_at('foreign', 'state'))
        run_at('foreign', 'leave')
        check('it exits on `swim leave`', lambda: agents['foreign'].poll() is not None)


def check(what, holds, seconds=60):
    start_time = time.monotonic()
    while not (is_ok := holds()) and time.monotonic() - start_time < seconds:
        time.sleep(0.2)
    if not is_ok:
        failures.append(what)
    elapsed = time.monotonic() - start_time
    print(f'{"ok  " if is_ok else "FAIL"} {elapsed:5.1f} s  {what}', flush=True)


def program_of(name):
    return FOREIGN if name == 'foreign' else NATIVE


def start(name, port, *args):
    common = ['agent', '--name', name, '--bind', f'127.0.0.1:{port}', '--key-file', f'{name}.keys']
    with open(f'{name}.log', 'a') as log:
        command = [*program_of(name), *common, *args]
        agents[name] = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def run(program, *args):
    """Returns the exit code and the output."""
    # Use a file, because Wine's helper processes would inherit a pipe and keep it open.
    with tempfile.TemporaryFile('w+') as output:
        done = subprocess.run(
            [*program, *args], stdin=subprocess.DEVNULL, stdout=output, stderr=output, timeout=180)
        output.seek(0)
        return done.returncode, output.read()


def run_at(name, *args):
    return run(program_of(name), *args, '--agent', name)[1]


def lists(name, member, status):
    lines = run_at(name, 'members').splitlines()
    return any(line.split()[:1] == [member] and status in line for line in lines)


def resolves(name, timeout=1):
    labels = b''.join(bytes([len(label)]) + label.encode() for label in name.split('.'))
    query = struct.pack('>6H', 7, 0x100, 1, 0, 0, 0) + labels + b'\0\0\1\0\1'
    with socket.socket(type=socket.SOCK_DGRAM) as client:
        client.settimeout(timeout)
        client.sendto(query, ('127.0.0.1', DNS_PORT))
        try:
            return socket.inet_aton('127.0.0.1') in client.recv(512)
        except OSError:
            return False


def http_get(url):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        return opener.open(url, timeout=5).read().decode()
    except OSError as error:
        return str(error)


def read(path):
    if not os.path.exists(path):
        return ''
    with open(path, errors='replace') as file:
        return file.read()


main()
