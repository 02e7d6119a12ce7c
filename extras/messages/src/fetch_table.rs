//! Tracks log downloads in progress: the missing byte ranges and the peers that can supply them.

use swim_protocol::unstable::CompactDuration;
use swim_protocol::{Instant, NodeId};

use crate::clock::Timestamp;
use crate::fetch_window::FetchWindow;
use crate::frame::{LogExtent, PullRequestId};
use crate::list::List;
use crate::log_id::LogId;
use crate::storage_backends::{Memory, PendingList};

/// A log download counts as stalled after this many requests yield no new data. A new download may
/// then replace it.
const STALLED_AFTER_ATTEMPTS: u8 = 4;

/// Upper bound of the backoff between two requests, unless the peer's retry timeout is longer.
const MAX_BACKOFF: CompactDuration = CompactDuration::from_secs(2);

/// Maximum number of out-of-order ranges tracked per log, on embedded targets and on servers. A
/// server has enough for the largest default window with every second packet reordered.
const MAX_RANGES_EMBEDDED: usize = 2;
const MAX_RANGES: usize = 128;

pub(crate) type RangeList<M> = <M as Memory>::List<ByteRange, MAX_RANGES_EMBEDDED, MAX_RANGES>;

/// A half-open range of log positions, `start..end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ByteRange {
    pub start: u64,
    pub end: u64,
}

/// A peer that can supply log data that the local node is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FetchSource {
    pub member: NodeId,
    /// The position up to which the peer has the log.
    pub next: u64,
}

/// The most recent pull request that was sent for a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PendingPull {
    pub to: NodeId,
    pub number: PullRequestId,
    /// The end position of the requested range.
    pub until: u64,
    /// Whether the request was smaller than the flow control window because the peer had no more
    /// data.
    pub is_source_limited: bool,
    /// In the initial request for a log, the age of the oldest records that this node wants.
    pub max_age: CompactDuration,
}

/// The state of an ongoing download of the missing bytes of one log.
#[derive(Debug)]
pub(crate) struct LogFetch<P> {
    pub log: LogId,
    /// Up to two peers, other than the owner, that have announced the missing bytes.
    sources: [Option<FetchSource>; 2],
    /// Whether the log is being fetched from a peer other than its owner.
    pub is_relayed: bool,
    /// The highest end position that any peer has announced.
    pub announced_end: u64,
    pub started_at: Instant,
    /// The ranges that were received out of order, sorted and non-overlapping.
    out_of_order: P,
    pub flow: FetchWindow,
    /// The outstanding request, or `None` while the fetch is waiting for an announcement.
    pub request: Option<PendingPull>,
    /// When to retransmit the request.
    pub deadline: Instant,
    /// Number of requests sent since new bytes last arrived.
    pub attempts: u8,
    /// If peers have already discarded the missing bytes, the lowest log position that those peers
    /// can still supply, and when the record before it was written.
    pub dropped_until: Option<(u64, Timestamp)>,
}

impl<P: List<ByteRange> + Default> LogFetch<P> {
    pub(crate) fn new(log: LogId, now: Instant) -> Self {
        Self {
            log,
            sources: [None; 2],
            is_relayed: false,
            announced_end: 0,
            started_at: now,
            out_of_order: P::default(),
            flow: FetchWindow::new(),
            request: None,
            deadline: now,
            attempts: 0,
            dropped_until: None,
        }
    }

    /// Returns the outstanding request if it was sent to `from` and has the given ID.
    pub(crate) fn matching_request(
        &self,
        from: NodeId,
        number: PullRequestId,
    ) -> Option<PendingPull> {
        self.request.filter(|request| (request.to, request.number) == (from, number))
    }

