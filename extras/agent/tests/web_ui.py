#!/usr/bin/env python3
"""Tests the web UI in a real browser.

The first scenario has five agents, one of which dies, and a failing service. The second has 200
members, some with hostile names and tags, which a proxy between the agent and the browser fakes.

extras/agent/tests/web_ui.py --swim PATH [--pictures DIR]
extras/agent/tests/web_ui.py --swim PATH --picture extras/docs/ui.png

Requires chromedriver and chromium. --pictures saves a screenshot for each window size and theme.
--picture takes the screenshot for the README, and ui-dark.png next to it. That requires pngquant,
and `unshare` for a network namespace in which the agents can have example addresses.
"""
import argparse
import base64
import contextlib
import http.server
import json
import math
import os
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import urllib.error
import urllib.parse
import urllib.request
from pathlib import Path

TOKEN = '0123456789abcdef-of-a-test'
INSIDE = 'SWIM_UI_NETWORK'  # set inside the network namespace of --picture
WAIT_SECONDS = 60
DRIVER = 'http://127.0.0.1:9515'
ENTER = '\ue007'
ELEMENT = 'element-6066-11e4-a52e-4f735466cecf'  # WebDriver's key for element references


class Browser:
    """A chromium window, controlled through WebDriver."""
    all = []

    def __init__(self, dark):
        arguments = ['--headless=new', '--no-sandbox', '--disable-gpu', '--hide-scrollbars']
        if os.environ.get(INSIDE):
            arguments.append('--force-device-scale-factor=1.5')  # sharp on most screens
        if dark:
            arguments.append('--blink-settings=preferredColorScheme=0')
        options = {
            'goog:chromeOptions': {'args': arguments},
            'goog:loggingPrefs': {'browser': 'ALL'},
        }
        self.url = DRIVER
        session = self.request('/session', {'capabilities': {'alwaysMatch': options}})
        self.url = f'{DRIVER}/session/{session["sessionId"]}'
        self.all.append(self)

    def request(self, path, body=None, method=None):
        data = None if body is None else json.dumps(body).encode()
        headers = {'Content-Type': 'application/json'}
        request = urllib.request.Request(self.url + path, data, headers, method=method)
        with urllib.request.urlopen(request, timeout=WAIT_SECONDS) as response:
            return json.load(response)['value']

    def run(self, script):
        return self.request('/execute/sync', {'script': f'return {script}', 'args': []})

    def text(self, selector):
        return self.run(f'document.querySelector({json.dumps(selector)}).textContent')

    def open(self, url):
        """Loads the page, even if only the URL fragment differs from the current one."""
        self.request('/url', {'url': 'about:blank'})
        self.request('/url', {'url': url})

    def log(self):
        return [entry['message'] for entry in self.request('/se/log', {'type': 'browser'})]

    def press(self, selector, key):
        """Types into an element. Retries if the UI replaces the element at that moment."""
        for attempt in range(5):
            try:
                found = self.request('/element', {'using': 'css selector', 'value': selector})
                return self.request(f'/element/{found[ELEMENT]}/value', {'text': key})
            except urllib.error.HTTPError as error:
                reason = error.read().decode()
                time.sleep(0.1)
        sys.exit(f'web UI: cannot press {selector}: {reason}')

    def resize(self, width, height):
        self.request('/window/rect', {'width': width, 'height': height})

    def picture(self, path):
        path.write_bytes(base64.b64decode(self.request('/screenshot')))

    def close(self):
        self.request('', method='DELETE')


processes = []


def start(command, **options):
    processes.append(subprocess.Popen(command, **options))
    return processes[-1]


def wait_for(what, condition):
    end = time.monotonic() + WAIT_SECONDS
    while not condition():
        if time.monotonic() > end:
            sys.exit(f'web UI: timed out waiting for {what}')
        time.sleep(0.1)


