#!/usr/bin/env python3
"""Lints the repository's Python, shell and JavaScript files. `.ci/run scripts` installs the tools.

Usage: .ci/lint_scripts.py ESLINT_CONFIG

A script is a file that git does not ignore, and that has a known extension or interpreter. The
scripts that a workspace lists in its `.ci/exempt-scripts` are left out.
"""

import os
import re
import subprocess
import sys
from enum import Enum, auto
from pathlib import Path


class Language(Enum):
    PYTHON = auto()
    SHELL = auto()
    JAVASCRIPT = auto()


EXTENSIONS = {
    Language.PYTHON: (".py", ".pyi"),
    Language.SHELL: (".sh", ".bash"),
    Language.JAVASCRIPT: (".js", ".mjs", ".cjs"),
}
INTERPRETERS = {
    Language.PYTHON: rb"python[\d.]*",
    Language.SHELL: rb"(ba|da|k)?sh",
    Language.JAVASCRIPT: rb"node(js)?",
}
MAX_SHEBANG_BYTES = 256


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    eslint_config = Path(sys.argv[1]).resolve()
    os.chdir(Path(__file__).resolve().parent.parent)
    files = repository_files()
    languages = {path: language_of(path) for path in sorted(files - exempt_scripts(files))}

    def scripts(language: Language) -> list[Path]:
        return [path for path in languages if languages[path] == language]

    python = scripts(Language.PYTHON)
    # The scripts that a file imports or sources may be exempt, so their problems are not reported.
    mypy = ["mypy", "--strict", "--follow-imports=silent", "--cache-dir=target/mypy"]
    shellcheck = ["shellcheck", "--external-sources", "--source-path=SCRIPTDIR"]
    eslint = ["eslint", "--max-warnings=0", f"--config={eslint_config}"]
    results = [
        lint(["ruff", "check", "--no-cache", "--config=.ci/ruff.toml"], python),
        # One file at a time, because mypy rejects two modules with the same name.
        *(lint(mypy, [path]) for path in python if not is_test(path)),
        lint(shellcheck, scripts(Language.SHELL)),
        lint(eslint, scripts(Language.JAVASCRIPT)),
    ]
    sys.exit(0 if all(results) else 1)


def repository_files() -> set[Path]:
    command = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    paths = map(Path, os.fsdecode(subprocess.check_output(command)).split("\0"))
    # Git still lists a deleted file until the deletion is staged.
    return {path for path in paths if path.is_file() and not path.is_symlink()}


def exempt_scripts(files: set[Path]) -> set[Path]:
    """Fails if an entry names no file, because it would exempt a future script of that name."""
    exempt = set()
    for listing in (path for path in files if path.match(".ci/exempt-scripts")):
        for line in listing.read_text().splitlines():
            if not line or line.startswith("#"):
                continue
            path = listing.parent.parent / line
            if path not in files:
                sys.exit(f"{listing}: there is no {line}: remove the entry")
            exempt.add(path)
    return exempt


def language_of(path: Path) -> Language | None:
    for language, extensions in EXTENSIONS.items():
        if path.suffix in extensions:
            return language
    with path.open("rb") as file:
        first_line = file.readline(MAX_SHEBANG_BYTES)
    for language, interpreter in INTERPRETERS.items():
        if re.match(rb"#!\s*/(.*[/ ])?" + interpreter + rb"(\s|$)", first_line):
            return language
    return None


def is_test(path: Path) -> bool:
    return "tests" in path.parent.parts or path.name.startswith("test_")


def lint(command: list[str], paths: list[Path]) -> bool:
    """Returns whether the files pass. Without files, a linter would choose its own."""
    if not paths:
        return True
    print(f"{command[0]}:", *paths, flush=True)
    return subprocess.run([*command, "--", *paths], check=False).returncode == 0


if __name__ == "__main__":
    main()
