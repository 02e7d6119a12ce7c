"""The minimal member of WIRE.md, which can also be a seed.

It is a test peer, so it has none of the parts that the specification lets a minimal member omit,
and it keeps every packet for the tests to inspect.
"""

import asyncio
import secrets
import time
from collections import defaultdict

import wire
from table import Table, state_of
from wire import Comparison, Coverage, Differs, Frame, Introduction, NackReason, State, Status

# In seconds. The timeouts are long, so that a loaded machine causes no suspicion.
GOSSIP_INTERVAL = 0.05
PROBE_INTERVAL = 0.2
RESPONSE_TIMEOUT = 1

# The code for 10 s.
PAUSE_TOLERANCE = 144

FANOUT = 3
MISMATCHES_BEFORE_PULL = 3
JOIN_LEN = 256
MAX_GOSSIP_LEN = 480
# Short, so that even a small table takes several pages.
MAX_PAGE_LEN = 160
# The longest header, a Page, and encryption.
PAGE_OVERHEAD = 28 + 14 + 36
TABLE_COPIES = ("Welcome", "Page", "Sync", "SyncReply")


class Member(asyncio.DatagramProtocol):
    LEVEL = 1

    def __init__(self, name, address, cipher=None, label=""):
        self.name = name
        self.id = wire.id_of(name)
        self.address = address
        self.cipher = cipher
        self.label = wire.label_of(label)
        self.table = Table(self.first_info())
        self.local = self.table.local
        self.cookies = defaultdict(lambda: secrets.randbits(32) | 1)
        self.mismatches = 0
        # The expected sender, and the future of the response, for each outstanding `seq`.
        self.requests = {}
        self.tasks = set()
        self.transport = None
        self.received = []
        self.rejected = []

    def first_info(self):
        return Frame(
            "Alive",
            id=self.id,
            incarnation=wire.Incarnation(int(time.time()), secrets.randbits(16), 0),
            capabilities=0,
            pause_tolerance=PAUSE_TOLERANCE,
            address=self.address,
            metadata=wire.encode_tags(self.name, {"language": "python"}),
            level=self.LEVEL,
        )

    # Joining and leaving

    async def start(self):
        loop = asyncio.get_running_loop()
        self.transport, _ = await loop.create_datagram_endpoint(lambda: self, self.address)
        self.spawn(self.probe_forever())
        self.spawn(self.gossip_forever())

    async def join(self, seed):
        """Returns the seed's Welcome or JoinReject."""
        seq = secrets.randbits(32)
        response = None
        while not response or response.kind not in ("Welcome", "JoinReject"):
            join = Frame("Join", nonce=secrets.randbits(32))
            response = await self.request(seed, join, self.join_frames(), seq=seq)
            is_challenged = response and response.kind == "Challenge"
            if is_challenged and response.nonce == join.nonce and not response.holder:
                proof = Frame("JoinConfirm")
                response = await self.request(seed, proof, self.join_frames(), seq=seq)
        if response.kind == "Welcome":
            await self.pull(seed, response.cookie)
        return response

    def join_frames(self):
        return [self.local.info, Frame("Padding", rest=bytes(JOIN_LEN))]

    async def leave(self):
        self.local.state = self.local.state._replace(status=Status.LEFT)
        for row in self.table.peers():
            ping = Frame("Ping", target=row.id, known_state=row.state, digest=None)
            await self.request(row.info.address, ping, self.local.record(), row.id)
        await self.stop()

    async def stop(self):
        for task in self.tasks:
            task.cancel()
        self.transport.close()
        # The socket is closed in the next iteration of the event loop.
        await asyncio.sleep(0)

    def spawn(self, coroutine):
        task = asyncio.create_task(coroutine)
        self.tasks.add(task)
        task.add_done_callback(self.tasks.discard)

    # Probes, gossip and anti-entropy

    async def probe_forever(self):
        while self.local.is_live():
            for row in self.table.peers():
                timeout = wire.tolerated_seconds(max(PAUSE_TOLERANCE, row.info.pause_tolerance))
                is_overdue = time.monotonic() > row.since + timeout
                if row.state.status == Status.SUSPECT and is_overdue:
                    self.merge(row.update("Dead"))
            if peers := self.table.peers():
                await self.probe(peers[0], relays=peers[1 : 1 + FANOUT])
            await asyncio.sleep(PROBE_INTERVAL)

    async def probe(self, target, relays):
        response = await self.ping(target, self.known_state(target))
        if response and response.kind == "Ack":
            await self.handle_ack(response, target)
            return
        responses = await asyncio.gather(*(self.ping_through(it, target.info) for it in relays))
        kinds = {response.kind for response in responses if response}
        # Without a Nack, the fault may be this member's own.
        if kinds == {"Nack"} or not relays:
            self.merge(target.update("Suspect", [wire.accuser_number(self.id)]))

    def known_state(self, row):
        return row.state

    async def ping(self, row, known_state):
        seq = secrets.randbits(32)
        ping = Frame("Ping", target=row.id, known_state=known_state, digest=self.table.digest(seq))
        return await self.request(row.info.address, ping, peer=row.id, seq=seq)

    async def ping_through(self, relay, info):
        request = Frame(
            "PingRequest",
            target=info.id,
            address=info.address,
            known_state=State(info.incarnation, Status.ALIVE),
            nack_after_ms=RESPONSE_TIMEOUT * 1000 // 2,
        )
        return await self.request(relay.info.address, request, peer=relay.id)

    async def handle_ack(self, ack, target):
        if ack.introduction == Introduction.UNKNOWN_SENDER:
            self.send(target.info.address, self.local.record(), target.id)
        self.mismatches = self.mismatches + 1 if isinstance(ack.digest_result, Differs) else 0
        if self.mismatches == MISMATCHES_BEFORE_PULL:
            self.mismatches = 0
            await self.pull(target.info.address, ack.digest_result.cookie)

    async def pull(self, address, cookie):
        pull = Frame("Pull", cookie=cookie, from_=0, last=2**64 - 1, max_len=MAX_PAGE_LEN)
        while response := await self.request(address, pull):
            if response.kind == "Cookie" and response.cookie != pull.cookie:
                pull.cookie = response.cookie
            elif response.kind == "Page" and response.next > pull.from_:
                pull.from_ = response.next
            else:
                return

    async def gossip_forever(self):
        while True:
            for row in self.table.peers()[:FANOUT]:
                if frames := self.table.take_gossip(MAX_GOSSIP_LEN):
                    self.send(row.info.address, frames, row.id)
            await asyncio.sleep(GOSSIP_INTERVAL)

    # Sending

    async def request(self, address, message, frames=(), peer=None, seq=None):
        """Returns the response, which must come from `peer` if that is given, or else None."""
        seq = secrets.randbits(32) if seq is None else seq
        response = asyncio.get_running_loop().create_future()
        self.requests[seq] = peer, response
        # A Ping names its target itself.
        receiver = None if message.kind == "Ping" else peer
        self.send(address, [message.replace(seq=seq), *frames], receiver)
        await asyncio.wait([response], timeout=RESPONSE_TIMEOUT)
        del self.requests[seq]
        return response.result() if response.done() else None

    def send(self, address, frames, receiver=None):
        self.transport.sendto(self.datagram(frames, receiver), address)

    def datagram(self, frames, receiver=None):
        flags = 0 if receiver is None else wire.ADDRESSED
        label = self.label ^ wire.label_mask(flags, receiver)
        header = wire.Header(wire.VERSION, flags, label, self.id, self.local.state.incarnation, 0)
        packet = bytes(wire.Packet(header, frames))
        return self.cipher.encrypt(packet) if self.cipher else packet

    # Receiving, in the order of "Processing a packet"

    def datagram_received(self, data, source):
        try:
            packet = wire.parse(self.cipher.decrypt(data) if self.cipher else data)
        except wire.Rejected as error:
            self.rejected.append(str(error))
            return
        self.received.append(packet)
        header = packet.header
        message = packet.message
        kind = message and message.kind
        if kind == "JoinReject":
            self.handle_response(message, header.sender)
            return
        mask = wire.label_mask(header.flags, self.id, self.local.state.incarnation.generation)
        if header.label ^ mask != self.label or header.sender == self.id:
            return
        if kind in ("Ping", "MonitorPing") and message.target != self.id:
            return
        for update in packet.updates:
            if kind in TABLE_COPIES:
                self.merge_copy(update, header.sender)
            else:
                self.merge(update)
        if message:
            self.handle_message(message, header, source)
        self.correct(packet, source)

    def merge_copy(self, update, sender):
        status = state_of(update).status
        row = self.table.rows.get(update.id)
        if status == Status.ALIVE:
            self.merge(update, is_gossiped=False)
        elif update.kind in ("Dead", "Removed") and row and row.is_live():
            suspicion = update.replace(kind="Suspect", accusers=[wire.accuser_number(sender)])
            self.merge(suspicion, is_gossiped=False)
        elif row:
            self.merge(update)

    def merge(self, update, is_gossiped=True):
        self.table.merge(update.replace(rest=self.added_fields(update)), is_gossiped)

    def added_fields(self, update):
        """Returns the trailing bytes that this level understands."""
        return b""

    def handle_message(self, message, header, source):
        match message.kind:
            case "Ping":
                self.handle_ping(message, header, source)
            case "MonitorPing":
                self.send(source, [ack(message.seq)])
            case "PingRequest":
                self.spawn(self.relay(message, source))
            case "Join" | "JoinConfirm":
                self.welcome(message, source)
            case "JoinRequired":
                self.spawn(self.join(source))
            case "Pull" | "Sync":
                self.serve_table(message, source)
            case "Ack" | "Nack" | "Welcome" | "Challenge" | "Page" | "Cookie" | "Busy":
                self.handle_response(message, header.sender)

    def handle_ping(self, ping, header, source):
        if ping.known_state and ping.known_state > self.local.state:
            self.table.refute(ping.known_state.incarnation)
        response = ack(ping.seq)
        sender = self.table.rows.get(header.sender)
        if not (sender and sender.info and sender.info.incarnation >= header.incarnation):
            response.introduction = Introduction.UNKNOWN_SENDER
        digest = self.table.digest(ping.seq)
        if digest and ping.digest:
            differs = Differs(digest, self.cookies[source])
            response.digest_result = Comparison.EQUAL if digest == ping.digest else differs
        record = [] if ping.known_state == self.local.state else self.local.record()
        self.send(source, [response, *record])

    async def relay(self, request, source):
        ping = Frame("Ping", target=request.target, known_state=request.known_state, digest=None)
        pending = asyncio.create_task(self.request(request.address, ping, peer=request.target))
        if request.nack_after_ms:
            await asyncio.wait([pending], timeout=request.nack_after_ms / 1000)
            if not (pending.done() and pending.result()):
                self.send(source, [Frame("Nack", seq=request.seq, reason=NackReason.TIMEOUT)])
        if await pending:
            self.send(source, [ack(request.seq)])

    def welcome(self, join, source):
        welcome = Frame(
            "Welcome",
            seq=join.seq,
            members=len(self.table.live()),
            cookie=self.cookies[source],
            table=Coverage.COMPLETE,
        )
        self.send(source, [welcome, *self.local.record()])

    def serve_table(self, request, source):
        is_first_step = request.kind == "Pull" or request.step == 0
        live = self.table.live()
        if request.cookie != self.cookies[source]:
            if is_first_step:
                self.send(source, [Frame("Cookie", seq=request.seq, cookie=self.cookies[source])])
        elif request.kind == "Pull":
            rows = [row for row in live if request.from_ <= wire.mix(row.id) <= request.last]
            frames, next_key = fill_page(rows, request.max_len)
            self.send(source, [*frames, Frame("Page", seq=request.seq, next=next_key)])
        else:
            # A member that cannot compare ranges replies with any rows.
            frames, _ = fill_page(live if is_first_step else [], request.max_len)
            reply = request.replace(kind="SyncReply", step=request.step + 1, members=len(live))
            self.send(source, [reply, *frames])

    def handle_response(self, message, sender):
        peer, response = self.requests.get(message.seq, (None, None))
        if response and not response.done() and peer in (None, sender):
            response.set_result(message)

    def correct(self, packet, source):
        header = packet.header
        row = self.table.rows.get(header.sender)
        claims = [state_of(update) for update in packet.updates if update.id == header.sender]
        if packet.message:
            claims.append(State(header.incarnation, Status.ALIVE))
        if row and claims and row.state > claims[0]:
            self.send(source, [row.record()[-1].replace(metadata=b"", rest=b"")], row.id)


def ack(seq):
    return Frame(
        "Ack", seq=seq, introduction=Introduction.NOT_NEEDED, digest_result=Comparison.NOT_COMPARED
    )


def fill_page(rows, max_len):
    """Returns the records that fit, and the sort key of the first one that does not, or 0."""
    frames = []
    for row in rows:
        if len(wire.encode(frames + row.record())) > max_len - PAGE_OVERHEAD:
            return frames, wire.mix(row.id)
        frames += row.record()
    return frames, 0
