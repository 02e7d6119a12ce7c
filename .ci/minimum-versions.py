#!/usr/bin/env python3
"""Compiles the published libraries with exactly the minimum versions of their dependencies.

    .ci/minimum-versions.py WORKSPACE...

The libraries are added to a temporary project that has locked these versions, so neither our lock
files nor our dev-dependencies take part.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
MANIFEST_HEADER = """\
[package]
name = "outside"
edition = "2024"
[lib]
path = "lib.rs"
[workspace]
[dependencies]
"""


def main():
    libraries = [
        package
        for workspace in sys.argv[1:] or ["."]
        for package in metadata(ROOT / workspace, "--no-deps")["packages"]
        if package["publish"] != []
    ]
    minimums = stated_minimums(libraries)
    target = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
    with tempfile.TemporaryDirectory() as directory:
        project = Path(directory)
        create_project(project, minimums)
        add_libraries(project, libraries)
        check_resolution(project, libraries, minimums)
        cargo(project, "check", "--keep-going", "--target-dir", target / "minimum-versions")


def stated_minimums(libraries):
    """Returns the lowest allowed version of each third-party dependency, by name."""
    minimums = {}
    for library in libraries:
        for dependency in library["dependencies"]:
            if dependency["kind"] == "dev" or "path" in dependency:
                continue
            name = dependency["name"]
            numbers = re.search(r"[\d.]+", dependency["req"])[0].split(".")
            version = ".".join([*numbers, "0", "0"][:3])
            if minimums.setdefault(name, version) != version:
                sys.exit(f"{name} has two minimum versions: {minimums[name]} and {version}")
    return minimums


def create_project(project, minimums):
    pins = [
        f'{name} = {{ version = "={version}", default-features = false }}\n'
        for name, version in minimums.items()
    ]
    (project / "lib.rs").touch()
    (project / "Cargo.toml").write_text(MANIFEST_HEADER + "".join(pins))
    cargo(project, "generate-lockfile", "--quiet")


def add_libraries(project, libraries):
    with open(project / "Cargo.toml", "a") as manifest:
        for library in libraries:
            path = json.dumps(os.path.dirname(library["manifest_path"]), ensure_ascii=False)
            features = json.dumps(list(library["features"]))
            manifest.write(f"{library['name']} = {{ path = {path}, features = {features} }}\n")


def check_resolution(project, libraries, minimums):
    """A pin is not enough if a requirement spans incompatible versions, which can coexist."""
    graph = metadata(project)
    packages = {package["id"]: package for package in graph["packages"]}
    edges = {node["id"]: node["dependencies"] for node in graph["resolve"]["nodes"]}
    for library in libraries:
        for dependency in map(packages.get, edges[library["id"]]):
            name = dependency["name"]
            version = dependency["version"]
            if dependency["source"] and version != minimums[name]:
                sys.exit(f"{library['name']} uses {name} {version} instead of {minimums[name]}")


def metadata(directory, *options):
    return json.loads(cargo(directory, "metadata", "--format-version=1", *options))


def cargo(directory, *arguments):
    result = subprocess.run(["cargo", *arguments], cwd=directory, stdout=subprocess.PIPE)
    if result.returncode != 0:
        sys.exit(result.returncode)
    return result.stdout


if __name__ == "__main__":
    main()