    /// Records a received range, and updates flow control if the range is a response to `request`.
    pub(crate) fn on_range_received(
        &mut self,
        request: Option<PendingPull>,
        range: ByteRange,
        now: Instant,
    ) {
        if let Some(request) = request {
            let is_last = range.end >= request.until;
            self.flow.on_packet_received(is_last, now);
            if is_last {
                self.flow.on_response_complete(request.is_source_limited, now);
            }
        }
        // If too many ranges are tracked already, this range will be requested again.
        let _ = self.insert_out_of_order_range(range);
    }

    /// Records that a peer has log data that this node lacks. The peer replaces whichever known
    /// download source has the least data.
    pub(crate) fn add_source(&mut self, source: FetchSource) {
        self.announced_end = self.announced_end.max(source.next);
        if source.member == self.log.owner {
            return;
        }
        self.retain_sources(|other| other.member != source.member);
        let [latest, second] = &mut self.sources;
        if latest.is_some_and(|latest| second.is_none_or(|second| latest.next >= second.next)) {
            core::mem::swap(latest, second);
        }
        if latest.is_none_or(|least| least.next <= source.next) {
            *latest = Some(source);
        }
    }

    /// Records that a peer has discarded the missing bytes, and has only the later `extent`.
    pub(crate) fn on_source_truncated(&mut self, extent: &LogExtent) {
        let start = (extent.first, extent.preceding_write);
        self.dropped_until = Some(self.dropped_until.map_or(start, |least| least.min(start)));
        self.announced_end = self.announced_end.max(extent.next);
    }

    /// Removes the sources for which `keep` returns `false`.
    pub(crate) fn retain_sources(&mut self, keep: impl Fn(&FetchSource) -> bool) {
        for source in &mut self.sources {
            source.take_if(|source| !keep(source));
        }
    }

    /// Returns `true` if no peer has announced data beyond `next`.
    pub(crate) fn is_caught_up(&self, next: u64) -> bool {
        self.announced_end <= next
    }

    /// Returns the peer to send the next request to, alternating between the two known sources.
    pub(crate) fn next_source(&self) -> Option<FetchSource> {
        let [latest, second] = self.sources;
        match self.attempts % 2 {
            0 => latest.or(second),
            _ => second.or(latest),
        }
    }

    /// Returns `true` if `range` has already been received out of order.
    pub(crate) fn has_received_range(&self, range: ByteRange) -> bool {
        let mut ranges = self.out_of_order.as_slice().iter();
        ranges.any(|held| held.start <= range.start && range.end <= held.end)
    }

    /// Adds a range that was received out of order, merging it with adjacent ranges. Returns
    /// `false` if too many ranges are tracked already.
    pub(crate) fn insert_out_of_order_range(&mut self, mut new: ByteRange) -> bool {
        let touches =
            |range: &ByteRange, new: &ByteRange| range.start <= new.end && new.start <= range.end;
        while let Some(position) =
            self.out_of_order.as_slice().iter().position(|old| touches(old, &new))
            && let Some(old) = self.out_of_order.remove(position)
        {
            new = ByteRange { start: new.start.min(old.start), end: new.end.max(old.end) };
        }
        let position =
            self.out_of_order.as_slice().partition_point(|range| range.start < new.start);
        self.out_of_order.insert(position, new).is_ok()
    }

    /// Removes the out-of-order ranges that are contiguous with the data before `next`, and returns
    /// the new end of the contiguous data.
    pub(crate) fn take_contiguous_ranges(&mut self, mut next: u64) -> u64 {
        while let Some(first) = self.out_of_order.as_slice().first()
            && first.start <= next
        {
            next = next.max(first.end);
            let _ = self.out_of_order.remove(0);
        }
        next
    }

    /// Returns the end of the highest out-of-order range, or 0 if there is none.
    pub(crate) fn highest_out_of_order_end(&self) -> u64 {
        self.out_of_order.as_slice().last().map_or(0, |range| range.end)
    }

