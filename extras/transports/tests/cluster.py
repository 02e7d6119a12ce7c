#!/usr/bin/env python3
"""Runs six members over QUIC on loopback: pauses, a kill, restarts and a leave. Requires openssl.

    extras/transports/tests/cluster.py target/debug/examples/swim-quic
"""

import os
import signal
import subprocess
import sys
import tempfile
import time

FIRST_PORT = 7000
SEED = f'127.0.0.1:{FIRST_PORT}'
CREATE_CERTIFICATE = """
    openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem \
        -subj /CN=test -addext subjectAltName=DNS:localhost \
        -addext basicConstraints=critical,CA:FALSE -outform der -out cert.der &&
    openssl pkcs8 -topk8 -nocrypt -in key.pem -outform der -out key.der
"""


class Cluster:
    def __init__(self, program):
        self.program = program
        self.members = {}

    def start(self, number, *seeds):
        command = [self.program, f'member-{number}', f'127.0.0.1:{FIRST_PORT + number}', *seeds]
        with open(f'{number}.log', 'w') as log:
            self.members[number] = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=log)

    def kill(self, number):
        process = self.members.pop(number)
        process.kill()
        process.wait()

    def lines(self, number):
        with open(f'{number}.log') as log:
            return log.read().splitlines()

    def count(self, text):
        return sum(text in line for number in self.members for line in self.lines(number))

    def expect_live(self, count, what):
        """Waits until the latest line of each member starts with this number of live members."""
        start = time.monotonic()
        while any((self.lines(it) or ['0'])[-1].split()[0] != str(count) for it in self.members):
            logs = {number: self.lines(number)[-3:] for number in self.members}
            assert time.monotonic() - start < 20, f'not within 20 s: {what}\n{logs}'
            time.sleep(0.02)
        print(f'{time.monotonic() - start:5.2f} s  {what}', flush=True)


def run(cluster):
    for number in range(6):
        cluster.start(number, SEED)
    cluster.expect_live(6, 'six members have joined')
    # Members save their member list every 5 s.
    time.sleep(7)

    for _ in range(5):
        cluster.members[2].send_signal(signal.SIGSTOP)
        time.sleep(2)
        cluster.members[2].send_signal(signal.SIGCONT)
        time.sleep(2)
    assert cluster.count('is dead') == 0, 'a pause of 2 s has caused a death'
    print('         five pauses of 2 s cause no death')

    cluster.kill(5)
    cluster.expect_live(5, 'a killed member is dead')
    assert cluster.count('is dead') == 5
    cluster.start(5)
    cluster.expect_live(6, 'it is back without a seed')
    time.sleep(3)

    cluster.kill(4)
    cluster.start(4, SEED)
    deaths = cluster.count('is dead')
    cluster.expect_live(6, 'a member that restarts immediately finds all others')
    time.sleep(10)
    assert cluster.count('is dead') == deaths, 'the restarted member was declared dead'

    leaving = cluster.members.pop(3)
    deaths = cluster.count('is dead')
    leaving.communicate(b'leave\n', timeout=20)
    cluster.expect_live(5, 'a member has left')
    assert cluster.count(' left') == 5 and cluster.count('is dead') == deaths


def main():
    cluster = Cluster(os.path.abspath(sys.argv[1]))
    with tempfile.TemporaryDirectory() as directory:
        os.chdir(directory)
        subprocess.run(CREATE_CERTIFICATE, shell=True, check=True, stderr=subprocess.DEVNULL)
        try:
            run(cluster)
        finally:
            for number in list(cluster.members):
                cluster.kill(number)


main()