# The options of each agent. The first agent serves the web UI, and the last one is killed. The
# database replica crashes.
REPLICA_PORT = 15432
CHECKED = {
    'web-1': ['--coordinates'],
    'db-1': ['--service', 'db:5432 no-check tag=primary', '--coordinates'],
    'db-2': ['--service', f'db:{REPLICA_PORT} tag=replica', '--coordinates'],
    'cache-1': ['--service', 'cache:11211 no-check'],
    'batch-1': ['--service', 'cache:11211 no-check'],
}
PICTURED = {
    'web-1': ['--service', 'web:8080 no-check', '--tag', 'zone=a'],
    'web-2': ['--service', 'web:8080 no-check', '--tag', 'zone=b'],
    'db-1': ['--service', 'db:5432 no-check tag=primary', '--tag', 'zone=a'],
    'db-2': ['--service', 'db:5432 tag=replica', '--tag', 'zone=b'],
    'cache-1': ['--service', 'cache:11211 no-check', '--tag', 'zone=a'],
    'batch-1': ['--tag', 'zone=b'],
}


def start_agents(swim, options, addresses):
    """Returns the processes and the URL of the web UI."""
    token = Path(os.environ['XDG_RUNTIME_DIR']) / 'token'
    token.touch(0o600)
    token.write_text(TOKEN)
    agents, more = [], ['--http', '127.0.0.1:0', '--http-token-file', token]
    for (name, extra), address in zip(options.items(), addresses):
        command = [swim, 'agent', '--json', '--name', name, '--bind', address, *extra, *more]
        agents.append(start(command, stdout=subprocess.PIPE, text=True))
        address = json.loads(agents[-1].stdout.readline())['address']
        if len(agents) == 1:
            more = ['--join', address]
    ui_command = [swim, 'ui', '--agent', next(iter(options))]
    url = subprocess.run(ui_command, capture_output=True, text=True, check=True)
    return agents, url.stdout.strip()


def listen(address, port):
    """Opens a listening socket as a service. Closing it simulates a crash."""
    service = socket.socket()
    service.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    service.bind((address, port))
    service.listen()
    return service


def check_problems(browser, url, agents, replica):
    """A member and a service fail, and the reason for each is one click away."""
    browser.open(url)
    wait_for('five members', lambda: '5 of 5' in browser.text('h1'))
    assert TOKEN not in browser.run('location.href'), 'the token was left in the URL'
    wait_for('a healthy cluster', lambda: 'No known problems' in browser.text('#problems'))
    replica.close()
    agents[-1].kill()
    problems = lambda: browser.text('#problems')
    wait_for('a dead member', lambda: 'batch-1 has been dead' in problems())
    wait_for('a lost instance', lambda: 'cache1 of 2 healthy' in browser.text('#services'))
    wait_for('a failing service', lambda: 'db on db-2 is unhealthy' in problems())
    wait_for('an event', lambda: 'member dead' in browser.text('#events'))
    browser.press('#map a[href="#/member/batch-1"]', ENTER)
    wait_for('the reason', lambda: 'process has exited' in browser.text('#why'))

    browser.press('#problems a[href="#/service/db"]', ENTER)
    wait_for('the instances', lambda: 'db-1' in browser.text('#instances'))
    failing = browser.text('#instances tr:nth-child(2)')
    assert 'connection refused' in failing and 'db-2' in failing, failing
    assert ' s' in browser.text('#instances tr:nth-child(2) td:nth-child(2)'), 'the age is missing'
    assert '2 instances, 1 failing' in browser.text('#facts')
    browser.request('/refresh', {})
    wait_for('the same service again', lambda: '1 failing' in browser.text('#facts'))
    browser.request('/back', {})
    wait_for('the member again', lambda: browser.text('#detail-title') == 'batch-1')


def check_shared_url(url):
    """Another user opens the URL of a service and enters the token."""
    browser = Browser(False)
    browser.open(f'{url.split("#")[0]}#/service/db')
    wait_for('the login form', lambda: browser.run('!document.querySelector("#login").hidden'))
    browser.press('#token', f'wrong{ENTER}')
    time.sleep(1)
    assert browser.run('!document.querySelector("#login").hidden'), 'a wrong token is accepted'
    browser.press('#token', f'{TOKEN}{ENTER}')
    wait_for('the service', lambda: '1 failing' in browser.text('#facts'))
    assert browser.run('document.querySelector("#login").hidden')


