//! **Fallback**: a second channel, such as TCP, for the members that the primary one, usually UDP,
//! does not reach.
//!
//! 1. A response takes the channel of its request, so it shows that this channel works both ways.
//! 2. After two requests in a row without a response, requests take both channels. So does a ping
//!    to a suspect, and every packet once the fallback has carried a response.
//! 3. A *test* is a series of pings, one ack timeout apart. If the channel that a member is not on
//!    responds three times in a row, the member moves there.
//!
//! Rules 1 and 2 have no timer, and keep the guarantees. Rule 3 ends the duplicates, and finds the
//! paths that lose long packets. This file connects the node to `paths.rs`, which has the state.

mod paths;
mod rotation;
#[cfg(test)]
mod tests;

use alloc::boxed::Box;
use core::time::Duration;

pub(crate) use self::paths::Paths;
pub use self::paths::{Channels, FallbackChange};
use crate::address::{Address, as_listed};
use crate::error::PacketError;
use crate::member::{NodeId, Status};
use crate::node::packets::outbox::Body;
use crate::node::packets::role::PacketRole;
use crate::node::{AcceptedPacket, Node, OutgoingPacket};
use crate::storage::{List, Storage};
use crate::table::{Row, RowId};
use crate::time::{CompactDuration, Instant};
use crate::wire::Message;

/// The round trips that a first ping on the fallback may take: three for a TLS connection in each
/// direction, and one for the ping.
const SETUP_RTTS: u32 = 7;

/// # A second channel
impl<A: Address, S: Storage> Node<A, S> {
    /// Lets the node use a second channel, such as TCP, for the members that the primary one does
    /// not reach. Both channels use the same addresses. Members without a fallback stay on the
    /// primary channel.
    ///
    /// The driver must then send each packet on its [`channels`](crate::Transmit::channels), and
    /// pass the packets from the second channel to
    /// [`handle_fallback_datagram`](Self::handle_fallback_datagram). If that channel has
    /// connections, the driver must [report each handshake](Self::handle_fallback_handshake). A
    /// dead host looks like one without UDP, so it should also limit its pending connections.
    ///
    /// ```
    /// use swim_protocol::driver::Channels;
    /// use swim_protocol::storage::Fixed;
    /// use swim_protocol::{Config, Identity, Instant, Node, NodeId};
    ///
    /// let (identity, now) = (Identity::new(NodeId::from_name("db-1"), 1u16), Instant::ZERO);
    /// let mut node = Node::new(identity, Config::lan(), Fixed::<32, 16>::new(), 42, now)?;
    /// node.enable_fallback();
    /// # let (send_udp, send_tcp) = (|_: &[u8], _| {}, |_: &[u8], _| {});
    ///
    /// let mut buffer = [0; 1_232];
    /// while let Some(transmit) = node.poll_transmit(now, &mut buffer) {
    ///     if transmit.channels != Channels::Fallback {
    ///         send_udp(&buffer[..transmit.len], transmit.to);
    ///     }
    ///     if transmit.channels != Channels::Primary {
    ///         send_tcp(&buffer[..transmit.len], transmit.to);
    ///     }
    /// }
    /// while let Some(change) = node.poll_fallback_change() {
    ///     println!("{change:?}");
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn enable_fallback(&mut self) {
        let (interval, rows) = (self.core.config.probe_interval, self.core.table.max_members());
        self.fallback.get_or_insert_with(|| Box::new(Paths::new(interval, rows)));
    }