    /// Returns the missing ranges between `next` and `end`, in order. On a path that drops large
    /// packets, the ranges are split so that each fits in a small packet.
    pub(crate) fn missing_ranges(&self, next: u64, end: u64) -> impl Iterator<Item = ByteRange> {
        let ranges = self.out_of_order.as_slice().iter();
        let starts = core::iter::once(next).chain(ranges.clone().map(|range| range.end));
        let ends = ranges.map(|range| range.start).chain([u64::MAX]);
        let missing_ranges =
            starts.zip(ends).map(move |(start, until)| ByteRange { start, end: until.min(end) });
        let max_len = u64::from(self.flow.max_chunk_len);
        missing_ranges.flat_map(move |ByteRange { mut start, end }| {
            core::iter::from_fn(move || {
                let range = ByteRange { start, end: end.min(start.saturating_add(max_len)) };
                start = range.end;
                (range.start < range.end).then_some(range)
            })
        })
    }

    /// Returns the log position at which a request from `next` must end to fetch `missing` new
    /// bytes, skipping ranges that have already arrived.
    pub(crate) fn request_end_position(&self, missing: u64, next: u64) -> u64 {
        let mut end = next.saturating_add(missing);
        for range in self.out_of_order.as_slice() {
            if range.start >= end {
                break;
            }
            end = end.saturating_add(range.end.saturating_sub(range.start));
        }
        end
    }

    /// Counts a request attempt and starts its retransmission timer.
    pub(crate) fn start_retry_timer(&mut self, retry: CompactDuration, now: Instant) {
        self.deadline = now.saturating_add(self.backoff(retry));
        self.attempts = self.attempts.saturating_add(1);
    }

    /// Returns how long to wait for a response before retransmitting. The delay is 1, 1, 2, 2, 4, 4
    /// and from then on 8 times `retry`, capped at [`MAX_BACKOFF`].
    fn backoff(&self, retry: CompactDuration) -> CompactDuration {
        let backoff = retry.saturating_mul(1 << (self.attempts / 2).min(3));
        backoff.min(retry.max(MAX_BACKOFF))
    }
}

/// All fetches in progress, at most one per log.
#[derive(Default)]
pub(crate) struct FetchTable<M: Memory>(PendingList<M, LogFetch<RangeList<M>>>);

impl<M: Memory> FetchTable<M> {
    pub(crate) fn get(&self, log: LogId) -> Option<&LogFetch<RangeList<M>>> {
        self.0.as_slice().iter().find(|fetch| fetch.log == log)
    }

    pub(crate) fn get_mut(&mut self, log: LogId) -> Option<&mut LogFetch<RangeList<M>>> {
        self.0.as_mut_slice().iter_mut().find(|fetch| fetch.log == log)
    }

    /// Starts a fetch for `log` unless one is in progress already. If the table is full, evicts a
    /// stalled fetch, or returns `false` if no fetch is stalled.
    pub(crate) fn try_start_fetch(&mut self, log: LogId, now: Instant) -> bool {
        if self.get(log).is_some() {
            return true;
        }
        if self.0.is_full() {
            let fetches = self.0.as_slice().iter().enumerate();
            let stalled = fetches.max_by_key(|(_, fetch)| fetch.attempts);
            let stalled = stalled.filter(|(_, fetch)| fetch.attempts > STALLED_AFTER_ATTEMPTS);
            let _ = stalled.map(|(position, _)| position).and_then(|it| self.0.remove(it));
        }
        self.0.push(LogFetch::new(log, now)).is_ok()
    }

    pub(crate) fn remove(&mut self, log: LogId) -> Option<LogFetch<RangeList<M>>> {
        let position = self.0.as_slice().iter().position(|fetch| fetch.log == log)?;
        self.0.remove(position)
    }

    /// Discards the out-of-order ranges of a log.
    pub(crate) fn clear_out_of_order(&mut self, log: LogId) {
        if let Some(fetch) = self.get_mut(log) {
            fetch.out_of_order.reset();
        }
    }

