"""Builds the `_swim` module from the headers and libswim.a, which is linked statically."""
import os
import re
from pathlib import Path

from cffi import FFI

include = Path(__file__).resolve().parent / "../../include"
header = (include / "swim.h").read_text()
ffi = FFI()
# cffi has no preprocessor, so pass it only the plain declarations.
ffi.cdef(re.search(r'extern "C" \{\n#endif\n(.*?)#ifdef', header, re.S)[1])
ffi.cdef("""
    int swim_node_udp_start(swim_node *, size_t, const struct swim_node_settings *);
    int swim_node_udp_process(swim_node *, int);
    uint64_t swim_node_udp_now(void);""")
ffi.set_source(
    "_swim",
    '#include "swim_udp.h"',
    include_dirs=[str(include)],
    extra_objects=[os.environ["SWIM_LIBRARY"]],
)