HOSTILE = [
    '<img src=x onerror=window.hurt=1>',
    '</script><script>window.hurt=1</script>',
    'javascript:window.hurt=1',
    '\u202egnp.1-bew',
    '../../#/service/x%',
    'long' * 32,
    '"\'><a href=//attacker.example>web-1</a>',
    '__proto__',
]


def large_cluster():
    """Returns 200 members with 60 services. `orders` fails on every third member."""
    names = [*HOSTILE, *[f'node-{number:03}' for number in range(200 - len(HOSTILE))]]
    since = int(time.time() * 1000) - 3_600_000
    members, services = [], []
    for number, name in enumerate(names):
        member = {
            'name': name, 'address': f'10.0.0.{number}:7946', 'since_unix_ms': since,
            'tags': {'zone': 'abc'[number % 3], 'note': HOSTILE[number % len(HOSTILE)]},
            'status': 'dead' if number == 190 else 'alive', 'rtt_us': 200 + 10 * number,
            'id': f'{number:x}',
        }
        members.append(member)
        for service in [number % 60, (number * 7 + 1) % 60]:
            service_name = 'orders' if service == 0 else f'service-{service}'
            is_failing = service == 0 and number % 3 == 0
            services.append({
                'service': service_name, 'member': name, 'address': f'10.0.0.{number}:8080',
                'tags': [HOSTILE[number % len(HOSTILE)]], 'since_unix_ms': None,
                'failing': f'HTTP status 503 {HOSTILE[1]}' if is_failing else None,
                'id': f'{service_name}:8080', 'meta': {HOSTILE[0]: HOSTILE[1]}, 'checks': [],
            })
    services.append({**services[-1], 'service': HOSTILE[0], 'failing': HOSTILE[0]})
    # The zones are the corners of a right triangle with sides of 60, 80 and 100 ms.
    corners = [[0] * 8, [.03] * 4 + [0] * 4, [0] * 4 + [.04] * 4]
    coordinates = [
        {'name': name, 'coordinate': {'position': corners[number % 3]}}
        for number, name in enumerate(names)]
    return {'/v1/members': members, '/v1/services': services, '/v1/coordinates': coordinates}


class Proxy(http.server.BaseHTTPRequestHandler):
    """Forwards requests to the agent, and replaces its member and service lists."""
    agent = None
    lists = None
    forbidden = []

    def do_GET(self):
        request = urllib.request.Request(self.agent + self.path, headers=dict(self.headers))
        try:
            response = urllib.request.urlopen(request)
        except urllib.error.HTTPError as error:
            response = error
        body = response.read()
        if response.status == 403:
            self.forbidden.append(self.path)
        if (path := self.path.partition('?')[0]) in self.lists:
            body = json.dumps(self.lists[path]).encode()
        self.send_response(response.status)
        for name in ['Content-Type', 'Content-Security-Policy', 'Referrer-Policy']:
            if name in response.headers:
                self.send_header(name, response.headers[name])
        # The page gives up on the services of an agent that is not ready.
        with contextlib.suppress(ConnectionError):
            self.end_headers()
            self.wfile.write(body)

    def log_message(self, *_):
        pass


