#!/usr/bin/env python3
"""Runs the script of docs/from-consul.md with a real nginx, while instances come and go.

extras/agent/tests/nginx.py --swim PATH

Needs nginx, jq and curl. All runs on loopback, in a directory of its own.
"""
import argparse
import http.server
import json
import os
import re
import subprocess
import sys
import tempfile
import threading
import time
from pathlib import Path

WAIT_SECONDS = 30
GUIDE = Path(__file__).resolve().parents[3] / 'docs/from-consul.md'
LIST = '/etc/nginx/conf.d/web-upstream.conf'
FRONT = 28080
INSTANCES = [28081, 28082]
WHOLE = re.compile(r'upstream web \{\n(  server [0-9.]+:[0-9]+;\n)+\}\n')
SETTINGS = f'''
pid nginx.pid;
error_log error.log;
events {{}}
http {{
    access_log off;
    include conf.d/*.conf;
    server {{
        listen 127.0.0.1:{FRONT};
        location / {{ proxy_pass http://web; proxy_next_upstream error timeout; }}
    }}
}}
'''
processes = []


class Instance(http.server.BaseHTTPRequestHandler):
    """Answers with its port."""

    def do_GET(self):
        body = str(self.server.server_port).encode()
        self.send_response(200)
        self.send_header('Content-Length', str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


def serve(port):
    server = http.server.ThreadingHTTPServer(('127.0.0.1', port), Instance)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    return server


def stop(server):
    server.shutdown()
    server.server_close()


def start(*command):
    processes.append(subprocess.Popen(command, stdout=subprocess.PIPE, text=True))
    return json.loads(processes[-1].stdout.readline())['address']


def wait_for(what, condition):
    end = time.monotonic() + WAIT_SECONDS
    while not condition():
        if time.monotonic() > end:
            sys.exit(f'nginx: never: {what}')
        time.sleep(0.05)


def answers():
    """The ports that answer six requests to nginx."""
    command = ['curl', '-s', *[f'http://127.0.0.1:{FRONT}/'] * 6, '-w', '\n']
    output = subprocess.run(command, capture_output=True, text=True)
    return {int(line) for line in output.stdout.split('\n') if line.isdigit()}


def prepare(swim):
    """The script of the guide, with the paths of this directory, and a nginx that uses them."""
    Path('conf.d').mkdir()
    Path('nginx.conf').write_text(SETTINGS)
    script = re.search(r'```sh\n(#!/bin/sh\n# nginx-upstream.sh.*?)```', GUIDE.read_text(), re.S)[1]
    here = Path.cwd()
    assert LIST in script, f'the script does not write {LIST}'
    commands = {
        'nginx-upstream.sh': script.replace(LIST, f'{here}/conf.d/web-upstream.conf'),
        'nginx': f'#!/bin/sh\nexec /usr/sbin/nginx -p {here} -c {here}/nginx.conf "$@"\n',
        'swim': f'#!/bin/sh\nexec {swim} "$@"\n',
    }
    for name, text in commands.items():
        Path(name).write_text(text)
        Path(name).chmod(0o755)
    os.environ['PATH'] = f'{here}:{os.environ["PATH"]}'
    Path('sockets').mkdir(mode=0o700)
    os.environ['XDG_RUNTIME_DIR'] = f'{here}/sockets'
    subprocess.run(['swim', 'keygen', '--out', 'keys'], check=True, stdout=subprocess.DEVNULL)


def watch_list(seen):
    """Reads the list all the time. It must be whole."""
    path = Path('conf.d/web-upstream.conf')
    while not seen['end']:
        if path.exists():
            seen['broken'] |= not WHOLE.fullmatch(path.read_text())
            seen['reads'] += 1


def check(is_handler):
    servers = [serve(port) for port in INSTANCES]
    common = ['swim', 'agent', '--json', '--bind', '127.0.0.1:0', '--key-file', 'keys']
    seed = start(*common, '--name', 'web-1', '--service', f'web:{INSTANCES[0]} http=/')
    start(*common, '--name', 'web-2', '--join', seed, '--service', f'web:{INSTANCES[1]} http=/')
    common += ['--name', 'lb', '--join', seed]
    if is_handler:
        start(*common, '--on', 'service:web,complete=./nginx-upstream.sh')
    else:
        start(*common)
        loop = re.search(r'^swim state watch .*', GUIDE.read_text(), re.M)[0]
        environment = {**os.environ, 'SWIM_AGENT': 'lb'}
        processes.append(subprocess.Popen(['sh', '-c', loop], env=environment))
    wait_for('a list', Path('conf.d/web-upstream.conf').exists)
    first = Path('conf.d/web-upstream.conf').read_text()
    assert first.count('server') == 2, f'the first list is not complete: {first}'
    subprocess.run(['nginx'], check=True)
    wait_for('both instances', lambda: answers() == set(INSTANCES))

    seen = {'end': False, 'broken': False, 'reads': 0}
    reader = threading.Thread(target=watch_list, args=[seen])
    reader.start()
    stop(servers[0])
    wait_for('one instance after a crash', lambda: answers() == {INSTANCES[1]})
    servers[0] = serve(INSTANCES[0])
    wait_for('both after a return', lambda: answers() == set(INSTANCES))

    # Twenty runs at once, while an instance ends and returns.
    runs = [subprocess.Popen(['./nginx-upstream.sh'], env={**os.environ, 'SWIM_AGENT': 'lb'})
            for _ in range(20)]
    stop(servers[0])
    assert [run.wait() for run in runs] == [0] * 20, 'a run beside others failed'
    wait_for('one instance after many runs', lambda: answers() == {INSTANCES[1]})

    stop(servers[1])
    states = lambda: subprocess.run(
        ['swim', 'services', '--agent', 'lb'], capture_output=True, text=True).stdout
    wait_for('no instance works', lambda: 'works' not in states())
    time.sleep(1)
    assert answers() == set()
    assert subprocess.run(['nginx', '-t', '-q']).returncode == 0, 'nginx refuses the last list'
    servers = [serve(port) for port in INSTANCES]
    wait_for('both after an outage', lambda: answers() == set(INSTANCES))

    processes[1].kill()  # the agent of the second instance
    wait_for('one instance after the death of a machine', lambda: answers() == {INSTANCES[0]})
    seen['end'] = True
    reader.join()
    assert not seen['broken'], 'a reader of the list has seen a part of it'
    for server in servers:
        stop(server)
    way = 'a handler' if is_handler else 'a loop'
    print(f'nginx, with {way}: instances came, crashed and returned; the list was whole '
          f'{seen["reads"]} times')


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument('--swim', type=Path, required=True)
    swim = parser.parse_args().swim.resolve()
    for is_handler in [True, False]:
        with tempfile.TemporaryDirectory() as directory:
            os.chdir(directory)
            prepare(swim)
            try:
                check(is_handler)
            finally:
                if Path('nginx.pid').exists():
                    subprocess.run(['nginx', '-s', 'stop'])
                for process in processes:
                    process.kill()
                processes.clear()
                os.chdir('/')


main()
