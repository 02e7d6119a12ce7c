"""Runs Python members and Rust members together on loopback.

A Rust member is a process of `examples/event_loop.rs`, which prints its events. Tests wait for
conditions rather than for fixed times, so a loaded machine only makes them slower.
"""

import asyncio
import base64
import os
import socket
import tempfile
import time
import unittest
from pathlib import Path
from subprocess import DEVNULL, PIPE

import wire
from cipher import Cipher
from member import Member

TARGET = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).resolve().parents[3] / "target"))
PROGRAM = TARGET / "debug/examples/event_loop"
KEY = bytes(range(32))
# No other test binds this address, so a port stays free while its member restarts.
HOST = "127.0.79.46"
TIMEOUT_SECONDS = 30


class RustMember:
    def __init__(self, name, address):
        self.name = name
        self.id = wire.id_of(name)
        self.address = address
        self.events = []
        self.process = None
        self.reader = None

    async def start(self, seeds, environment):
        addresses = [f"{host}:{port}" for host, port in (self.address, *seeds)]
        self.process = await asyncio.create_subprocess_exec(
            PROGRAM, self.name, *addresses, env=environment, stdin=PIPE, stdout=PIPE, stderr=DEVNULL
        )
        self.reader = asyncio.create_task(self.read_events())

    async def read_events(self):
        async for line in self.process.stdout:
            self.events.append(line.decode().strip())

    def has_reported(self, member, event):
        host, port = member.address
        return f"{member.name} at {host}:{port} {event}" in self.events

    async def leave(self):
        self.process.stdin.write(b"leave\n")
        await asyncio.wait_for(self.process.wait(), TIMEOUT_SECONDS)

    async def stop(self):
        if self.process.returncode is None:
            self.process.kill()
        await self.process.wait()
        await self.reader


class ClusterTest(unittest.IsolatedAsyncioTestCase):
    key = None

    async def asyncSetUp(self):
        self.rust_members = []
        self.python_members = []
        self.errors = []
        loop = asyncio.get_running_loop()
        loop.set_debug(False)
        loop.set_exception_handler(lambda _, context: self.errors.append(context))
        self.environment = {}
        if self.key:
            key_file = tempfile.NamedTemporaryFile(buffering=0)
            self.addCleanup(key_file.close)
            key_file.write(b"# The primary key:\n\n" + base64.b64encode(self.key) + b"\n")
            self.environment["SWIM_KEY_FILE"] = key_file.name

    async def asyncTearDown(self):
        self.assertEqual(self.errors, [])

    async def rust(self, name, seed=None, address=None):
        """Starts a Rust member, and waits until it responds and has joined."""
        member = RustMember(name, address or free_address())
        await member.start([seed.address] if seed else [], self.environment)
        self.addAsyncCleanup(member.stop)
        self.rust_members.append(member)
        if seed:
            await self.until(lambda: member.has_reported(seed, "joined"))
        else:
            await self.until(lambda: is_listening(member.address))
        return member

    async def python(self, name, seed=None, address=None, release=Member, **options):
        """Starts a Python member, and waits until it has joined."""
        options.setdefault("cipher", self.key and Cipher(self.key, time.time()))
        member = release(name, address or free_address(), **options)
        await member.start()
        self.addAsyncCleanup(member.stop)
        self.python_members.append(member)
        if seed:
            self.assertEqual((await self.join(member, seed)).kind, "Welcome")
        return member

    async def join(self, member, seed):
        return await asyncio.wait_for(member.join(seed.address), TIMEOUT_SECONDS)

    async def until(self, condition):
        """Returns the first true result of `condition`, which may be asynchronous."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            result = condition()
            if asyncio.iscoroutine(result):
                result = await result
            if result:
                return result
            await asyncio.sleep(0.02)
        self.fail(f"timed out; events: {[(it.name, it.events) for it in self.rust_members]}")


def free_address():
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.bind((HOST, 0))
        return probe.getsockname()


def is_listening(address):
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.connect(address)
        probe.send(b"")
        # On loopback, "port unreachable" arrives at once.
        return probe.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) == 0


def received(member, sender, kind):
    """Returns the frames of one kind that a Python member has received from `sender`."""
    packets = (packet for packet in member.received if packet.header.sender == sender.id)
    return [frame for packet in packets for frame in packet.frames if frame.kind == kind]