def check_large_cluster(browser, swim, pictures):
    """The agent has no token, so it sends no events and the UI shows only the faked lists."""
    command = [swim, 'agent', '--json', '--name', 'own', '--bind', '127.0.0.1:0',
               '--http', '127.0.0.1:0', '--join', '127.0.0.1:9']
    start(command, stdout=subprocess.PIPE, text=True).stdout.readline()
    ui_command = [swim, 'ui', '--agent', 'own']
    url = subprocess.run(ui_command, capture_output=True, text=True, check=True).stdout.strip()
    Proxy.agent, Proxy.lists = url.rstrip('/'), large_cluster()
    server = http.server.ThreadingHTTPServer(('127.0.0.1', 0), Proxy)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    url = f'http://127.0.0.1:{server.server_port}/'

    browser.log()
    browser.open(url)
    wait_for('200 members', lambda: '199 of 200' in browser.text('h1'))
    wait_for('the reason', lambda: 'not ready: no seed has admitted' in browser.text('#problems'))
    subprocess.run([swim, 'bootstrap', '--agent', 'own'], check=True, stdout=subprocess.DEVNULL)
    wait_for('the services', lambda: 'orders is unhealthy on ' in browser.text('#problems'))
    wait_for('a ready agent', lambda: 'not ready' not in browser.text('#problems'))
    wait_for('how to get events', lambda: '--http-read-token-file' in browser.text('#events'))
    browser.run('(location.hash = "#/member/node-001")')
    wait_for('how to get the history', lambda: '--http-read-token-file' in browser.text('#why'))
    time.sleep(5)  # two refreshes
    assert Proxy.forbidden == ['/v1/recent-events'], Proxy.forbidden
    wait_for('200 spots', lambda: len(latency_spots(browser)) == 200)
    spots = latency_spots(browser)
    zones = [[spots[it['name']] for it in Proxy.lists['/v1/members'][n::3]] for n in range(3)]
    a, b, c = [[statistics.mean(axis) for axis in zip(*zone)] for zone in zones]
    bar = browser.run('document.querySelector("#latency .bar").getBBox().width')
    ms_per_unit = float(browser.text('#latency > text').split()[0]) / bar
    for side, ms in [((a, b), 60), ((a, c), 80), ((b, c), 100)]:
        assert abs(math.dist(*side) * ms_per_unit - ms) < 5, (side, ms_per_unit)
    for view in ['', '#/service/orders', '#/member/node-001', '#/search/zone%3Db%20service-1']:
        browser.open(url + view)
        wait_for('members', lambda: '199 of 200' in browser.text('h1'))
        check_sizes(browser, f'large{view.replace("#", "").replace("/", "-")}', pictures)
    for name in HOSTILE:
        browser.run('(location.hash = "#/")')
        selector = f'#members a[href={json.dumps("#/member/" + encoded(name))}]'
        browser.press(selector, ENTER)
        wait_for(f'the page of {name}', lambda: 'alive' in browser.text('#facts'))

    browser.press('#title', '/')
    assert browser.run('document.activeElement.id') == 'search'
    browser.press('#search', '503 zone=a')
    wait_for('the search URL', lambda: '#/search/503%20zone%3Da' == browser.run('location.hash'))
    rows = browser.run(
        '[...document.querySelectorAll("#instances tr")].slice(1).map(it => it.innerText)')
    assert rows and all('orders' in row and '503' in row for row in rows), rows
    # Attack: cross-site scripting through a member's name or tags. The web UI renders them only as
    # text, and runs only scripts from its own agent.
    assert browser.run('window.hurt') is None, 'text from a member was executed as a script'
    assert browser.run('document.querySelectorAll("main img, main script").length') == 0
    violations = [line for line in browser.log() if 'Content Security Policy' in line]
    assert not violations, violations


def encoded(name):
    """Encodes like JavaScript's encodeURIComponent."""
    return urllib.parse.quote(name, safe="!'()*-._~")


def latency_spots(browser):
    """Returns the position of each member on the latency map, by name."""
    spots = browser.run("""[...document.querySelectorAll('#latency a')].map(it => {
        const { e, f } = it.transform.baseVal[0].matrix
        return [decodeURIComponent(it.getAttribute('href').split('/')[2]), [e, f]] })""")
    return dict(spots)


def check_sizes(browser, name, pictures):
    for width, height in [(1280, 1100), (390, 1300)]:
        browser.resize(width, height)
        wide = browser.run('document.documentElement.scrollWidth - innerWidth')
        assert wide <= 0, f'{name} is {wide} pixels wider than a window of {width}'
        if pictures:
            browser.picture(pictures / f'{name}-{width}.png')


