"""Upgrades a cluster to an imaginary release of level 2, which adds a rack number to Alive.

Each rule of "Adding a field to a record" in WIRE.md that repairs stripped rows has its own class,
so that the tests can show what it achieves alone.
"""

import asyncio
import time

from cluster import KEY, ClusterTest, RustMember, received
from member import PROBE_INTERVAL, Member
from wire import LE16, Status


class WithField(Member):
    """Sends, stores and forwards the field, but repairs nothing."""

    LEVEL = 2

    def first_info(self):
        return super().first_info().replace(rest=rack_of(self))

    def added_fields(self, update):
        has_field = update.kind in ("Alive", "Asleep") and update.level >= self.LEVEL
        return update.rest[: LE16.size] if has_field else b""


class Announcing(WithField):
    """Announces itself again when the lowest level rises."""

    def merge(self, update, is_gossiped=True):
        before = self.lowest_level()
        super().merge(update, is_gossiped)
        if self.local.is_live() and self.lowest_level() > before:
            self.table.supersede(self.local.state.incarnation)

    def lowest_level(self):
        return min(row.info.level for row in [self.local, *self.table.live()])


class Fetching(WithField):
    """Asks the member of a stripped row for its record."""

    def known_state(self, row):
        is_stripped = row.info.level >= self.LEVEL and not row.info.rest
        return None if is_stripped and row.state.status == Status.ALIVE else row.state


class NextRelease(Announcing, Fetching):
    """Follows all rules."""


def rack_of(member):
    return LE16.write(member.id % 2**16)


def has_field(observer, member):
    return observer.table.rows[member.id].info.rest == rack_of(member)


def lists(observer, member):
    if isinstance(observer, RustMember):
        changes = [event for event in observer.events if event.startswith(f"{member.name} at ")]
        return changes and not changes[-1].endswith(" left")
    return member.id in [row.id for row in observer.table.live()]


class RollingUpgrade(ClusterTest):
    async def test_an_upgrade_and_a_rollback_cause_no_death_and_lose_no_field(self):
        members = [await self.rust("a")]
        members += [await self.rust(name, members[0]) for name in "bcd"]
        await self.converge(members)

        await self.restart_each(members, self.python, release=NextRelease)
        await self.until(lambda: all(has_field(a, b) for a in members for b in members))

        await self.restart_each(members, self.rust)
        observer = await self.python("observer", members[0])
        await self.converge([*members, observer])
        self.assertEqual([row.info.level for row in observer.table.live()], [1] * 5)

        for member in self.rust_members:
            self.assertEqual([event for event in member.events if "dead" in event], [])
        for member in self.python_members:
            updates = [update for packet in member.received for update in packet.updates]
            self.assertEqual([update for update in updates if update.kind == "Dead"], [])
            self.assertEqual(member.rejected, [])

    async def restart_each(self, members, start, **options):
        # A restarted member needs a later epoch, which is the time in seconds.
        await asyncio.sleep(1 - time.time() % 1)
        for _ in range(len(members)):
            old = members.pop(0)
            await old.leave()
            await self.until(lambda: not any(lists(member, old) for member in members))
            # Until the last restart, the seed runs the release that is being replaced.
            members.append(await start(old.name, members[0], old.address, **options))
            await self.converge(members)

    async def converge(self, members):
        await self.until(lambda: all(lists(a, b) for a in members for b in members if a is not b))


class EncryptedRollingUpgrade(RollingUpgrade):
    key = KEY


class StrippedRow(ClusterTest):
    async def start(self, release):
        """Lets `second` learn of `first` from an old member, which strips the field."""
        self.old = await self.rust("old")
        self.first = await self.python("first", self.old, release=release)
        self.second = await self.python("second", self.old, release=release)
        await self.until(lambda: lists(self.first, self.second) and lists(self.second, self.first))
        copies = [it for it in received(self.second, self.old, "Alive") if it.id == self.first.id]
        self.assertEqual({(copy.level, copy.rest) for copy in copies}, {(2, b"")})

    async def test_without_a_repair_the_field_stays_lost_behind_equal_digests(self):
        await self.start(WithField)
        await self.old.leave()
        await self.until(lambda: self.first.table.digest(0) == self.second.table.digest(0))
        await asyncio.sleep(10 * PROBE_INTERVAL)
        # A stalled machine can cause a suspicion, whose refutation is an announcement too.
        self.assertEqual(has_field(self.second, self.first), self.first.table.refutations > 0)

    async def test_an_announcement_restores_the_field_when_the_last_old_member_leaves(self):
        await self.start(Announcing)
        await self.old.leave()
        await self.until(lambda: has_field(self.second, self.first))

    async def test_a_probe_restores_the_field_although_the_lowest_level_never_rises(self):
        await self.start(Fetching)
        await self.until(lambda: has_field(self.second, self.first))