    /// Returns the fetch whose outstanding request was sent to `member` with the given ID.
    pub(crate) fn find_by_request(
        &self,
        member: NodeId,
        number: PullRequestId,
    ) -> Option<&LogFetch<RangeList<M>>> {
        self.0.as_slice().iter().find(|fetch| fetch.matching_request(member, number).is_some())
    }

    /// Returns `true` if no fetch is in progress.
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the logs that are being fetched.
    pub(crate) fn logs(&self) -> impl Iterator<Item = LogId> {
        self.0.as_slice().iter().map(|fetch| fetch.log)
    }

    /// Returns the number of fetches that have an outstanding request.
    pub(crate) fn in_flight_count(&self) -> usize {
        let fetches = self.0.as_slice().iter();
        fetches.filter(|fetch| fetch.request.is_some()).count()
    }

    /// Returns the fetch with the earliest deadline. If `is_busy` is set, only fetches with an
    /// outstanding request are considered.
    pub(crate) fn earliest_due_fetch(&self, is_busy: bool) -> Option<&LogFetch<RangeList<M>>> {
        let fetches = self.0.as_slice().iter();
        let fetches = fetches.filter(|fetch| fetch.request.is_some() || !is_busy);
        fetches.min_by_key(|fetch| fetch.deadline)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log_id::LogKind;

    fn fetch() -> LogFetch<heapless::Vec<ByteRange, 3, u8>> {
        let (owner, kind) = (NodeId::new(1), LogKind::Broadcast);
        let log = LogId { owner, generation: 0, instance: 0, kind };
        LogFetch::new(log, Instant::ZERO)
    }

    fn range((start, end): (u64, u64)) -> ByteRange {
        ByteRange { start, end }
    }

    #[test]
    fn ranges_in_any_order_leave_the_right_gaps() {
        let mut fetch = fetch();
        for new in [(50, 60), (20, 30), (30, 40), (70, 80), (55, 65)] {
            assert!(fetch.insert_out_of_order_range(range(new)));
        }
        assert!(!fetch.insert_out_of_order_range(range((90, 95))), "three are the maximum");
        let missing_ranges: Vec<_> = fetch.missing_ranges(10, 90).collect();
        assert_eq!(missing_ranges, [(10, 20), (40, 50), (65, 70), (80, 90)].map(range));
        assert_eq!(fetch.take_contiguous_ranges(15), 15);
        assert_eq!(fetch.take_contiguous_ranges(20), 40);
        assert_eq!(fetch.missing_ranges(40, 45).collect::<Vec<_>>(), [range((40, 45))]);
        assert_eq!(fetch.take_contiguous_ranges(66), 66);
        assert_eq!(fetch.highest_out_of_order_end(), 80);
    }

    #[test]
    fn sources_alternate_and_the_one_with_least_data_is_replaced() {
        let mut fetch = fetch();
        let [a, b, c] = [2, 3, 4].map(NodeId::new);
        fetch.add_source(FetchSource { member: a, next: 10 });
        fetch.add_source(FetchSource { member: b, next: 20 });
        fetch.add_source(FetchSource { member: b, next: 25 });
        let sources = |fetch: &mut LogFetch<_>| {
            [0, 1].map(|attempts| {
                fetch.attempts = attempts;
                fetch.next_source().map(|source| source.member)
            })
        };
        assert_eq!(sources(&mut fetch), [Some(b), Some(a)]);
        fetch.add_source(FetchSource { member: c, next: 5 });
        assert!(!sources(&mut fetch).contains(&Some(c)));
        fetch.add_source(FetchSource { member: c, next: 15 });
        assert!(!sources(&mut fetch).contains(&Some(a)));
        fetch.retain_sources(|source| source.next > 25);
        assert_eq!(fetch.next_source(), None);
        assert!(fetch.is_caught_up(25) && !fetch.is_caught_up(24));
    }
}