    /// Handles a packet that has arrived on the [fallback](Self::enable_fallback). `from` is the
    /// address at which its sender receives.
    ///
    /// # Errors
    ///
    /// See [`handle_datagram`](Self::handle_datagram).
    #[cfg_attr(feature = "std", inline(never))] // see precompiled.rs
    pub fn handle_fallback_datagram<'b>(
        &mut self,
        from: A,
        datagram: &'b mut [u8],
        now: Instant,
    ) -> Result<AcceptedPacket<'b>, PacketError> {
        self.receive_on(Channels::Fallback, from.canonical(), datagram, now)
    }

    /// Reports that the host at `to` has responded to the first packet of a connection on the
    /// [fallback](Self::enable_fallback) after `rtt`. For TCP, that is when `connect` completes.
    ///
    /// The node then gives the connection time to deliver an ack. Without this report, it suspects
    /// a member whose RTT it has not measured after little more than a `probe_timeout`.
    #[cfg_attr(feature = "std", inline(never))] // see precompiled.rs
    pub fn handle_fallback_handshake(&mut self, to: A, rtt: Duration, now: Instant) {
        self.advance_clock(now);
        let to = as_listed(to);
        let rtt = CompactDuration::from_std(rtt).min(self.core.config.probe_timeout);
        if self.fallback.as_mut().is_some_and(|paths| paths.record_handshake(to, rtt))
            && let Some(index) = self.live_row_at(to)
            && let Some(row) = self.core.table.row(index).filter(|row| row.rtt.is_none())
        {
            let (id, end) = (row.id, self.core.after(self.fallback_timeout(&row)));
            self.detector.prober.extend_probes(id, end);
            self.extend_cross_check(index);
            self.extend_sweep(index, end);
        }
    }

    /// Returns the oldest change of a member's channel that has not been reported. Two changes
    /// that undo each other before either is polled are dropped.
    #[must_use]
    pub fn poll_fallback_change(&mut self) -> Option<FallbackChange> {
        self.fallback.as_mut()?.pop_change()
    }

    /// Returns the channels for a packet of `len` bytes that is being sent.
    pub(crate) fn choose_channels(
        &mut self,
        outgoing: &OutgoingPacket<A>,
        role: PacketRole,
        len: usize,
    ) -> Channels {
        let (to, now) = (outgoing.to, self.core.now);
        let Some(paths) = &mut self.fallback else { return Channels::Primary };
        if let Some(channels) = outgoing.channels {
            return channels;
        }
        match (role, outgoing.body) {
            (PacketRole::HostPing, _) => Channels::Primary,
            (PacketRole::Ping(_) | PacketRole::Join(_), _)
            | (_, Body::Message(Message::IdQuery(_))) => {
                paths.route_request(to, is_to_suspect(outgoing), now)
            }
            (PacketRole::Layer(id), _) => paths.route_layer_packet(to, id, len, now),
            (PacketRole::Response | PacketRole::Other, _) => paths.route(to),
        }
    }

    pub(super) fn receive_on<'b>(
        &mut self,
        channel: Channels,
        from: A,
        datagram: &'b mut [u8],
        now: Instant,
    ) -> Result<AcceptedPacket<'b>, PacketError> {
        let queued = self.core.outbox.len();
        if let Some(paths) = &mut self.fallback {
            paths.arrival = channel;
        }
        let result = self.receive(from, datagram, now);
        let is_ack = result.as_ref().is_ok_and(|packet| packet.ack.is_some());
        self.route_replies(from, channel, is_ack, queued);
        if let Ok(packet) = &result {
            self.record_arrival(from, packet, channel);
        }
        result
    }

    /// Applies rule 1 to the packets in the outbox from index `first` on.
    fn route_replies(&mut self, from: A, channel: Channels, is_ack: bool, first: usize) {
        let Some(paths) = &self.fallback else { return };
        for reply in self.core.outbox.as_mut_slice().iter_mut().skip(first) {
            // Only a relay responds to another node than the sender, and only after an ack.
            let is_forwarded = is_ack && reply.to != from;
            if !is_forwarded && reply.role() == PacketRole::Response {
                reply.channels = Some(channel);
            } else if reply.to == from && channel == Channels::Fallback && !paths.has_moved(from) {
                reply.channels = Some(Channels::Both);
            }
        }
    }

    fn record_arrival(&mut self, from: A, packet: &AcceptedPacket<'_>, channel: Channels) {
        let Some(paths) = &mut self.fallback else { return };
        let listed = self.core.table.address_of(packet.sender);
        if packet.is_response {
            // A seed may be known under another address than the one that it advertises.
            let seed = packet.answered_join.and_then(|seq| self.join.seeds().address_with_seq(seq));
            for address in [listed, Some(from), seed].into_iter().flatten() {
                paths.record_response(address, packet.ack, channel, self.core.now);
            }
        }
        if channel != Channels::Fallback {
            return;
        }
        if let Some(address) = listed {
            paths.record_sign_of_life(address);
        }
        // The sender doubts the primary channel. Following it blindly would keep both sides on the
        // fallback. A response that nothing waits for is the copy of one that has already arrived.
        let is_news = |&address: &A| !packet.is_response || paths.is_waiting_for(address);
        if listed.filter(is_news).is_some_and(|address| !paths.has_moved(address)) {
            self.test_channels(packet.sender, packet.is_response);
        }
    }

    /// Forgets that the fallback has been silent, if a member has just returned.
    pub(super) fn record_return(&mut self, row: RowId) {
        if let Some(paths) = &mut self.fallback
            && let Some(row) = self.core.table.record(row).filter(|row| row.since == self.core.now)
            && let Some(address) = row.address()
        {
            paths.record_sign_of_life(address);
        }
    }

    /// Returns whether the packet that is being handled has arrived on the fallback.
    pub(crate) fn is_receiving_on_fallback(&self) -> bool {
        self.fallback.as_ref().is_some_and(|paths| paths.arrival == Channels::Fallback)
    }

    /// Starts a test of a live member, at once or after an ack timeout.
    pub(crate) fn test_channels(&mut self, id: NodeId, is_urgent: bool) {
        if self.fallback.is_some()
            && let Some((address, timeout)) = self.live_path(id)
            && let Some(paths) = &mut self.fallback
        {
            let at = if is_urgent { self.core.now } else { self.core.after(timeout) };
            paths.start_test(address, id, at);
        }
    }

    /// Sends the next request to `address` on both channels.
    pub(crate) fn doubt_primary_channel(&mut self, address: A) {
        if let Some(paths) = &mut self.fallback {
            paths.doubt(address);
        }
    }

    /// Sends all packets on both channels until the primary one responds. A new address may be
    /// behind another firewall, and no member can find a node whose gossip about it is lost.
    pub(super) fn doubt_new_address(&mut self) {
        if let Some(paths) = self.fallback.as_mut().filter(|_| !self.core.is_alone()) {
            paths.assume_local_fault();
        }
    }

    /// Returns how long to wait for the ack to a first ping on the fallback, which has to connect.
    /// That is zero without a fallback.
    pub(crate) fn fallback_timeout(&self, target: &Row<'_, A>) -> CompactDuration {
        let Some(paths) = &self.fallback else { return CompactDuration::ZERO };
        let longest_rtt = self.core.config.probe_timeout;
        let time = self.detector.ack_timeout(target, &self.core.config);
        let setup = if target.rtt.is_some() {
            // A longer estimate comes from a slow process.
            time.path_rtt.min(longest_rtt).saturating_mul(SETUP_RTTS)
        } else {
            // A subnet can span locations, so wait until a handshake could have measured the path.
            let rtt = target.address().and_then(|address| paths.handshake_rtt(address));
            rtt.unwrap_or_default().saturating_mul(SETUP_RTTS).max(longest_rtt)
        };
        // A relay pings again after half of its ack timeout, and a closed port should count then.
        setup.saturating_add(time.timeout.divided_by(4))
    }

    /// Returns until when an ack may arrive on the fallback, for the pings since `since`.
    pub(crate) fn fallback_ack_deadline(&self, target: &Row<'_, A>, since: Instant) -> Instant {
        let Some((paths, address)) = self.fallback.as_ref().zip(target.address()) else {
            return since;
        };
        let tried_at = paths.tried_at(address).unwrap_or(self.core.now);
        tried_at.max(since).saturating_add(self.fallback_timeout(target))
    }

    /// Returns whether a closed port at `address` may only be a firewall for the primary channel.
    /// If the fallback has yet to be tried, this tries it.
    pub(crate) fn may_be_firewalled(&mut self, address: A) -> bool {
        if self.fallback.is_some()
            && let Some(row) = self.live_row_at(address).and_then(|row| self.core.table.row(row))
            && let (id, wait) = (row.id, self.fallback_timeout(&row))
            && let Some(paths) = &mut self.fallback
        {
            return !paths.confirm_closed_port(address, id, wait, self.core.now);
        }
        false
    }

    fn live_row_at(&self, address: A) -> Option<RowId> {
        let is_there = |row: &Row<'_, A>| row.is_live() && row.address() == Some(address);
        self.core.table.next_matching_peer(0, &is_there).map(|(row, _)| row)
    }

    pub(crate) fn has_responded_on_fallback(&self, address: A) -> bool {
        self.fallback.as_ref().is_some_and(|paths| paths.has_fallback(address))
    }

    pub(super) fn fallback_deadline(&self) -> Instant {
        self.fallback.as_ref().map_or(Instant::MAX, |paths| paths.deadline())
    }

    pub(super) fn run_fallback_timer(&mut self) {
        let members = u32::try_from(self.core.table.live_count()).unwrap_or(u32::MAX);
        // Tests must leave space for the packets of the protocol.
        while self.core.can_send(self.core.outbox.max_len() / 2)
            && let Some(paths) = &mut self.fallback
            && let Some((address, id)) = paths.pop_due_test(members, self.core.now)
        {
            self.step_test(address, id);
        }
    }

    fn step_test(&mut self, address: A, id: NodeId) {
        let timeout = self.live_path(id).filter(|&(listed, _)| listed == address).map(|it| it.1);
        let Some(paths) = &mut self.fallback else { return };
        let Some(timeout) = timeout else { return paths.forget_member(address) };
        // A member that is asleep gets no ping, which ends the test.
        let ping = self.core.build_monitor_ping(id, self.core.now).ok();
        let next = ping.map(|(_, seq)| (seq, self.core.after(timeout)));
        if let Some(shape) = paths.step_test(address, next)
            && let Some((ping, _)) = ping
        {
            let overhead = self.core.crypto.packets.overhead_len() as u16;
            let padded_len = shape.len.saturating_sub(overhead);
            self.core.enqueue(OutgoingPacket { padded_len, channels: shape.channels, ..ping });
        }
    }

    /// Returns the address and the ack timeout of a live member.
    fn live_path(&self, id: NodeId) -> Option<(A, CompactDuration)> {
        let row = self.core.table.find_record(id).filter(|row| row.is_live())?;
        Some((row.address()?, self.detector.ack_timeout(row, &self.core.config).timeout))
    }
}

fn is_to_suspect<A>(outgoing: &OutgoingPacket<A>) -> bool {
    let Body::Message(Message::Ping(ping)) = outgoing.body else { return false };
    ping.known_state.is_some_and(|known| known.status == Status::Suspect)
}
