"""The Python member among Rust members. Every test runs without and with a key."""

import asyncio
import time

import wire
from cipher import Cipher
from cluster import HOST, KEY, ClusterTest, free_address, received
from member import ack
from wire import Comparison, Frame, RejectReason, Status


class Cleartext(ClusterTest):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.seed = await self.rust("seed")
        self.other = await self.rust("other", self.seed)
        self.member = await self.python("python", self.seed)
        await self.until(lambda: len(self.member.table.live()) == 3)
        await self.until(lambda: self.other.has_reported(self.member, "joined"))

    async def asyncTearDown(self):
        await super().asyncTearDown()
        self.assertEqual(self.member.rejected, [])

    def row(self, member):
        return self.member.table.rows[member.id]

    def ping(self):
        return Frame("Ping", seq=1, target=self.seed.id, known_state=None, digest=None)

    async def has_equal_digest(self, peer):
        response = await self.member.ping(self.row(peer), self.row(peer).state)
        return response and response.digest_result == Comparison.EQUAL

    async def test_names_tags_levels_and_digests_agree(self):
        info = self.row(self.other).info
        self.assertEqual(wire.parse_tags(info.metadata), ("other", {"loop": "mio"}))
        self.assertEqual((info.level, info.rest), (1, b""))
        await self.until(lambda: self.has_equal_digest(self.other))

    async def test_a_table_is_pulled_in_pages_after_a_cookie(self):
        await self.python("a-name-that-fills-the-page", self.other)
        await self.until(lambda: self.has_equal_digest(self.other))
        await self.member.pull(self.other.address, cookie=0)
        self.assertTrue(received(self.member, self.other, "Cookie"))
        pages = received(self.member, self.other, "Page")
        self.assertNotEqual(pages[0].next, 0)
        self.assertEqual(pages[-1].next, 0)

    async def test_a_rust_member_gets_the_table_from_a_python_seed(self):
        newcomer = await self.rust("newcomer", self.member)
        await self.until(lambda: self.has_equal_digest(newcomer))

    async def test_a_join_from_another_port_is_challenged(self):
        newcomer = await self.python("newcomer")
        listener = newcomer.transport
        self.addCleanup(listener.close)
        loop = asyncio.get_running_loop()
        newcomer.transport, _ = await loop.create_datagram_endpoint(lambda: newcomer, (HOST, 0))
        self.assertEqual((await self.join(newcomer, self.seed)).kind, "Welcome")
        self.assertTrue(received(newcomer, self.seed, "Challenge"))
        observed = received(newcomer, self.seed, "ObservedAddress")[0]
        self.assertEqual(observed.address, newcomer.transport.get_extra_info("sockname"))

    async def test_a_rust_relay_acks_and_nacks(self):
        async def is_answered(info, kind):
            response = await self.member.ping_through(self.row(self.seed), info)
            return response and response.kind == kind

        running = self.row(self.other).info
        absent = running.replace(id=7, address=free_address())
        await self.until(lambda: is_answered(running, "Ack"))
        await self.until(lambda: is_answered(absent, "Nack"))

    async def test_both_implementations_refute(self):
        for accused in (self.member, self.other):
            for kind in ("Suspect", "Dead"):
                accusation = self.row(accused).update(kind, accusers=[7])
                self.member.send(self.seed.address, [accusation], self.seed.id)
                await self.until(
                    lambda: self.row(accused).info.incarnation > accusation.incarnation
                )
                await self.until(lambda: self.has_equal_digest(self.seed))

    async def test_a_crash_is_detected_with_a_python_relay(self):
        await self.other.stop()
        await self.until(lambda: self.row(self.other).state.status == Status.DEAD)

    async def test_both_implementations_leave(self):
        await self.other.leave()
        await self.until(lambda: self.row(self.other).state.status == Status.LEFT)
        await self.member.leave()
        await self.until(lambda: self.seed.has_reported(self.member, "left"))

    async def test_another_cluster_is_rejected(self):
        stranger = await self.python("stranger", label="staging")
        self.assertEqual((await self.join(stranger, self.seed)).reason, RejectReason.OTHER_CLUSTER)

    async def test_a_ping_without_a_known_state_fetches_the_record(self):
        await self.until(lambda: self.member.request(self.seed.address, self.ping(), seq=1))
        response = next(it for it in self.member.received if it.message == ack(1))
        self.assertIn(self.seed.id, [update.id for update in response.updates])

    async def test_updates_are_applied_beside_the_frames_of_a_later_level(self):
        frames = {
            "kind": wire.raw_frame(128, b"unknown"),
            "field": self.ping().replace(rest=b"unknown"),
            "introduction": ack(1).replace(introduction=9),
            "digest-result": ack(1).replace(digest_result=9),
            "nack-reason": Frame("Nack", seq=1, reason=9),
            "table": Frame("Welcome", seq=1, members=1, cookie=1, table=9),
        }
        for name, frame in frames.items():
            subject = await self.python(name)
            self.member.send(self.seed.address, [frame, subject.local.info])
            await self.until(lambda: self.seed.has_reported(subject, "joined"))

    async def test_an_unknown_version_is_reported_once_and_gets_no_response(self):
        stranger = await self.python("stranger")
        for _ in range(20):
            datagram = b"\2" + stranger.datagram([self.ping()])[1:]
            stranger.transport.sendto(datagram, self.seed.address)
        # The seed handles packets in order, so this event follows all reports.
        await self.member.leave()
        await self.until(lambda: self.seed.has_reported(self.member, "left"))
        self.assertEqual(sum("wire version 2" in event for event in self.seed.events), 1)
        self.assertEqual(stranger.received + stranger.rejected, [])


class Encrypted(Cleartext):
    key = KEY

    async def test_a_member_without_a_clock_learns_the_time_from_a_key_hint(self):
        device = await self.python("device", self.seed, cipher=Cipher(KEY, seconds=0))
        self.assertTrue(received(device, self.seed, "KeyHint"))

    async def test_a_member_with_another_key_gets_only_hints(self):
        stranger = await self.python("stranger", cipher=Cipher(bytes(32), time.time()))
        stranger.spawn(stranger.join(self.seed.address))
        await self.until(lambda: "unknown key" in stranger.rejected)
        self.assertFalse(self.seed.has_reported(stranger, "joined"))
