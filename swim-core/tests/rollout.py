"""What the rolling upgrades of the different programs have in common."""

import argparse
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol, TypeVar

TIMEOUT_SECONDS = 30


class Failure(Exception):
    pass


@dataclass(frozen=True)
class Version:
    name: str
    program: Path


class Cluster(Protocol):
    def processes(self) -> list[subprocess.Popen[bytes]]: ...

    def logs(self) -> str: ...


C = TypeVar("C", bound=Cluster)


def main(
    usage: str | None,
    new_cluster: Callable[[Path, bool], C],
    upgrade: Callable[[C, Version, Version], None],
    *,
    clusters_at_once: int,
    supports_keys: bool = True,
) -> None:
    """Upgrades a cluster without a key and, if it can, one with a key. Exits with the result."""
    parser = argparse.ArgumentParser(usage=usage)
    parser.add_argument("--released", required=True, type=Path)
    parser.add_argument("--current", required=True, type=Path)
    arguments = parser.parse_args()
    released = Version("released", arguments.released.resolve())
    current = Version("current", arguments.current.resolve())

    def passes(has_key: bool) -> bool:
        mode = "with a key" if has_key else "without a key"
        with tempfile.TemporaryDirectory() as directory:
            cluster = new_cluster(Path(directory), has_key)
            try:
                upgrade(cluster, released, current)
            except (Failure, subprocess.TimeoutExpired) as failure:
                print(f"{cluster.logs()}FAILED {mode}: {failure}", flush=True)
                return False
            finally:
                for process in cluster.processes():
                    process.kill()
                    process.wait()
        print(f"upgraded and rolled back {mode}", flush=True)
        return True

    with ThreadPoolExecutor(clusters_at_once) as pool:
        results = list(pool.map(passes, (False, True) if supports_keys else (False,)))
    sys.exit(0 if all(results) else 1)


def free_address(host: str) -> str:
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.bind((host, 0))
        return f"{host}:{probe.getsockname()[1]}"
