//! Compares the range of a log that a peer advertises with the local copy, and decides whether to
//! fetch, verify or skip.
//!
//! An advertisement can be forged or delayed, even if it appears to come from the log's owner. The
//! only value that an attacker cannot guess is the ID of a request. The comparison therefore
//! follows three rules:
//!
//! 1. An unsolicited advertisement never changes data that was already read. It only identifies a
//!    peer to fetch from, or triggers a request to the owner.
//! 2. The owner's response to a request is authoritative.
//! 3. Copies of a state log that end at the same position must have the same contents.

/// Whether the local node reads a log, only tracks its length, or has given up on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LogReadMode {
    /// Nothing has been read. The end position comes from peers' advertisements and is only used
    /// for anti-entropy.
    #[default]
    Advertised,
    /// The local node has chosen a start position and reads the log from there.
    Reading,
    /// The log holds a member's state and does not fit in local memory.
    Oversized,
}

/// A summary of the local copy of a log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalCopySummary {
    pub stage: LogReadMode,
    /// The position up to which the local copy has no gaps.
    pub next: u64,
    /// A lower bound on the length of the original log, assuming that the local copy is correct.
    /// When handling a response, this is the bound from the time of the request.
    pub min_owner_end: u64,
    /// Whether this is a per-node state log whose start position is known but whose data has not
    /// started to arrive.
    pub is_unread: bool,
}

/// A peer's advertisement of its copy of a log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PeerAdvertisement {
    pub is_owner: bool,
    /// Whether the advertisement is the response to the latest request for this log.
    pub is_response: bool,
    /// Whether the local node may start reading the log at `first`.
    pub can_start_reading: bool,
    /// The position of the first byte that the peer stores.
    pub first: u64,
    /// The position up to which the peer has the log without gaps.
    pub next: u64,
    /// Whether all of the peer's records are complete and too old for the local node to deliver.
    pub is_old: bool,
    /// Whether the advertisement conflicts with the local contents: the end is the same but the
    /// hash differs, or the owner's log starts in the middle of a local record.
    pub has_conflict: bool,
}

/// The action to take in response to a peer's advertisement of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AdvertisementAction {
    /// Record the advertised end position for anti-entropy, without reading the log.
    TrackEnd,
    /// Start reading the log at the advertised position `first`.
    StartReading,
    /// Send a request to the peer, because it has data that this node lacks or knows where this
    /// node should start reading.
    Fetch,
    /// The peer cannot supply any of the missing data.
    NothingToFetch,
    /// The advertisement contradicts the local copy, so ask the owner which one is correct.
    Verify,
    /// The owner's response shows that the local copy is wrong, so resynchronize with the owner.
    Resync,
    /// The bytes before the advertised position `first` are lost, so continue from there.
    Skip,
}

