#!/usr/bin/env -S python3 -B
"""Upgrades the example `store` from the last release one member at a time, and rolls it back.

swim-tokio/tests/upgrade_store.py --released PATH --current PATH

Both paths are builds of `examples/store`; `.ci/run upgrade` makes them. Each member is stopped with
SIGTERM, and restarts from its directory without a seed. No member may copy a value, and every
running one must find all keys throughout.

Requires Linux, for a loopback address other than 127.0.0.1.
"""

import socket
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[2] / "swim-core/tests"))
from rollout import TIMEOUT_SECONDS, Failure, Version, free_address, main

# One more than a key has replicas, so that the values of a missing member have a place to go.
MEMBERS = 4
KEYS = [f"user/{number}" for number in range(40)]
# No other test binds this address, so a port stays free while its member restarts.
HOST = "127.0.79.50"
# Longer than the others take to find a closed port, and to copy the values after that.
DOWNTIME_SECONDS = 5


@dataclass
class Member:
    """One process. A restart makes a new `Member` with the same name, address and directory."""

    name: str
    address: str
    version: Version
    process: subprocess.Popen[bytes]
    log: Path

    def __str__(self) -> str:
        return f"{self.name} ({self.version.name})"

    def ask(self, line: str) -> str:
        host, port = self.address.split(":")
        try:
            with socket.create_connection((host, int(port)), TIMEOUT_SECONDS) as connection:
                connection.sendall(f"{line}\n".encode())
                return connection.makefile().read().strip()
        except OSError as error:
            return f"error: {error}"

    def lists_all(self) -> bool:
        gauges = {"swim_synchronized 1", f"swim_live_members {MEMBERS}"}
        return gauges <= set(self.ask("metrics").splitlines())


class Cluster:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.started: list[Member] = []
        self.running: list[Member] = []

    def start(self, name: str, version: Version, address: str, seeds: list[str]) -> None:
        log = self.directory / f"{len(self.started)}.log"
        arguments = [name, address, f"zone-{name}", "1", str(self.directory / name), *seeds]
        with log.open("w") as output:
            process = subprocess.Popen([version.program, *arguments], stdout=output, stderr=output)
        member = Member(name, address, version, process, log)
        self.started.append(member)
        self.running.append(member)

    def stop(self, member: Member) -> None:
        self.running.remove(member)
        member.process.terminate()
        if member.process.wait(TIMEOUT_SECONDS) != 0:
            raise Failure(f"{member} exited with status {member.process.returncode}")

    def wait_for_all(self, action: str, is_done: Callable[[Member], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while late := [str(member) for member in self.running if not is_done(member)]:
            if time.monotonic() > deadline:
                raise Failure(f"{', '.join(late)} did not {action}")
            time.sleep(0.1)

    def check_reads(self) -> None:
        for member in self.running:
            for key in KEYS:
                if (response := member.ask(f"get {key}")) != key:
                    raise Failure(f"{member} responds to `get {key}` with `{response}`")

    def replica_count(self) -> int:
        """Counts the values on all disks. Each takes one line, and none is ever deleted."""
        return sum(log.read_text().count("\n") for log in self.directory.glob("*/values.log"))

    def processes(self) -> list[subprocess.Popen[bytes]]:
        return [member.process for member in self.started]

    def logs(self) -> str:
        return "".join(f"--- {it}\n{it.log.read_text()}" for it in self.started)


def upgrade(cluster: Cluster, released: Version, current: Version) -> None:
    for number in range(MEMBERS):
        seeds = [member.address for member in cluster.running[:1]]
        cluster.start(f"m{number}", released, free_address(HOST), seeds)
    cluster.wait_for_all("list all members", Member.lists_all)
    for key in KEYS:
        if (response := cluster.running[0].ask(f"put {key} {key}")) != "ok":
            raise Failure(f"`put {key}` has failed with `{response}`")
    replicas = cluster.replica_count()

    for version in current, released:
        for member in list(cluster.running):
            cluster.stop(member)
            cluster.check_reads()
            time.sleep(DOWNTIME_SECONDS)
            cluster.start(member.name, version, member.address, [])
            cluster.wait_for_all("list all members", Member.lists_all)
            cluster.check_reads()
            if copied := cluster.replica_count() - replicas:
                raise Failure(f"{copied} values were copied while {member} restarted")

    # A new member gets its share, which shows that the count above would notice a copy.
    cluster.start("new", current, free_address(HOST), [cluster.running[0].address])
    cluster.wait_for_all("see a value move", lambda _: cluster.replica_count() > replicas)


if __name__ == "__main__":
    main(__doc__, lambda path, _: Cluster(path), upgrade, clusters_at_once=1, supports_keys=False)
