"""Checks the Python codec against the vectors that the Rust tests read too."""

import json
import unittest
from pathlib import Path

import wire
from cipher import Cipher

VECTORS = json.loads((Path(__file__).resolve().parents[1] / "wire/vectors.json").read_bytes())
PACKETS = {vector["name"]: bytes.fromhex(vector["bytes"]) for vector in VECTORS["packets"]}


def reencoded(data):
    """Returns the canonical encoding of a packet, or None if it is rejected."""
    try:
        packet = wire.parse(data)
    except wire.Rejected:
        return None
    flags = packet.header.flags & wire.BOUND or packet.header.flags & wire.ADDRESSED
    packet.header = packet.header._replace(flags=flags)
    for frame in packet.frames:
        frame.rest = bytes(len(frame.rest)) if frame.kind == "Padding" else b""
    return bytes(packet)


class Vectors(unittest.TestCase):
    def test_packets(self):
        for name, data in PACKETS.items():
            # This implementation has only socket addresses.
            if not name.startswith("radio"):
                self.assertEqual(reencoded(data), data, name)

    def test_non_canonical_and_invalid_packets(self):
        for vector in VECTORS["non_canonical"]:
            expected = PACKETS[vector["read_as"]] if "read_as" in vector else None
            self.assertEqual(reencoded(bytes.fromhex(vector["bytes"])), expected, vector)

    def test_encrypted_packets(self):
        for vector in VECTORS["encrypted"]:
            cipher = Cipher(bytes.fromhex(vector["key"]), seconds=0)
            packet = PACKETS[vector["packet"]]
            data = cipher.encrypt_with(packet, int(vector["salt"], 0), int(vector["timestamp"], 0))
            self.assertEqual(data.hex(" "), vector["bytes"])
            self.assertEqual(cipher.decrypt(data), packet)

    def test_names_and_tags(self):
        for vector in VECTORS["metadata"]:
            data = bytes.fromhex(vector["bytes"])
            if "member" not in vector:
                self.assertRaises(wire.Rejected, wire.parse_tags, data)
                continue
            tags = dict(tag.split("=", 1) for tag in vector["tags"].split())
            self.assertEqual(wire.parse_tags(data), (vector["member"], tags))
            self.assertEqual(wire.encode_tags(vector["member"], tags), data)

    def test_ids_and_labels(self):
        for vector in VECTORS["names"]:
            self.assertEqual(wire.id_of(vector["name"]), int(vector["id"], 0))
            label = wire.LE32.write(wire.label_of(vector["name"]))
            self.assertEqual(label.hex(" "), vector["label_bytes"])

    def test_sort_keys(self):
        for vector in VECTORS["sort_keys"]:
            self.assertEqual(wire.mix(int(vector["id"])), int(vector["sort_key"], 0))
            accuser = wire.LE32.write(wire.accuser_number(int(vector["id"])))
            self.assertEqual(accuser.hex(" "), vector["accuser_bytes"])

    def test_row_hashes(self):
        for vector in VECTORS["row_hashes"]:
            incarnation = wire.Incarnation(*(int(vector[it]) for it in wire.Incarnation._fields))
            self.assertEqual(wire.row_hash(int(vector["id"]), incarnation), int(vector["hash"], 0))

    def test_masked_labels(self):
        for vector in VECTORS["masked_labels"]:
            for name, flag in (("bound", wire.BOUND), ("addressed", wire.ADDRESSED)):
                mask = wire.label_mask(flag, int(vector["id"]), int(vector["generation"]))
                self.assertEqual(int(vector["label"]) ^ mask, int(vector[name]))