def enter_network(agents):
    """Re-executes this script in a network namespace that has an address for each agent."""
    commands = [f'ip address add 10.0.0.{number + 1}/24 dev lo' for number in range(agents)]
    script = ' && '.join(['ip link set lo up', *commands, 'exec "$@"'])
    network = ['unshare', '--net', '--map-root-user', 'sh', '-c', script, 'sh']
    os.environ.update({INSIDE: 'yes', 'SWIM_NO_ENCRYPTION': 'true'})
    os.execvp(network[0], [*network, sys.executable, *sys.argv])


def make_pictures(swim, path):
    """Takes light and dark screenshots a few seconds after a crash."""
    addresses = [f'10.0.0.{number + 1}:7946' for number in range(len(PICTURED))]
    replica = listen('10.0.0.4', 5432)
    agents, url = start_agents(swim, PICTURED, addresses)
    browsers = [Browser(dark) for dark in [False, True]]
    for browser in browsers:
        browser.resize(1100, 836)
        browser.request('/url', {'url': url})
        wait_for('all members', lambda: '6 of 6' in browser.text('h1'))
    time.sleep(5)  # until the RTTs have been measured
    for change in [['tags', '--set', 'version=42'], ['event', 'deploy', 'v42']]:
        subprocess.run([swim, *change, '--agent', 'web-2'], check=True, stdout=subprocess.DEVNULL)
    replica.close()
    agents[-1].kill()
    time.sleep(8)  # so that the UI shows how long the member has been dead
    for browser, file in zip(browsers, [path, path.with_stem(f'{path.stem}-dark')]):
        wait_for('an event', lambda: 'member dead' in browser.text('#events'))
        wait_for('a dead member', lambda: 'batch-1 has been dead' in browser.text('#problems'))
        # Crop the screenshot below the map.
        end = browser.run('document.querySelector("main").getBoundingClientRect().bottom')
        browser.resize(1100, 836 + int(end) - browser.run('innerHeight'))
        browser.picture(file)
        subprocess.run(['pngquant', '--force', '--ext=.png', '--strip', '64', file], check=True)


def check_ui(swim, pictures):
    replica = listen('127.0.0.1', REPLICA_PORT)
    agents, url = start_agents(swim, CHECKED, ['127.0.0.1:0'] * len(CHECKED))
    light, dark = Browser(False), Browser(True)
    check_problems(light, url, agents, replica)
    check_shared_url(url)
    for name, browser in [('light', light), ('dark', dark)]:
        browser.open(url)
        wait_for('the members', lambda: '4 of 5' in browser.text('h1'))
        wait_for('the latency map', lambda: len(latency_spots(browser)) == 3)
        assert 'cache-1' in browser.text('#latency-missing')
        check_sizes(browser, name, pictures)
    check_large_cluster(light, swim, pictures)
    print('web UI: checked a dead member, a failing service, shared URLs, search, '
          'and 200 members with hostile input')


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument('--swim', type=Path, required=True)
    parser.add_argument('--pictures', type=Path)
    parser.add_argument('--picture', type=Path)
    arguments = parser.parse_args()
    if arguments.picture and INSIDE not in os.environ:
        enter_network(len(PICTURED))
    with tempfile.TemporaryDirectory() as directory:
        os.environ.update(XDG_RUNTIME_DIR=directory, SWIM_NO_DATA_DIR='true')
        start(['chromedriver', '--port=9515'], stdout=subprocess.DEVNULL)
        try:
            time.sleep(1)
            if arguments.picture:
                make_pictures(arguments.swim.resolve(), arguments.picture)
            else:
                check_ui(arguments.swim.resolve(), arguments.pictures)
        finally:
            for browser in Browser.all:
                browser.close()
            for process in processes:
                process.kill()


if __name__ == '__main__':
    main()
