#!/usr/bin/env python3
"""Runs six agents with the TCP fallback, with TLS, and behind proxies, in network namespaces.

    extras/agent/tests/transports.py target/debug/swim [SCENARIO...]

The scenario `upgrade` runs only if it is named, with the agent that the variable RELEASED names.

Requires root, iproute2, nftables, openssl and tcpdump. The script runs in namespaces of its own, so
it leaves no process or interface behind, however it ends.
"""

import json
import os
import re
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

SIZE = 6
PORT = 7946
SWIM = os.path.abspath(sys.argv[1])
SIDECAR = Path(__file__).resolve().with_name('sidecar.py')
DROP_INBOUND = 'chain i { type filter hook input priority 0; iif eth0 meta l4proto udp drop; };'
DROP_OUTBOUND = 'chain o { type filter hook output priority 0; oif eth0 meta l4proto udp drop; };'
REDIRECT = f"""
    chain p {{ type nat hook prerouting priority -100; tcp dport {PORT} redirect to 15006; }};
    chain r {{ type nat hook output priority -100; mark != 7 tcp dport {PORT} redirect to 15001; }};
"""


def shell(script, **options):
    result = subprocess.run(['sh', '-ec', script], capture_output=True, text=True, check=False,
                            **options)
    assert result.returncode == 0, f'{script}\n{result.stderr}'
    return result.stdout


