#!/usr/bin/env python3
"""Checks that the README's event loop does not block when its send buffer is full.

Packets for hosts that do not answer ARP stay in that buffer. Requires Linux, `ip` and `unshare`.
"""
import ctypes
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / "target/readme"
MANIFEST = f"""[package]
name = "readme-loop"
edition = "2024"
[dependencies]
swim-protocol = {{ path = "{ROOT}/swim-core", features = ["std"] }}
"""
SEEDS = [f"10.0.0.{host}:7946" for host in range(2, 10)]
# The long ARP timeout keeps the packets queued until the test ends.
HOST = """ip link add near type veth peer name far
ip link set near up; ip link set far up; ip address add 10.0.0.1/24 dev near
ip ntable change name arp_cache dev near retrans 600000
exec "$@"
"""
TIMEOUT = 30
SYS_PIDFD_GETFD = 438


def main():
    command = [build(), "a", "10.0.0.1:7946", *SEEDS]
    namespace = ["unshare", "--map-root-user", "--net", "sh", "-ec", HOST, "sh"]
    member = subprocess.Popen([*namespace, *command], stdout=subprocess.PIPE)
    try:
        # The first line reports a silent seed, so the socket exists.
        member.stdout.readline()
        shrink_send_buffer(member.pid)
        deadline = time.monotonic() + TIMEOUT
        while count_failed_sends(member.pid) < len(SEEDS):
            if time.monotonic() > deadline:
                sys.exit("too few sends failed: the loop blocks instead")
            time.sleep(0.1)
    finally:
        member.kill()


def build():
    blocks = re.findall(r"```rust.*?\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    [source] = [block for block in blocks if "UdpSocket::bind" in block]
    with tempfile.TemporaryDirectory() as directory:
        Path(directory, "src").mkdir()
        Path(directory, "src/main.rs").write_text(source)
        Path(directory, "Cargo.toml").write_text(MANIFEST)
        Path(directory, "Cargo.lock").write_bytes((ROOT / "Cargo.lock").read_bytes())
        subprocess.check_call(["cargo", "build", "--target-dir", TARGET], cwd=directory)
    return TARGET / "debug/readme-loop"


def shrink_send_buffer(pid):
    """Lets a few packets fill the buffer of the first file that the process has opened."""
    descriptor = ctypes.CDLL(None).syscall(SYS_PIDFD_GETFD, os.pidfd_open(pid), 3, 0)
    with socket.socket(fileno=descriptor) as shared:
        shared.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1)


def count_failed_sends(pid):
    lines = Path(f"/proc/{pid}/net/snmp").read_text().splitlines()
    names, values = (line.split() for line in lines if line.startswith("Udp:"))
    return int(values[names.index("SndbufErrors")])


if __name__ == "__main__":
    main()
