"""A member table: the chapters "Merging updates" and "Digests" of WIRE.md."""

import random
import time
from dataclasses import dataclass, field, replace
from ipaddress import ip_address

from wire import MAX_ACCUSERS, Digest, Frame, Incarnation, State, Status, encode, mix, row_hash

TRANSMISSIONS = 8
STATUS_OF_KIND = {
    "Alive": Status.ALIVE,
    "Asleep": Status.ALIVE,
    "Suspect": Status.SUSPECT,
    "Paused": Status.SUSPECT,
    "Dead": Status.DEAD,
    "Left": Status.LEFT,
    "Removed": Status.LEFT,
}


@dataclass
class Row:
    id: int
    state: State
    # The Alive with the member's node info, or None if only a tombstone has been received.
    info: Frame = None
    accusers: list = field(default_factory=list)
    since: float = field(default_factory=time.monotonic, compare=False)

    def is_live(self):
        return self.info is not None and self.state.status <= Status.SUSPECT

    def update(self, kind, accusers=()):
        return Frame(kind, id=self.id, incarnation=self.state.incarnation, accusers=accusers)

    def record(self):
        if self.state.status == Status.ALIVE:
            return [self.info]
        is_removal = self.state.status == Status.LEFT and self.accusers
        kind = "Removed" if is_removal else self.state.status.name.title()
        update = self.update(kind, self.accusers)
        return [self.info, update] if self.is_live() else [update]

    def merged(self, update):
        state = state_of(update)
        theirs = state, update.kind == "Left"
        ours = self.state, self.state.status == Status.LEFT and not self.accusers
        row = Row(self.id, state, self.info) if theirs > ours else replace(self)
        if theirs >= ours:
            row.accusers = sorted({*row.accusers, *getattr(update, "accusers", ())})[:MAX_ACCUSERS]
        if state.status == Status.ALIVE:
            row.info = max(row.info or update, update, key=precedence)
        return row


class Table:
    def __init__(self, info):
        self.local = Row(info.id, state_of(info), info)
        self.rows = {info.id: self.local}
        # How often the row of each queued ID has been gossiped.
        self.gossip = {}
        self.refutations = 0

    def live(self):
        rows = (row for row in self.rows.values() if row.is_live())
        return sorted(rows, key=lambda row: mix(row.id))

    def peers(self):
        """Returns the other live members, in random order."""
        rows = [row for row in self.live() if row is not self.local]
        return random.sample(rows, len(rows))

    def digest(self, seq):
        if not self.local.is_live():
            return None
        total = sum(row_hash(row.id, row.info.incarnation) for row in self.live())
        return Digest(len(self.live()), (total >> 32 if seq % 2 else total) % 2**32)

    def merge(self, update, is_gossiped=True):
        known = self.rows.get(update.id)
        state = state_of(update)
        if state.status == Status.SUSPECT and not (known and known.info):
            return
        new = Row(update.id, state, accusers=list(getattr(update, "accusers", ())))
        row = (known or new).merged(update)
        if row == known:
            return
        if known is self.local:
            self.refute(state.incarnation)
            return
        self.rows[row.id] = row
        if is_gossiped:
            self.gossip[row.id] = 0

    def refute(self, incarnation):
        self.refutations += 1
        self.supersede(incarnation)

    def supersede(self, other):
        own = self.local.state.incarnation
        top = max(own, other)
        if top.generation == own.generation and top.number < 0xFFFF:
            incarnation = top._replace(number=top.number + 1)
        else:
            incarnation = Incarnation(top.epoch + 1, own.generation, 0)
        self.local.state = self.local.state._replace(incarnation=incarnation)
        self.local.info = self.local.info.replace(incarnation=incarnation)
        self.gossip[self.local.id] = 0

    def take_gossip(self, max_len):
        """Returns the least-sent records that fit in `max_len` bytes."""
        frames = []
        for member_id in sorted(self.gossip, key=self.gossip.get):
            longer = frames + self.rows[member_id].record()
            if len(encode(longer)) > max_len:
                continue
            frames = longer
            self.gossip[member_id] += 1
            if self.gossip[member_id] == TRANSMISSIONS:
                del self.gossip[member_id]
        return frames


def state_of(update):
    return State(update.incarnation, STATUS_OF_KIND[update.kind])


def precedence(info):
    host, port = info.address
    address = (ip_address(host).version, int(ip_address(host)), port)
    # The fields of later levels come last, so a stripped copy loses to the complete one.
    fields = info.level, info.capabilities, info.pause_tolerance, address, info.metadata
    return info.incarnation, *fields, info.rest
