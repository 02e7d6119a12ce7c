#!/usr/bin/env -S python3 -B
"""Upgrades agents from the last release one at a time, and rolls them back.

extras/agent/tests/upgrade.py --released PATH --current PATH

Both paths are builds of `swim`; `extras/.ci/run long_upgrade` makes them. The test runs without a
key and then with one, and the agents keep their data directories. After each step, every agent
sends user events, queries, a large state entry and a change of a service, which must reach all
agents. A mixed cluster also removes dead members and rotates its key. No agent may drop a packet as
invalid or replayed, or report a death other than a kill. A metric, or a JSON field of a healthy
member, may disappear only if a changelog names it.

Requires Linux, for a loopback address other than 127.0.0.1.
"""

import base64
import http.client
import json
import os
import re
import socket
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

sys.path.append(str(Path(__file__).resolve().parents[3] / "swim-core/tests"))
from rollout import TIMEOUT_SECONDS, Failure, Version, free_address, main

AGENTS = 3
# No other test binds this address, so a port stays free while its agent restarts.
HOST = "127.0.79.49"
# Messages go out in bursts, and an entry takes over a hundred packets, because a fault in packet
# numbers shows only if one agent sends several packets within a second.
BURST = 10
ENTRY_BYTES = 200_000
# Retransmissions can hide dropped packets, but these counters do not. A restarted agent rightly
# rejects packets for its previous process, which `swim_rejected_receiver_total` counts.
DROP_COUNTERS = re.compile(r"swim_(rejected_(?!receiver)\w+|messages_(malformed|replayed))_total")
EXTRAS = Path(__file__).resolve().parents[2]
CHANGELOGS = [EXTRAS / "CHANGELOG.md", EXTRAS.parent / "CHANGELOG.md"]


class Agent:
    """One process. A restart makes a new `Agent` with the same address and directory."""

    def __init__(self, version: Version, directory: Path, address: str, options: list[str]) -> None:
        self.version = version
        self.name = directory.name
        self.directory = directory
        self.address = address
        self.control = directory / "control"
        command = [
            str(version.program),
            "agent",
            "--json",
            f"--name={self.name}",
            f"--bind={address}",
            f"--control={self.control}",
            f"--data-dir={directory / 'data'}",
            "--on=user=cat >> user-events",
            "--on=query:echo=cat",
            *options,
        ]
        (directory / "user-events").write_text("")
        with (directory / "log").open("w") as log, (directory / "errors").open("w") as errors:
            self.process = subprocess.Popen(command, cwd=directory, stdout=log, stderr=errors)

    def __str__(self) -> str:
        return f"{self.name} ({self.version.name})"

    def run(self, *args: str) -> subprocess.CompletedProcess[str]:
        """Runs a command of the agent's own version."""
        command = [str(self.version.program), *args, f"--control={self.control}"]
        return subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)

    def output(self, *args: str) -> str:
        result = self.run(*args)
        if result.returncode != 0:
            raise Failure(f"{self}: `swim {' '.join(args)}` failed: {result.stderr.strip()}")
        return result.stdout

    def records(self, *args: str) -> list[Any]:
        return [json.loads(line) for line in self.output(*args, "--json").splitlines()]

    def events(self) -> list[Any]:
        # The last line is empty, or still being written.
        return [json.loads(line) for line in (self.directory / "log").read_text().split("\n")[:-1]]

    def last_output(self) -> str:
        log = (self.directory / "log").read_text().splitlines(keepends=True)
        return "".join(log[-10:]) + (self.directory / "errors").read_text()

    def names_in(self, event: str) -> set[str]:
        return {it["name"] for it in self.events() if it["event"] == event}

    def is_ready(self) -> bool:
        return any(it["event"] == "ready" for it in self.events())

    def members(self, status: str) -> set[str]:
        return {it["name"] for it in self.records("members") if it["status"] == status}

    def user_events(self) -> list[str]:
        return (self.directory / "user-events").read_text().split()

    def metrics(self) -> str:
        connection = http.client.HTTPConnection("swim")
        with socket.socket(socket.AF_UNIX) as connection.sock:
            connection.sock.settimeout(TIMEOUT_SECONDS)
            connection.sock.connect(str(self.control))
            connection.request("GET", "/metrics")
            return connection.getresponse().read().decode()

    def drops(self) -> dict[str, int]:
        """Returns those of DROP_COUNTERS that are not zero."""
        samples = dict(re.findall(r"(?m)^(\w+) (\d+)$", self.metrics()))
        if "swim_messages_replayed_total" not in samples:
            raise Failure(f"{self} has no counter of replays: update DROP_COUNTERS")
        counters = {name: int(samples[name]) for name in filter(DROP_COUNTERS.fullmatch, samples)}
        return {name: count for name, count in counters.items() if count}

    def published_names(self) -> set[str]:
        """Returns the names that dashboards and scripts depend on."""
        metrics = re.findall(r"(?m)^# TYPE (\S+)", self.metrics())
        return {*metrics, *(field for member in self.records("members") for field in member)}