/// Compares a peer's advertisement with the local copy of a log, and returns the action to take.
pub(crate) fn compare_advertisement(
    local: LocalCopySummary,
    remote: PeerAdvertisement,
) -> AdvertisementAction {
    let is_authoritative = remote.is_owner && remote.is_response;
    let is_shorter = (remote.is_owner || local.is_unread) && remote.next < local.min_owner_end;
    match local.stage {
        LogReadMode::Reading if (is_shorter || remote.has_conflict) && is_authoritative => {
            AdvertisementAction::Resync
        }
        LogReadMode::Reading if is_shorter || remote.has_conflict => AdvertisementAction::Verify,
        LogReadMode::Reading if local.next < remote.first && is_authoritative => {
            AdvertisementAction::Skip
        }
        // Only a response from the owner can declare data lost.
        LogReadMode::Reading if local.next < remote.first && !remote.is_owner => {
            AdvertisementAction::NothingToFetch
        }
        LogReadMode::Reading if local.next < remote.next => AdvertisementAction::Fetch,
        LogReadMode::Reading => AdvertisementAction::NothingToFetch,
        _ if remote.can_start_reading => AdvertisementAction::StartReading,
        _ if remote.is_old && remote.next != local.next => AdvertisementAction::TrackEnd,
        _ if remote.is_old || remote.is_response => AdvertisementAction::NothingToFetch,
        _ => AdvertisementAction::Fetch,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READ: LocalCopySummary = LocalCopySummary {
        stage: LogReadMode::Reading,
        next: 50,
        min_owner_end: 50,
        is_unread: false,
    };

    /// Returns an unsolicited advertisement from a member other than the owner.
    fn remote(first: u64, next: u64) -> PeerAdvertisement {
        PeerAdvertisement {
            is_owner: false,
            is_response: false,
            can_start_reading: false,
            first,
            next,
            is_old: false,
            has_conflict: false,
        }
    }

    /// Returns the actions for an advertisement from a third member and from the owner, first
    /// unsolicited and then as a response.
    fn actions(local: LocalCopySummary, remote: PeerAdvertisement) -> [AdvertisementAction; 4] {
        [(false, false), (true, false), (false, true), (true, true)].map(
            |(is_owner, is_response)| {
                compare_advertisement(local, PeerAdvertisement { is_owner, is_response, ..remote })
            },
        )
    }

    #[test]
    fn only_a_response_from_the_owner_changes_what_was_read() {
        use AdvertisementAction::*;
        let partial = LocalCopySummary { min_owner_end: 70, ..READ };
        let other_contents = PeerAdvertisement { has_conflict: true, ..remote(0, 50) };
        let table = [
            ("has more", READ, remote(0, 60), [Fetch; 4]),
            ("has as much", READ, remote(0, 50), [NothingToFetch; 4]),
            ("has less", READ, remote(0, 40), [NothingToFetch, Verify, NothingToFetch, Resync]),
            (
                "has dropped the next bytes",
                READ,
                remote(55, 60),
                [NothingToFetch, Fetch, NothingToFetch, Skip],
            ),
            ("ends within a record", partial, remote(0, 60), [Fetch, Verify, Fetch, Resync]),
            ("ends with that record", partial, remote(0, 70), [Fetch; 4]),
            ("other contents", READ, other_contents, [Verify, Verify, Verify, Resync]),
        ];
        for (name, local, remote, expected) in table {
            assert_eq!(actions(local, remote), expected, "{name}");
        }
    }

    #[test]
    fn an_unread_log_starts_only_at_a_requested_position() {
        use AdvertisementAction::*;
        let heard = |next| LocalCopySummary {
            stage: LogReadMode::Advertised,
            next,
            min_owner_end: next,
            is_unread: false,
        };
        let old = |next| PeerAdvertisement { is_old: true, ..remote(0, next) };
        let beginning = PeerAdvertisement { can_start_reading: true, ..remote(20, 60) };
        let table = [
            (
                "new messages",
                heard(0),
                remote(0, 60),
                [Fetch, Fetch, NothingToFetch, NothingToFetch],
            ),
            (
                "new messages behind old ones",
                heard(50),
                remote(0, 60),
                [Fetch, Fetch, NothingToFetch, NothingToFetch],
            ),
            ("only old messages", heard(0), old(50), [TrackEnd; 4]),
            ("only old messages, as before", heard(50), old(50), [NothingToFetch; 4]),
            ("fewer old messages", heard(50), old(40), [TrackEnd; 4]),
            ("a beginning", heard(50), beginning, [StartReading; 4]),
        ];
        for (name, local, remote, expected) in table {
            assert_eq!(actions(local, remote), expected, "{name}");
            let oversized = LocalCopySummary { stage: LogReadMode::Oversized, ..local };
            assert_eq!(actions(oversized, remote), expected, "{name}");
        }
    }

    /// The start position of a state log may rest on the claim of a single member.
    #[test]
    fn the_beginning_of_a_state_is_verified_if_any_member_has_less() {
        let local = LocalCopySummary { is_unread: true, ..READ };
        assert_eq!(compare_advertisement(local, remote(0, 40)), AdvertisementAction::Verify);
        assert_eq!(compare_advertisement(READ, remote(0, 40)), AdvertisementAction::NothingToFetch);
    }
}
