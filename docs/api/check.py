#!/usr/bin/env python3
"""Compares the public API of each library with its listing in docs/api.

`--write` updates the listings. Commit them with the change, so that reviewers see the API diff.
The script parses the output of `cargo doc --workspace --all-features --no-deps`, because stable
Rust offers no other description of an API.
"""
import difflib
import html
import json
import re
import subprocess
import sys
from pathlib import Path

DIRECTORY = Path(__file__).resolve().parent
LIBRARIES = ["swim_protocol", "swim_tokio", "swim_embassy"]
# The crates whose types may appear in the public API of `swim-tokio`. Exposing any other crate
# would make upgrading it a breaking change. `futures_core` has the `Stream` trait.
ALLOWED = {"alloc", "core", "std", "tokio", "swim_tokio", "swim_protocol", "futures_core", "ipnet"}
# Exposed on purpose, so that an allow list needs no parser of its own.
ALLOWED_TYPES = {"IpNet"}
# Blanket implementations come last on a page, and are the same for all types.
BLANKET = '<h2 id="blanket-implementations"'
SIGNATURE = r'<pre class="rust item-decl">(.*?)</pre>|<h([34]) class="code-header">(.*?)</h\2>'
# Auto traits to ignore, because they change with private fields and applications rarely need them.
AUTO_TRAIT = r"impl(<.*>)? !?(Freeze|RefUnwindSafe|Unpin|UnsafeUnpin|UnwindSafe|Structural\w+) for "
# Provided methods of standard library traits, such as the 75 of `Iterator`.
PROVIDED = r'<section id="method\.[^"]*" class="method trait-impl">.*?</section>'


def main():
    command = ["cargo", "metadata", "--no-deps", "--format-version", "1"]
    metadata = json.loads(subprocess.check_output(command, cwd=DIRECTORY))
    pages = Path(metadata["target_directory"]) / "doc"
    problems = []
    for library in LIBRARIES:
        signatures = read_signatures(pages / library)
        if library == "swim_tokio":
            problems += foreign_types(signatures)
        lines = [f"{item}: {plain(signature)}\n" for item, signature in signatures]
        listing = DIRECTORY / f"{library.replace('_', '-')}.txt"
        if "--write" in sys.argv:
            listing.write_text("".join(lines))
        listed = listing.read_text().splitlines(keepends=True)
        problems += difflib.unified_diff(listed, lines, listing.name, "the code", n=0)
    if problems:
        sys.exit("".join(problems) + "The API has changed. If that is intended, add --write.")


def read_signatures(directory):
    """Returns the declaration, methods and trait implementations of each item, as HTML."""
    signatures = []
    for link, item in read_items(directory):
        page = re.sub(PROVIDED, "", (directory / link).read_text().split(BLANKET)[0], flags=re.S)
        # Remove the methods that are inherited through `Deref`.
        page = re.sub(r'<h2 id="deref-methods.*?(?=<h2 id="trait-impl)', "", page, flags=re.S)
        matches = re.findall(SIGNATURE, page, re.S)
        found = {declaration or header for declaration, _, header in matches}
        found = [it for it in found if not re.match(AUTO_TRAIT, plain(it))]
        signatures += [(item, it) for it in sorted(found, key=plain)]
    return signatures


def read_items(directory):
    """Returns the page and the name of each item."""
    index = (directory / "all.html").read_text()
    return re.findall(r'<li><a href="([^"#]+)">([^<]+)</a></li>', index)


def plain(signature):
    signature = re.sub(r"<summary.*?</summary>|<a [^>]*tooltip.*?</a>", "", signature, flags=re.S)
    signature = signature.replace('<div class="where">', " ").replace("</div>", " ")
    return " ".join(html.unescape(re.sub(r"<[^>]*>", "", signature)).split())


def foreign_types(signatures):
    # Whether these are links depends on the order in which the crates were documented.
    items = {item for item, _ in signatures}
    for listing in DIRECTORY.glob("*.txt"):
        if listing.stem.replace("-", "_") in ALLOWED:
            items |= {line.split(": ")[0] for line in listing.read_text().splitlines()}
    local_types = {"Self"} | {item.split("::")[-1] for item in items}
    problems = []
    for item, signature in signatures:
        crates = set(re.findall(r'title="\w+ (\w+)::', signature))
        # IDs and protocol settings implement serde's traits.
        if plain(signature).startswith("impl"):
            crates -= {"serde", "serde_core"}
        # Types from a crate without a known documentation URL are not links.
        if re.search(r"pub (async |const )?fn |pub struct ", plain(signature)):
            rest = plain(re.sub(r"<a [^>]*>.*?</a>", "", signature))
            crates |= set(re.findall(r"\b[A-Z][a-z]\w+\b(?! =)", rest)) - local_types
        for name in sorted(crates - ALLOWED - ALLOWED_TYPES):
            problems.append(f"{item} exposes the foreign {name}: {plain(signature)}\n")
    return problems


if __name__ == "__main__":
    main()
