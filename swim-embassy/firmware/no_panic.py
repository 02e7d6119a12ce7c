#!/usr/bin/env python3
"""Checks that src/bin/no_panic.rs links no panic, except inside the cipher with `crypto`.

Requires llvm-objdump and llvm-symbolizer. Below opt-level 3, the compiler cannot remove a bounds
check in postcard's varint encoder.
"""

import pathlib
import re
import subprocess
import sys

PANIC = re.compile(r'core::.*(panic|_fail)|rust_begin_unwind')
CIPHER = re.compile(r'/(aead|chacha20|chacha20poly1305|cipher|poly1305)-\d')


def output(*command):
    return subprocess.check_output(command, text=True, cwd=pathlib.Path(__file__).parent)


def panic_sites(program, listing):
    """Yields the innermost source line outside the standard library of each call to a panic."""
    function = ''
    for line in listing.splitlines():
        if start := re.match(r'[0-9a-f]+ <([^$].*)>:', line):
            function = start[1]
        call = re.match(r'\s*([0-9a-f]+):\s+b[\w.]*\s+0x\w+ <([^+]*)>', line)
        if call and PANIC.match(call[2]) and not PANIC.match(function):
            frames = output('llvm-symbolizer', '-e', program, '-f=none', '0x' + call[1]).split()
            yield next((it for it in frames if '/library/' not in it), function)


for features in ['', 'crypto']:
    program = output('./thumb.sh', 'build', 'thumbv7m-none-eabi', '--bin', 'no_panic', '--features',
                     features, '--config', 'profile.release.opt-level=3').strip() + '/no_panic'
    listing = output('llvm-objdump', '-d', '-C', '--no-show-raw-insn', program)
    # Only packet handlers call this function, and too many of them for it to be inlined.
    if 'enqueue_reply' not in listing:
        sys.exit('the node was optimized away')
    sites = list(panic_sites(program, listing))
    if ours := [it for it in sites if not CIPHER.search(it)]:
        sys.exit('\n'.join(['these lines can panic:', *ours]))
    if not sites and re.search(r'<core::panicking::', listing):
        sys.exit('a panic is linked, but its caller was not found')
    print(f'features "{features}": no panic outside the cipher, {len(sites)} inside')
