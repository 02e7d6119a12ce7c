#!/usr/bin/env python3
"""Compares the public API of each library of this workspace with its listing in this directory.

Run `cargo doc --all-features --no-deps` first. `--write` updates the listings.
"""
import runpy
from pathlib import Path

DIRECTORY = Path(__file__).resolve().parent
LIBRARIES = ["swim_messages", "swim_state", "swim_views", "swim_cluster", "swim_embassy_messages",
             "swim_services"]

main = runpy.run_path(DIRECTORY / "../../../docs/api/check.py")
# `swim_state` is here for its error type, and `Zeroizing` for the contents of key files.
allowed = main["ALLOWED"] | {"swim_cluster", "swim_state", "swim_views", "Zeroizing"}
main["check"](DIRECTORY, LIBRARIES, {"swim_cluster": allowed})
