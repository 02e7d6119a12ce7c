//! The anti-amplification budget (compare QUIC, RFC 9000, section 8.1).
//!
//! The source address of a datagram may be spoofed, and the addresses in it may belong to a third
//! party. Every packet therefore names its [`Payer`] when it is queued, and a packet that a
//! datagram has triggered is limited to an [`Allowance`] from that datagram's budget.

use core::cell::Cell;

/// The pings that a cleartext datagram triggers may total this multiple of its length.
const MAX_AMPLIFICATION: u32 = 4;

/// Who pays for an outgoing packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Payer {
    /// This node, so the length is not limited. Either a timer or a command has triggered the
    /// packet, or it goes to an address that a cookie, a sequence number or the key has verified.
    Local,
    /// A received datagram, which may be forged.
    Datagram(Allowance),
}

impl Payer {
    /// Returns the maximum length of the packet, in bytes.
    pub(crate) const fn max_len(self) -> u16 {
        match self {
            Self::Local => u16::MAX,
            Self::Datagram(allowance) => allowance.0,
        }
    }

    /// Adds the allowance of a further datagram from the same address.
    pub(crate) const fn credit(&mut self, more: Allowance) {
        if let Self::Datagram(allowance) = self {
            allowance.0 = allowance.0.saturating_add(more.0);
        }
    }

    /// Charges a packet of `len` bytes, and keeps the rest of the allowance for further packets.
    pub(crate) const fn charge(&mut self, len: u16) {
        if let Self::Datagram(allowance) = self {
            allowance.0 = allowance.0.saturating_sub(len);
        }
    }
}

/// The maximum length of a packet that has been charged to an [`AmplificationBudget`]. It can be
/// kept for a packet that is sent later.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Allowance(u16);

impl Allowance {
    /// An allowance that is too small for any packet.
    pub(crate) const NONE: Self = Self(0);

    /// Returns the maximum length of the packet, in bytes.
    pub(crate) const fn max_len(self) -> u16 {
        self.0
    }
}

/// What one received datagram may still trigger: one reply of its own length, and pings to the
/// addresses that it names.
pub(crate) struct AmplificationBudget {
    reply: Cell<Allowance>,
    ping_bytes: Cell<u32>,
}

impl AmplificationBudget {
    /// Creates the budget of a datagram of `len` bytes. The pings for an encrypted datagram are not
    /// limited, because its author has the key and could send to any address itself. A replay can
    /// repeat those pings, but only to the addresses that the author named.
    pub(crate) const fn new(len: u16, is_encrypted: bool) -> Self {
        let ping_bytes =
            if is_encrypted { u32::MAX } else { (len as u32).saturating_mul(MAX_AMPLIFICATION) };
        Self { reply: Cell::new(Allowance(len)), ping_bytes: Cell::new(ping_bytes) }
    }

    /// Creates a budget that has only the reply that an earlier datagram has paid for.
    pub(crate) const fn for_deferred_reply(allowance: Allowance) -> Self {
        Self { reply: Cell::new(allowance), ping_bytes: Cell::new(0) }
    }

    /// Charges the reply. Later calls return [`Allowance::NONE`].
    pub(crate) fn take_reply(&self) -> Allowance {
        self.reply.replace(Allowance::NONE)
    }

    /// Charges `count` pings of `len` bytes each, and returns the allowance for each of them.
    /// Returns `None` and charges nothing if they do not fit.
    pub(crate) fn take_pings(&self, count: u8, len: u16) -> Option<Allowance> {
        let total = u32::from(len).saturating_mul(count.into());
        self.ping_bytes.set(self.ping_bytes.get().checked_sub(total)?);
        Some(Allowance(len))
    }
}

#[cfg(test)]
impl Allowance {
    pub(crate) const fn new(len: u16) -> Self {
        Self(len)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_datagram_pays_for_one_reply() {
        for is_encrypted in [false, true] {
            let budget = AmplificationBudget::new(40, is_encrypted);
            assert_eq!([budget.take_reply(), budget.take_reply()], [Allowance(40), Allowance(0)]);
        }
    }

    #[test]
    fn a_cleartext_datagram_pays_for_pings_of_four_times_its_length() {
        let budget = AmplificationBudget::new(40, false);
        assert_eq!(budget.take_pings(3, 50), Some(Allowance(50)));
        assert_eq!(budget.take_pings(1, 11), None);
        assert_eq!(budget.take_pings(1, 10), Some(Allowance(10)));
        assert_eq!(AmplificationBudget::new(40, true).take_pings(9, 50), Some(Allowance(50)));
    }
}
