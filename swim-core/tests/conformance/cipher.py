"""The chapter "Encryption" of WIRE.md, for a member that has one key and requires it."""

import secrets
import time
from collections import namedtuple
from io import BytesIO

from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_decrypt as aead_decrypt
from nacl.bindings import crypto_aead_xchacha20poly1305_ietf_encrypt as aead_encrypt
from nacl.bindings import crypto_shorthash_siphash24 as siphash
from nacl.exceptions import CryptoError

from wire import ENCRYPTED, HEADER, LE32, LE40, LE56, LE64, Rejected, Struct, require

PREAMBLE_LEN = 6
ENVELOPE_LEN = 20
TAG_LEN = 16
COUNTER_BITS = 24
MAX_AGE_SECONDS = 120
LAST_SECOND = 0xF0000000
DERIVATION_NONCE = b"\xff" * 24

Envelope = namedtuple("Envelope", "key salt timestamp synthetic_iv")
ENVELOPE = Struct(Envelope, [LE32, LE40, LE56, LE32])


class Cipher:
    def __init__(self, key, seconds):
        """`seconds` is the Unix time, or 0 for a member without a clock."""
        self.key = key
        self.key_id = first_u32(aead_encrypt(b"", b"key id", DERIVATION_NONCE, key))
        self.iv_key = aead_encrypt(bytes(16), b"", DERIVATION_NONCE, key)[:16]
        self.salt = secrets.randbits(40)
        self.timestamp = 0
        self.clock_offset = seconds - time.monotonic()

    def shared_time(self):
        return min(int(self.clock_offset + time.monotonic()), LAST_SECOND)

    def encrypt(self, packet):
        self.timestamp = max(self.timestamp + 1, self.shared_time() << COUNTER_BITS)
        return self.encrypt_with(packet, self.salt, self.timestamp)

    def encrypt_with(self, packet, salt, timestamp):
        digest = siphash(LE64.write(salt) + LE64.write(timestamp) + packet, self.iv_key)
        envelope = Envelope(self.key_id, salt, timestamp, first_u32(digest))
        header, frames = split_header(packet)
        flagged = HEADER.write(header._replace(flags=header.flags | ENCRYPTED))
        associated = flagged[:PREAMBLE_LEN] + ENVELOPE.write(envelope) + flagged[PREAMBLE_LEN:]
        return associated + aead_encrypt(frames, associated, nonce(header, envelope), self.key)

    def decrypt(self, data):
        envelope = ENVELOPE.read(BytesIO(data[PREAMBLE_LEN:]))
        header, sealed = split_header(data[:PREAMBLE_LEN] + data[PREAMBLE_LEN + ENVELOPE_LEN :])
        require(header.flags & ENCRYPTED, "not encrypted")
        require(envelope.key == self.key_id, "unknown key")
        require(len(sealed) >= TAG_LEN, "truncated")
        try:
            frames = aead_decrypt(sealed, data[: -len(sealed)], nonce(header, envelope), self.key)
        except CryptoError as error:
            raise Rejected("invalid tag") from error
        seconds = envelope.timestamp >> COUNTER_BITS
        require(seconds >= self.shared_time() - MAX_AGE_SECONDS, "too old")
        if seconds > self.shared_time():
            self.clock_offset = seconds - time.monotonic()
        return HEADER.write(header._replace(flags=header.flags & ~ENCRYPTED)) + frames


def first_u32(data):
    return LE32.read(BytesIO(data))


def split_header(packet):
    stream = BytesIO(packet)
    return HEADER.read(stream), stream.read()


def nonce(header, envelope):
    return LE64.write(header.sender) + ENVELOPE.write(envelope)[LE32.size :]
