#!/usr/bin/env python3
"""Finds broken links and file paths in the repository's Markdown files and Rust comments.

A relative link must lead to a tracked file or directory, and its fragment to a heading. A path in
a code span, such as `node/mod.rs`, must be the path of a tracked file or directory, or the last
components of one. Web links are not fetched, so the result does not depend on the network.

The check also passes in a clone without `extras/`. For that, a file outside that directory must
name a path inside it in full, and such paths are not followed if the directory is absent.
"""

import functools
import os
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
LINK = re.compile(r'\]\(([^)\s]+)\)|^\[[^\]]+\]: (\S+)|\b(?:src|srcset)="([^"]+)"', re.MULTILINE)
CODE_BLOCK = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
CODE_SPAN = re.compile(r"`([^`]+)`")
COMMENT = re.compile(r"^\s*//.*", re.MULTILINE)
# A source file or a directory, relative to somewhere. Absolute paths are those of a user's machine.
PATH = re.compile(r"(?:\w[\w.-]*/)*\w[\w.-]*(?:\.(?:rs|md|py|sh|h|js|csv)|/)")
# Files that users create, that a build creates, or that belong to other projects.
EXTERNAL_PATHS = re.compile(r"target/.*")


def main():
    problems = []
    for file in tracked_files():
        if file.endswith(".md"):
            text = prose(file)
            problems += broken_links(file, text) + broken_paths(file, text)
        elif file.endswith(".rs"):
            problems += broken_paths(file, "\n".join(COMMENT.findall(read(file))))
    for problem in problems:
        print(problem)
    print(f"{len(problems)} broken links and paths")
    return 1 if problems else 0


def broken_links(file, text):
    problems = []
    for groups in LINK.findall(CODE_SPAN.sub("code", text)):
        link = "".join(groups)
        if re.match(r"\w+:", link):
            continue
        path, _, fragment = link.partition("#")
        target = os.path.normpath(os.path.join(os.path.dirname(file), path)) if path else file
        if is_in_absent_extras(target):
            continue
        if target not in tracked_paths():
            problems.append(f"{file}: the link {link} leads to no tracked file")
        elif fragment and target.endswith(".md") and fragment not in anchors(target):
            problems.append(f"{file}: the link {link} leads to no heading")
    return problems


def broken_paths(file, text):
    problems = []
    for span in CODE_SPAN.findall(text):
        # A span may continue with arguments, or with the name of a function after a colon.
        path = re.split(r"[\s:]", span)[0]
        if not PATH.fullmatch(path) or EXTERNAL_PATHS.fullmatch(path):
            continue
        path = path.rstrip("/")
        if is_in_absent_extras(path):
            continue
        if path not in path_suffixes(with_extras=is_in_extras(file) or is_in_extras(path)):
            problems.append(f"{file}: there is no {path}")
    return problems


def is_in_extras(path):
    return path.split("/")[0] == "extras"


def is_in_absent_extras(path):
    return is_in_extras(path) and "extras" not in tracked_paths()


@functools.cache
def anchors(file):
    """Returns the fragments that GitHub generates for the headings of a file."""
    found = set()
    for heading in re.findall(r"^#+ (.*)", prose(file), re.MULTILINE):
        title = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading)
        found.add(re.sub(r"[^\w\- ]", "", title.lower()).replace(" ", "-"))
    return found


@functools.cache
def path_suffixes(with_extras):
    suffixes = set()
    for path in tracked_paths():
        if is_in_extras(path) and not with_extras:
            continue
        parts = path.split("/")
        suffixes.update("/".join(parts[start:]) for start in range(len(parts)))
    return suffixes


@functools.cache
def tracked_paths():
    """Returns all tracked files and the directories that contain them."""
    files = tracked_files()
    return set(files) | {str(parent) for file in files for parent in Path(file).parents}


@functools.cache
def tracked_files():
    command = ["git", "ls-files", "--cached", "--others", "--exclude-standard"]
    files = subprocess.check_output(command, cwd=ROOT, text=True).splitlines()
    return [file for file in files if (ROOT / file).exists()]


def prose(file):
    return CODE_BLOCK.sub("", read(file))


def read(file):
    return (ROOT / file).read_text(encoding="utf-8")


if __name__ == "__main__":
    sys.exit(main())
