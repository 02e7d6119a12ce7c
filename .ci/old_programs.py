#!/usr/bin/env python3
"""Compiles the programs that the last release documents against the crates of the working tree.

    .ci/old_programs.py RELEASE WORKSPACE...

RELEASE is a directory with the release's files. The programs are the Rust code blocks of its
Markdown files and doc comments, and the examples that consist of one file.
"""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
PROJECT = ROOT / "target/old-programs"
# The features that a documented program may need. `internals` would hide a removed item.
FEATURES = {"alloc", "crypto", "proto-ipv6", "std", "testing", "tls", "unstable"}
# What the documents tell users to add, beyond the dependencies of the crates and their tests.
FURTHER_DEPENDENCIES = {"log": ("0.4", []), "tokio": ("1", ["full"]), "postcard": ("2", ["alloc"])}
COMPILED_BLOCKS = {"rust", "no_run", "should_panic", "test_harness"}

Package = dict[str, Any]


def main() -> None:
    release, workspaces = Path(sys.argv[1]).resolve(), sys.argv[2:]
    packages = [it for workspace in workspaces for it in published(release / workspace)]
    programs = dict(find_programs(release, packages))
    if not programs:
        sys.exit(f"{release} has no programs")
    write_project(programs, packages, workspaces)
    command = ["cargo", "check", "--tests", "--message-format=short"]
    result = subprocess.run(command, cwd=PROJECT, stderr=subprocess.PIPE, text=True, check=False)
    if result.returncode != 0:
        origins = list(programs)
        sys.exit(re.sub(r"src/p(\d+)\.rs", lambda it: f"{origins[int(it[1])]}", result.stderr))
    print(f"all {len(programs)} programs of the last release compile")


def published(workspace: Path) -> list[Package]:
    command = ["cargo", "metadata", "--no-deps", "--format-version=1"]
    packages = json.loads(subprocess.check_output(command, cwd=workspace))["packages"]
    return [package for package in packages if package["publish"] != []]


def find_programs(release: Path, packages: list[Package]) -> Iterator[tuple[str, str]]:
    """Yields the origin and the source of each program."""
    for path in sorted(release.rglob("*.md")):
        if "target" not in path.relative_to(release).parts:
            yield from code_blocks(str(path.relative_to(release)), path.read_text(), set())
    for package in packages:
        directory = Path(package["manifest_path"]).parent
        for path in sorted(directory.glob("src/**/*.rs")):
            comments = re.sub(r"(?m)^ *//[/!] ?(.*)|^.*", r"\1", path.read_text())
            yield from code_blocks(str(path.relative_to(release)), comments, {"rust"})
        # The examples of swim-embassy need modules and drivers of their own.
        if "embassy" not in package["name"]:
            for path in sorted(directory.glob("examples/*.rs")):
                yield str(path.relative_to(release)), path.read_text()


def code_blocks(origin: str, text: str, implied: set[str]) -> Iterator[tuple[str, str]]:
    for block in re.finditer(r"(?ms)^ *```([^\n]*)\n(.*?)^ *```", text):
        attributes = implied | set(block[1].split(",")) - {""}
        if "rust" in attributes and attributes <= COMPILED_BLOCKS:
            line = text.count("\n", 0, block.start()) + 1
            yield f"{origin}:{line}", as_module(block[2])


def as_module(block: str) -> str:
    """Completes a code block as rustdoc does."""
    source = re.sub(r"(?m)^ *#( |$)", "", block)
    if re.search(r"fn main\(|#\[(tokio::)?test", source):
        return source
    return f"fn main() {{ let _ = || {{\n{source}\n}}; }}"


def write_project(programs: dict[str, str], old: list[Package], workspaces: list[str]) -> None:
    (PROJECT / "src").mkdir(parents=True, exist_ok=True)
    for number, source in enumerate(programs.values()):
        (PROJECT / f"src/p{number}.rs").write_text(source)
    modules = "".join(f"mod p{number};\n" for number in range(len(programs)))
    (PROJECT / "src/lib.rs").write_text("#![allow(warnings)]\n" + modules)

    lines = ["[workspace]", "[package]", 'name = "old-programs"', 'edition = "2024"']
    lines += ["[profile.dev]", "debug = false", "[dependencies]"]
    for package in (it for workspace in workspaces for it in published(ROOT / workspace)):
        path = json.dumps(str(Path(package["manifest_path"]).parent))
        enabled = json.dumps(sorted(FEATURES & package["features"].keys()))
        lines.append(f"{package['name']} = {{ path = {path}, features = {enabled} }}")
    words = set(re.findall(r"(\w+)::", "".join(programs.values())))
    for name, (version, features) in sorted(other_dependencies(old).items()):
        if name.replace("-", "_") in words:
            options = f'version = "{version}", features = {json.dumps(sorted(features))}'
            lines.append(f"{name} = {{ {options} }}")
    (PROJECT / "Cargo.toml").write_text("\n".join(lines) + "\n")
    (PROJECT / "Cargo.lock").write_bytes((ROOT / workspaces[-1] / "Cargo.lock").read_bytes())


def other_dependencies(packages: list[Package]) -> dict[str, tuple[str, set[str]]]:
    """Returns the version and the features of each crate from a registry."""
    found = {name: (version, set(it)) for name, (version, it) in FURTHER_DEPENDENCIES.items()}
    for dependency in (it for package in packages for it in package["dependencies"]):
        if dependency["source"]:
            _, features = found.setdefault(dependency["name"], (dependency["req"], set()))
            features.update(dependency["features"])
    return found


if __name__ == "__main__":
    main()
