#!/usr/bin/env python3
"""Compares the public API of each library with its listing in docs/api.

`--write` updates the listings: commit them with the change, so that a review sees it.
It reads what `cargo doc --workspace --all-features --no-deps` has written, because stable Rust has
no other description of an API.
"""
import difflib
import html
import json
import re
import subprocess
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LIBRARIES = ["swim_protocol", "swim_messages", "swim_state", "swim_trace", "swim_tokio", "swim_embassy",
             "swim_services", "swim_views"]
# The crates whose types may be in signatures of `swim-tokio`. A new version of any other one would
# be a break of `swim-tokio`. `swim_state` has the error of entries, `swim_trace` is for replays.
ALLOWED = {"alloc", "core", "std", "tokio", "swim_tokio", "swim_protocol", "swim_state", "swim_trace",
           "swim_views"}
# Listed last on a page, and the same for all types.
BLANKET = '<h2 id="blanket-implementations"'
SIGNATURE = r'<pre class="rust item-decl">(.*?)</pre>|<h([34]) class="code-header">(.*?)</h\2>'
# Programs rely on these. Other automatic traits change with private fields and do not matter.
AUTOMATIC = r"impl(<.*>)? !?(Freeze|RefUnwindSafe|Unpin|UnsafeUnpin|UnwindSafe|Structural\w+) for "
# Methods that a trait of the standard library provides, such as the 75 of `Iterator`.
PROVIDED = r'<section id="method\.[^"]*" class="method trait-impl">.*?</section>'


def main():
    command = ["cargo", "metadata", "--no-deps", "--format-version", "1"]
    metadata = json.loads(subprocess.check_output(command, cwd=ROOT))
    pages = Path(metadata["target_directory"]) / "doc"
    problems = []
    for library in LIBRARIES:
        signatures = read_signatures(pages / library)
        if library == "swim_tokio":
            problems += foreign_types(signatures, pages)
        lines = [f"{item}: {plain(signature)}\n" for item, signature in signatures]
        listing = ROOT / "docs/api" / f"{library.replace('_', '-')}.txt"
        if "--write" in sys.argv:
            listing.parent.mkdir(exist_ok=True)
            listing.write_text("".join(lines))
        listed = listing.read_text().splitlines(keepends=True)
        problems += difflib.unified_diff(listed, lines, listing.name, "the code", n=0)
    if problems:
        sys.exit("".join(problems) + "The API has changed. If that is intended, add --write.")


def read_signatures(folder):
    """The items of a library, each with its declaration, methods and traits, in HTML."""
    signatures = []
    for link, item in read_items(folder):
        page = re.sub(PROVIDED, "", (folder / link).read_text().split(BLANKET)[0], flags=re.S)
        # The methods of the type that this one dereferences to.
        page = re.sub(r'<h2 id="deref-methods.*?(?=<h2 id="trait-impl)', "", page, flags=re.S)
        found = {declaration or header for declaration, _, header in re.findall(SIGNATURE, page, re.S)}
        found = [it for it in found if not re.match(AUTOMATIC, plain(it))]
        signatures += [(item, it) for it in sorted(found, key=plain)]
    return signatures


def read_items(folder):
    """The page and the name of each item."""
    return re.findall(r'<li><a href="([^"#]+)">([^<]+)</a></li>', (folder / "all.html").read_text())


def plain(signature):
    signature = re.sub(r"<summary.*?</summary>|<a [^>]*tooltip.*?</a>", "", signature, flags=re.S)
    signature = signature.replace('<div class="where">', " ").replace("</div>", " ")
    return " ".join(html.unescape(re.sub(r"<[^>]*>", "", signature)).split())


def foreign_types(signatures, pages):
    # Whether these are links depends on the order in which the crates were documented.
    own_types = {"Self"}
    for crate in ALLOWED & set(LIBRARIES):
        own_types |= {item.split("::")[-1] for _, item in read_items(pages / crate)}
    problems = []
    for item, signature in signatures:
        crates = set(re.findall(r'title="\w+ (\w+)::', signature))
        # Ids and settings of the protocol can be serialized.
        if plain(signature).startswith("impl"):
            crates -= {"serde", "serde_core"}
        # Types of a crate whose documentation has no known address are no links.
        if re.search(r"pub (async |const )?fn |pub struct ", plain(signature)):
            rest = plain(re.sub(r"<a [^>]*>.*?</a>", "", signature))
            crates |= set(re.findall(r"\b[A-Z][a-z]\w+\b(?! =)", rest)) - own_types
        for name in sorted(crates - ALLOWED):
            problems.append(f"{item} has the foreign {name}: {plain(signature)}\n")
    return problems


main()