class Host:
    def __init__(self, number):
        self.name, self.ip, self.ipv6 = f'host-{number}', f'10.0.0.{number}', f'fd00::{number}'
        self.enter = ['ip', 'netns', 'exec', self.name]
        self.output, self.log = Path(f'{self.name}.json'), Path(f'{self.name}.log')
        self.process, self.program = None, SWIM
        shell(f"""
            ip netns add {self.name}
            ip link add {self.name} type veth peer name eth0 netns {self.name}
            ip link set {self.name} master switch up
            ip -n {self.name} address add {self.ip}/24 dev eth0
            ip -n {self.name} address add {self.ipv6}/64 dev eth0 nodad
            ip -n {self.name} link set eth0 up
            ip -n {self.name} link set lo up
            ip -n {self.name} address add ::6/128 dev lo
        """)

    def firewall(self, chains=''):
        rules = f'flush ruleset\ntable inet test {{\n{chains}\n}}\n'
        shell(f'ip netns exec {self.name} nft -f -', input=rules)

    def start(self, *options, seed='10.0.0.1', **variables):
        command = [self.program, 'agent', '--json', '--name', self.name, '--join', seed, *options]
        with self.output.open('w') as output, self.log.open('w') as log:
            self.process = subprocess.Popen([*self.enter, *command], stdout=output, stderr=log,
                                            env=os.environ | variables)
        # The next agent would try the fallback if its seed did not listen yet.
        while not self.events('listening'):
            assert self.process.poll() is None, self.log.read_text()
            time.sleep(0.01)

    def kill(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def swim(self, *arguments):
        subprocess.run([SWIM, *arguments, '--agent', self.name], capture_output=True, check=True)

    def get(self, path):
        with socket.socket(socket.AF_UNIX) as client:
            client.connect(f'swim/{self.name}.sock')
            client.sendall(f'GET {path} HTTP/1.0\r\n\r\n'.encode())
            return json.loads(client.makefile().read().split('\n\n', 1)[1])

    def alive(self):
        return [json.dumps(it) for it in self.get('/v1/members') if it['status'] == 'alive']

    def events(self, kind, text=''):
        lines = self.output.read_text().split('\n')[:-1]
        return [line for line in lines if json.loads(line)['event'] == kind and text in line]

    def counter(self, name):
        return self.get('/v1/info')['counters'][name]

    def tcp_segments_sent(self):
        table = shell(f'ip netns exec {self.name} grep Tcp: /proc/net/snmp').splitlines()
        return int(dict(zip(*map(str.split, table), strict=True))['OutSegs'])


def expect(what, hosts, condition, seconds=20):
    start = time.monotonic()
    while hosts := [it for it in hosts if not condition(it)]:
        if time.monotonic() - start > seconds:
            logs = [it.output.read_text()[-1500:] + it.log.read_text()[-1500:] for it in hosts]
            sys.exit('\n'.join([f'not within {seconds} s: {what}', *logs]))
        time.sleep(0.05)
    took = time.monotonic() - start
    print(f'{took:5.1f} s  {what}', flush=True)
    return took


def expect_complete_lists(hosts, seconds=20):
    expect('all lists are complete', hosts, lambda it: len(it.alive()) == len(hosts), seconds)


def expect_no(kind, hosts):
    found = [(it.name, line) for it in hosts for line in it.events(kind)]
    assert not found, found


def expect_tag_and_broadcast(hosts, sender, value):
    sender.swim('tags', '--set', f'mark={value}')
    sender.swim('event', 'deploy', value)
    expect('all have a tag and a broadcast', [it for it in hosts if it is not sender],
           lambda it: value in ''.join(it.alive()) and it.events('user_event', value))


def start_all(hosts, *options, **variables):
    for host in hosts:
        host.start(*options, **variables)
    expect(f'{len(hosts)} agents are ready', hosts, lambda it: it.events('ready'))
    expect_complete_lists(hosts)


def issue(name, ca, directory=None, kind='ec -pkeyopt ec_paramgen_curve:P-256'):
    """Uses the commands in docs/transports.md."""
    new_key = f'-newkey {kind} -noenc'
    if not Path(f'{ca}.crt').exists():
        shell(f'openssl req -x509 {new_key} -days 3650 -subj /CN={ca} '
              f'-keyout {ca}.key -out {ca}.crt')
    directory = directory or name
    shell(f"""
        mkdir -p {directory}
        openssl req -x509 {new_key} -days 90 -subj /CN={name} -CA {ca}.crt -CAkey {ca}.key \
            -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:swim.internal \
            -keyout {directory}/tls.key -out {directory}/tls.crt
        cp {ca}.crt {directory}/ca.crt
    """)
    return [f'--tls-cert={directory}/tls.crt', f'--tls-key={directory}/tls.key',
            f'--tls-ca={directory}/ca.crt', '--tls-peer-name=swim.internal']


def survive_blocked_udp(hosts, blocked, chains, options):
    victim = blocked[-1]
    start_all(hosts, *options)
    time.sleep(SIZE)
    before = [it.tcp_segments_sent() for it in hosts]
    assert all(it.counter('fallback_packets_sent') == 0 for it in hosts)
    for host in blocked:
        host.firewall(chains)
    time.sleep(10)
    expect_complete_lists(hosts, seconds=0)
    expect_tag_and_broadcast(hosts, victim, 'from-the-victim')
    expect_tag_and_broadcast(hosts, hosts[0], 'to-the-victim')
    time.sleep(15)
    expect_no('member_suspected', hosts)
    assert [it.tcp_segments_sent() for it in hosts] != before
    expect('all name a peer without UDP', hosts, lambda it: it.events(
        'notice', 'host-' if it in blocked else victim.name))
    expect_no('member_dead', hosts)
    victim.kill()
    victim.start(*options)
    expect('a restarted agent is ready', [victim], lambda it: it.events('ready'))
    expect_complete_lists(hosts, seconds=10)
    time.sleep(8)
    expect_no('member_dead', hosts)


def inbound(hosts):
    survive_blocked_udp(hosts, hosts[-1:], DROP_INBOUND, ['--transport=fallback'])


def outbound(hosts):
    survive_blocked_udp(hosts, hosts[-1:], DROP_OUTBOUND, ['--transport=fallback'])


def rejected(hosts):
    reject = DROP_INBOUND.replace('drop', 'reject')
    survive_blocked_udp(hosts, hosts[-1:], reject, ['--transport=fallback'])


def both(hosts):
    shell(f'{SWIM} keygen --out swim.keys')
    options = ['--transport=fallback', '--key-file=swim.keys', *issue('shared', 'ca')]
    survive_blocked_udp(hosts, hosts[-1:], DROP_INBOUND + DROP_OUTBOUND, options)


def everywhere(hosts):
    survive_blocked_udp(hosts, hosts, DROP_INBOUND + DROP_OUTBOUND, ['--transport=fallback'])
    for host in hosts:
        host.firewall()
    returned_at = time.monotonic()
    expect('all are back on UDP', hosts, seconds=60, condition=lambda it: (
        it.counter('fallbacks_ended') == it.counter('fallbacks_started') > 0))
    time.sleep(returned_at + 60 - time.monotonic())
    before = [it.tcp_segments_sent() for it in hosts]
    expect_tag_and_broadcast(hosts, hosts[1], 'over-udp')
    time.sleep(15)
    assert [it.tcp_segments_sent() for it in hosts] == before
    expect_no('member_dead', hosts)


def detection_time(hosts, transport, is_crash):
    """Returns how long the others take to suspect a member, and to declare it dead."""
    *others, victim = hosts
    before = [it.tcp_segments_sent() for it in hosts]
    start_all(hosts, f'--transport={transport}')
    time.sleep(SIZE)
    assert [it.tcp_segments_sent() for it in hosts] == before
    if is_crash:
        shell(f'ip link set {victim.name} nomaster')
    victim.kill()
    suspected = expect('suspected', others, lambda it: it.events('member_suspected', victim.name))
    dead = expect('then dead', others, lambda it: it.events('member_dead', victim.name))
    shell(f'ip link set {victim.name} master switch')
    for host in hosts:
        host.kill()
        # A pending lookup of the victim would delay the first packets of the next run.
        shell(f'ip -n {host.name} neighbor flush dev eth0 nud all')
    return suspected, suspected + dead


def detection(hosts):
    for failure in 'kill', 'crash':
        medians = {}
        for transport in 'udp', 'fallback':
            runs = [detection_time(hosts, transport, failure == 'crash') for _ in range(5)]
            medians[transport] = [round(statistics.median(it), 1) for it in zip(*runs, strict=True)]
        print(f'         median seconds until suspected and dead after a {failure}: {medians}')
        # The time until the next probe is random, and about one probe interval.
        assert all(ours < plain + 1.5 for plain, ours in zip(*medians.values(), strict=True))


def capture(hosts, options):
    """Starts a cluster, and returns all bytes that cross the switch meanwhile."""
    with open('capture', 'w') as file:
        tcpdump = subprocess.Popen(['tcpdump', '-i', 'switch', '--immediate-mode', '-Z', 'root',
                                    '-w', '-'], stdout=file, stderr=subprocess.PIPE, text=True)
    while 'listening' not in (line := tcpdump.stderr.readline()):
        assert line, 'tcpdump has failed'
    for host in hosts:
        host.start('--transport=tcp', '--tag=role=database', *options(host))
    expect_complete_lists(hosts)
    expect_tag_and_broadcast(hosts, hosts[1], 'confidential')
    tcpdump.terminate()
    tcpdump.wait()
    return Path('capture').read_bytes()


def served_certificate(host):
    output = shell(f'openssl s_client -connect {host.ip}:{PORT} -cert {host.name}/tls.crt '
                   f'-key {host.name}/tls.key -CAfile ca.crt -verify_return_error </dev/null')
    return re.search(r'subject=CN ?= ?(\S+)', output)[1]


def tls(hosts):
    # Attack: eavesdropping. A capture shows addresses, sizes and times, but no name, tag or
    # certificate.
    *members, outsider = hosts
    secrets = [b'host-', b'database', b'confidential']
    cleartext = capture(members, lambda _: [])
    assert all(secret in cleartext for secret in secrets)
    for host in members:
        host.kill()
    encrypted = capture(members, lambda host: issue(host.name, 'ca'))
    print(f'         {len(cleartext)} bytes in cleartext have names and tags')
    assert len(encrypted) > len(cleartext) / 2
    assert not any(secret in encrypted for secret in [*secrets, b'swim.internal'])
    print(f'         {len(encrypted)} captured bytes have no name or tag')

    for options, cause in (issue(outsider.name, 'other'), 'unknown CA'), ([], 'use TLS on all'):
        outsider.start('--transport=tcp', *options)
        expect(f'both sides log "{cause}"', [outsider, members[0]],
               lambda it, cause=cause: cause in it.log.read_text())
        assert len(outsider.alive()) == 1 and not members[0].events('member_joined', outsider.name)
        outsider.kill()

    Path(f'{members[1].name}/tls.crt').write_text('-----BEGIN CERTIFICATE-----\nMIIB')
    expect('a half-written file is reported', members[1:2],
           lambda it: 'tls.crt is incomplete' in it.log.read_text())
    for host in members:
        issue('renewed', 'ca', directory=host.name)
    expect('all serve renewed certificates', members,
           lambda it: served_certificate(it) == 'renewed')
    time.sleep(10)
    expect_tag_and_broadcast(members, members[2], 'after-the-renewal')
    expect_no('member_suspected', members)

    for host in members:
        issue('moved', 'new-ca', directory=host.name)
        time.sleep(4)
    expect_tag_and_broadcast(members, members[2], 'with-a-new-ca')
    expect_no('member_suspected', members)


def mesh(hosts):
    hosts = hosts[:3]
    for host in hosts:
        host.firewall(REDIRECT + DROP_INBOUND)
    # The sources of Istio, of a proxy that binds no address, and of Istio with IPv6.
    for source, seed, options in [
        ('127.0.0.6', '10.0.0.1', ['--allow=10.0.0.0/24']),
        ('0.0.0.0', '10.0.0.1', issue('shared', 'ca')),
        ('::6', '[fd00::1]', ['--bind=[::]']),
    ]:
        print(f'         from {source}')
        proxies = []
        for host in hosts:
            command = [sys.executable, SIDECAR, host.ipv6 if ':' in source else host.ip, source]
            proxies.append(subprocess.Popen([*host.enter, *command], stdout=subprocess.PIPE))
            assert proxies[-1].stdout.readline()
        start_all(hosts, *options, seed=seed, SWIM_TRANSPORT='tcp')
        expect_tag_and_broadcast(hosts, hosts[1], 'through-the-mesh')
        hosts[2].kill()
        expect('a killed agent is dead', hosts[:2], lambda it: it.events('member_dead', 'host-3'))
        hosts[2].start(*options, seed=seed, SWIM_TRANSPORT='tcp')
        expect_complete_lists(hosts)
        for process in *hosts, *proxies:
            process.kill()
        for proxy in proxies:
            proxy.wait()


def on_each_transport(hosts, last, chains, *options):
    """Starts `last` with these options among the other hosts. A fallback gets no UDP."""
    for transport in 'udp', 'fallback', 'tcp':
        print(f'         on {transport}')
        last.firewall(chains + ('' if transport == 'udp' else DROP_INBOUND + DROP_OUTBOUND))
        start_all(hosts, f'--transport={transport}')
        last.start(f'--transport={transport}', *options)
        everyone = [*hosts, last]
        expect('the last agent is ready', [last], lambda it: it.events('ready'))
        expect_complete_lists(everyone)
        expect_tag_and_broadcast(everyone, last, 'from-the-last')
        expect_tag_and_broadcast(everyone, hosts[0], 'to-the-last')
        time.sleep(8)
        expect_no('member_suspected', everyone)
        for host in everyone:
            host.kill()


def translate(hook, rule):
    priority = -100 if hook == 'prerouting' else 100
    return (f'chain {hook} {{ type nat hook {hook} priority {priority}; '
            f'meta l4proto {{ tcp, udp }} {rule}; }};')


def port_mapping(hosts):
    closed = (f'chain c {{ type filter hook prerouting priority -150; '
              f'th dport {PORT} ct direction original drop; }};')
    mapping = translate('prerouting', f'th dport 17946 redirect to {PORT}')
    on_each_transport(hosts[:2], hosts[2], mapping + closed, f'--advertise={hosts[2].ip}:17946')


def source_nat(hosts):
    """The last agent is reached at its own address, but its packets come from another one."""
    last, router = hosts[2], '10.0.0.103'
    shell(f'ip -n {last.name} address add {router}/24 dev eth0')
    rule = translate('postrouting', f'oif eth0 snat ip to {router}:40000-50000')
    on_each_transport(hosts[:2], last, rule, f'--bind={last.ip}')


def one_to_one_nat(hosts):
    """The peers cannot reach the address that the last agent binds."""
    last, private, public = hosts[3], '10.9.0.4', '10.0.0.104'
    for address in private, public:
        shell(f'ip -n {last.name} address add {address}/32 dev eth0')
    rules = (translate('postrouting', f'ip saddr {private} snat ip to {public}')
             + translate('prerouting', f'ip daddr {public} dnat ip to {private}'))
    on_each_transport(hosts[:2], last, rules, f'--bind={private}', f'--advertise={public}')


def tunnel(hosts):
    hosts, options = hosts[:3], issue('rsa', 'rsa-ca', kind='rsa:2048')
    for host in hosts:
        # Otherwise the rule would see several segments as one packet.
        shell(f'ip -n {host.name} link set eth0 gso_max_segs 1')
    hosts[2].firewall('chain i { type filter hook input priority 0; meta length > 1280 drop; };')
    start_all(hosts, '--transport=tcp', *options)
    expect_tag_and_broadcast(hosts, hosts[0], 'through-the-tunnel')
    expect_no('member_suspected', hosts)


def upgrade(hosts):
    """Upgrades one agent at a time without any UDP, and rolls them back."""
    hosts, released = hosts[:4], os.environ['RELEASED']
    for tls_options in [], issue('shared', 'ca'):
        options = ['--transport=fallback', '--join=10.0.0.2', *tls_options]
        for host in hosts:
            host.firewall(DROP_INBOUND + DROP_OUTBOUND)
            host.program = released
        start_all(hosts, *options)
        for program in SWIM, released:
            for host in hosts:
                time.sleep(4)
                expect_no('member_suspected', hosts)
                host.process.terminate()
                host.process.wait()
                host.program = program
                host.start(*options)
                expect(f'{host.name} is ready', [host], lambda it: it.events('ready'))
                expect_complete_lists(hosts)
                expect_tag_and_broadcast(hosts, host, f'from-{host.process.pid}')
        for host in hosts:
            assert host.counter('tcp_protocol_errors') == host.counter('tls_errors') == 0
            host.kill()
            host.program = SWIM


def migration(hosts):
    """Moves a cluster from UDP to TLS, in the two rolling restarts of docs/transports.md."""
    hosts, options = hosts[:4], issue('shared', 'ca')
    start_all(hosts)
    for transport in 'fallback', 'tcp':
        for host in hosts:
            expect_no('member_dead', hosts)
            host.process.terminate()
            host.process.wait()
            host.start(f'--transport={transport}', '--join=10.0.0.2', *options)
            expect(f'{host.name} is ready with {transport}', [host], lambda it: it.events('ready'))
            expect_complete_lists(hosts)
    time.sleep(8)
    expect_no('member_dead', hosts)


def main():
    if os.getpid() != 1:
        namespaces = ['--net', '--mount-proc', '--pid', '--kill-child']
        os.execvp('unshare', ['unshare', *namespaces, sys.executable, *sys.argv])
    functions = (inbound, outbound, rejected, both, everywhere, detection, tls, mesh, port_mapping,
                 source_nat, one_to_one_nat, tunnel, migration)
    scenarios = {function.__name__: function for function in functions}
    shell("""
        mount -t tmpfs tmpfs /run
        ip link add switch type bridge
        ip address add 10.0.0.254/24 dev switch
        ip link set switch up
    """)
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        os.environ.update(XDG_RUNTIME_DIR=directory, SWIM_NO_DATA_DIR='true',
                          SWIM_NO_ENCRYPTION='true')
        hosts = [Host(number) for number in range(1, SIZE + 1)]
        for name in sys.argv[2:] or scenarios:
            print(name, flush=True)
            (scenarios | {'upgrade': upgrade})[name](hosts)
            for host in hosts:
                host.kill()
                host.firewall()


main()
