#!/usr/bin/env python3
"""Measures the small programs that `peers.py` runs: `footprint.py [PROGRAM...]`.

Builds each from nothing, with Cargo's default release profile, and prints a table for
docs/performance.md. Takes about five CPU minutes, and requires `strip`.
"""

import argparse
import resource
import shutil
import subprocess
import tempfile
from pathlib import Path

import programs


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("names", nargs="*", metavar="PROGRAM", help=", ".join(programs.NAMES))
    names = parser.parse_args().names or programs.NAMES
    if unknown := set(names) - set(programs.NAMES):
        parser.error(f"unknown programs: {', '.join(sorted(unknown))}")
    seconds = [clean_build_seconds(name) for name in names]
    rows = {
        "a small program": names,
        "---": ["---"] * len(names),
        "stripped binary, KiB": [f"{stripped_bytes(name) / 1024:,.0f}" for name in names],
        "dependencies": [str(count_dependencies(name)) for name in names],
        "clean build, CPU seconds": [f"{value:.0f}" for value in seconds],
    }
    for title, cells in rows.items():
        print(f"| {' | '.join([title, *cells])} |")


def clean_build_seconds(name: str) -> float:
    shutil.rmtree(programs.directory(name), ignore_errors=True)
    programs.cargo(name, "fetch")
    before = children_cpu_seconds()
    # Parallel jobs that share a core would each count its time.
    programs.build(name, "--jobs=1")
    return children_cpu_seconds() - before


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def stripped_bytes(name: str) -> int:
    with tempfile.TemporaryDirectory() as scratch:
        stripped = Path(scratch, name)
        subprocess.run(["strip", "-o", stripped, programs.binary(name)], check=True)
        return stripped.stat().st_size


def count_dependencies(name: str) -> int:
    """Counts the crates that the build compiles, apart from the program itself."""
    tree = programs.cargo(name, "tree", "--edges=normal,build", "--prefix=none")
    crates = {tuple(line.split()[:2]) for line in tree.splitlines()}
    return len(crates) - 1


if __name__ == "__main__":
    main()
