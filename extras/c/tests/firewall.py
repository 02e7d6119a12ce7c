#!/usr/bin/env python3
"""Runs examples/member.c behind a firewall that rejects its packets: firewall.py MEMBER

The firewall's ICMP errors say nothing about the other members, so the member must become isolated
instead of reporting their exits. Run this in a new network namespace.
"""
import subprocess
import sys
import threading

MEMBER = sys.argv[1]
SEED = "10.0.0.1:7001"
TIMEOUT = 120
# Reports that the namespace exists, and starts the member once its link does.
HOST = f"""echo; read line
ip link set lo up; ip address add 10.0.0.3/24 dev inner; ip link set inner up
exec {MEMBER} c 10.0.0.3:7003 {SEED}"""
REJECT = """add table ip firewall
add chain ip firewall output { type filter hook output priority 0; udp sport 7003 reject; }"""


def main():
    member = subprocess.Popen(["unshare", "--net", "sh", "-ec", HOST], text=True,
                              stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    processes = [member]
    watchdog = threading.Timer(TIMEOUT, member.kill)
    watchdog.start()
    try:
        member.stdout.readline()
        shell(f"ip link add outer up type veth peer name inner netns {member.pid}")
        shell("ip link set lo up; ip address add 10.0.0.1/24 dev outer")
        for arguments in (["a", SEED], ["b", "10.0.0.1:7002", SEED]):
            processes.append(subprocess.Popen([MEMBER, *arguments], stdout=subprocess.DEVNULL))
        print(file=member.stdin, flush=True)
        for _ in processes[1:]:
            next(line for line in member.stdout if "joined" in line)
        shell(f"nsenter --target {member.pid} --net nft '{REJECT}'")
        outcome = next(line for line in member.stdout if "isolated" in line or "is dead" in line)
        assert "isolated:" in outcome, outcome
        print(f"behind a rejecting firewall: {outcome}", end="")
    finally:
        watchdog.cancel()
        for process in processes:
            process.kill()


def shell(script):
    subprocess.run(["sh", "-ec", script], check=True)


main()