class Cluster:
    def __init__(self, directory: Path, has_key: bool) -> None:
        self.directory = directory
        self.key = base64.b64encode(os.urandom(32)) + b"\n" if has_key else None
        self.started: list[Agent] = []
        self.running: list[Agent] = []
        self.killed: set[str] = set()

    def start(self, name: str, version: Version, address: str | None = None) -> Agent:
        """Starts an agent, and waits until it is ready and all agents list each other."""
        directory = self.directory / name
        directory.mkdir(mode=0o700, exist_ok=True)
        # The oldest process has the other version for most of a rollout.
        options = [f"--join={seed.address}" for seed in self.running[:1]]
        if self.key:
            # Each agent has its own file, which it rewrites in a key rotation.
            key_file = directory / "keys"
            if not key_file.exists():
                key_file.touch(mode=0o600)
                key_file.write_bytes(self.key)
            options.append(f"--key-file={key_file}")
        else:
            options.append("--handlers-without-key")
        agent = Agent(version, directory, address or free_address(HOST), options)
        self.started.append(agent)
        self.running.append(agent)
        self.wait_for_all("become ready", Agent.is_ready)
        self.wait_for_full_lists()
        return agent

    def leave(self, agent: Agent) -> None:
        self.check_invariants()
        self.running.remove(agent)
        agent.process.terminate()
        if agent.process.wait(TIMEOUT_SECONDS) != 0:
            raise Failure(f"{agent} exited with status {agent.process.returncode}")
        # The other version reads these fields at the next start, and would miss them in silence.
        [state] = [json.loads(it.read_text()) for it in agent.directory.glob("data/*.state")]
        if agent.user_events() and not state["lamport_clock"]:
            raise Failure(f"{agent} has not saved its Lamport clock: {state}")
        if not state["local"]["was_synchronized"]:
            raise Failure(f"{agent} has not saved that it was synchronized: {state}")
        self.wait_for_all(f"see {agent} leave", lambda it: agent.name in it.members("left"))

    def kill(self, agent: Agent) -> None:
        self.running.remove(agent)
        self.killed.add(agent.name)
        agent.process.kill()
        self.wait_for_all(f"see {agent} die", lambda it: agent.name in it.members("dead"))

    def wait_for_full_lists(self) -> None:
        names = {agent.name for agent in self.running}
        self.wait_for_all(f"list {sorted(names)}", lambda it: it.members("alive") == names)

    def wait_for_all(self, action: str, is_done: Callable[[Agent], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        for agent in self.running:
            while not is_done(agent):
                if agent.process.poll() is not None:
                    raise Failure(f"{agent} exited with status {agent.process.returncode}")
                if time.monotonic() > deadline:
                    drops = {str(it): it.drops() for it in self.running}
                    raise Failure(f"{agent} did not {action}; dropped packets: {drops}")
                time.sleep(0.1)

    def check_invariants(self) -> None:
        for agent in self.running:
            if dead := agent.names_in("member_dead") - self.killed:
                raise Failure(f"{agent} reported {sorted(dead)} dead, which were not killed")
            if drops := agent.drops():
                raise Failure(f"{agent} dropped packets: {drops}")

    def processes(self) -> list[subprocess.Popen[bytes]]:
        return [agent.process for agent in self.started]

    def logs(self) -> str:
        return "".join(f"--- {agent}\n{agent.last_output()}" for agent in self.running)


def upgrade(cluster: Cluster, released: Version, current: Version) -> None:
    for number in range(AGENTS):
        agent = cluster.start(f"m{number}", released)
        agent.output("state", "set", f"saved={agent.name}")
        agent.output("service", "add", f"web:{8000 + number} no-check")
    released_names = cluster.running[0].published_names()
    for version in current, released:
        for count, agent in enumerate(list(cluster.running), 1):
            cluster.leave(agent)
            cluster.start(agent.name, version, agent.address)
            check_step(cluster, f"{version.name}-{count}")
            if version == current and count == 1:
                check_administration(cluster)
        check_names(released_names - cluster.running[0].published_names())
    cluster.check_invariants()


def check_step(cluster: Cluster, step: str) -> None:
    for sender in cluster.running:
        # The entry and the service are only in the data directory after a restart.
        wait_for_entry(cluster, sender, "saved", sender.name)
        wait_for_service(cluster, sender, is_healthy=True)
        for check in check_user_events, check_queries, check_large_entry:
            check(cluster, sender, f"{step}-{sender.name}")
            cluster.check_invariants()
        # A small change must not be stuck behind the large entry.
        sender.output("service", "maintenance", "web")
        wait_for_service(cluster, sender, is_healthy=False)
        sender.output("service", "resume", "web")
        wait_for_service(cluster, sender, is_healthy=True)
    cluster.wait_for_full_lists()


def check_user_events(cluster: Cluster, sender: Agent, label: str) -> None:
    payloads = [f"{label}-{number}" for number in range(BURST)]
    for payload in payloads:
        sender.output("event", "deploy", payload)
    cluster.wait_for_all(
        f"handle each event of {sender} once",
        lambda it: all(it.user_events().count(payload) == 1 for payload in payloads),
    )


def check_queries(cluster: Cluster, sender: Agent, label: str) -> None:
    expected = {agent.name: label for agent in cluster.running}
    for _ in range(BURST):
        lines = sender.output("query", "echo", label).splitlines()
        responses = {name: payload for name, payload, *_ in map(str.split, lines)}
        if responses != expected:
            raise Failure(f"{sender} got the responses {responses}")
    # This query has a format of its own, and fails if an agent does not respond.
    sender.output("stats")


def check_large_entry(cluster: Cluster, sender: Agent, label: str) -> None:
    value = (label + os.urandom(ENTRY_BYTES // 2).hex())[:ENTRY_BYTES]
    file = cluster.directory / "value"
    file.write_text(value)
    sender.output("state", "set", "--file", str(file), "large")
    wait_for_entry(cluster, sender, "large", value)


def wait_for_entry(cluster: Cluster, owner: Agent, key: str, value: str) -> None:
    cluster.wait_for_all(
        f"receive the entry `{key}` of {owner}",
        lambda it: it.run("state", "get", key, "--member", owner.name).stdout == value,
    )


def wait_for_service(cluster: Cluster, owner: Agent, is_healthy: bool) -> None:
    def is_done(agent: Agent) -> bool:
        members = {it["member"] for it in agent.records("services") if not it["failing"]}
        return (owner.name in members) == is_healthy

    cluster.wait_for_all(f"see that the service of {owner} has {is_healthy=}", is_done)


def check_administration(cluster: Cluster) -> None:
    """Runs the commands that change the whole cluster, on one agent of each version."""
    # The rotation comes first, because an agent refuses it if a departed member may return.
    if cluster.key:
        check_key_rotation(cluster)
    for agent in {agent.version: agent for agent in cluster.running}.values():
        check_removal(cluster, agent)
    cluster.check_invariants()


def check_removal(cluster: Cluster, remover: Agent) -> None:
    victim = cluster.start(f"victim{len(cluster.killed)}", remover.version)
    cluster.kill(victim)
    remover.output("remove", victim.name)
    cluster.wait_for_all(
        f"see {remover} remove {victim}", lambda it: victim.name not in it.members("dead")
    )


def check_key_rotation(cluster: Cluster) -> None:
    """Gives the steps to agents of both versions: the oldest process and the newest."""
    oldest, newest = cluster.running[0], cluster.running[-1]
    [old_key] = key_ids(newest)
    newest.output("keys", "--install")
    [new_key] = set(key_ids(newest)) - {old_key}
    oldest.output("keys", "--use", new_key)
    newest.output("keys", "--remove", old_key)
    cluster.wait_for_all("have only the new key", lambda it: key_ids(it) == [new_key])
    cluster.key = (newest.directory / "keys").read_bytes()


def key_ids(agent: Agent) -> list[str]:
    return [it["ids"] for it in agent.events() if it["event"] == "keys"][-1]


def check_names(removed: set[str]) -> None:
    # An entry of an earlier release does not announce this one's change.
    unreleased = r"(?ms)^## Unreleased$.*?(?=^## |\Z)"
    notes = "".join("".join(re.findall(unreleased, path.read_text())) for path in CHANGELOGS)
    if unannounced := sorted(name for name in removed if f"`{name}`" not in notes):
        raise Failure(f"these names are gone, but no changelog says so: {unannounced}")


if __name__ == "__main__":
    main(__doc__, Cluster, upgrade, clusters_at_once=1)
