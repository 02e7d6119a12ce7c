//! Tracks the queries that this node has sent, and which members have not responded yet.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use swim_protocol::{Instant, NodeId};

use crate::event::SendError;
use crate::messages::Messages;
use crate::storage_backends::Memory;

/// The first and the longest wait before the members that have not responded are polled.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(200);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(2);
/// The number of members that a query polls in one round, so that polls do not fill the outbox.
const MAX_POLLS: usize = 1_024;

/// Maximum number of queries that can be awaiting responses at the same time.
const MAX_OPEN_QUERIES: usize = 1_024;

/// The queries that this node has sent, keyed by the sequence number in their
/// [`QueryRequest`](crate::QueryRequest).
#[derive(Clone, Debug)]
pub struct Queries<C>(BTreeMap<u32, Query<C>>);

/// A query that has been sent, with the members that have not responded to it.
///
/// The query completes as soon as every member has either responded or been reported dead or left
/// by the membership protocol. A query to 1,000 members therefore takes as long as the slowest
/// response, rather than a fixed time.
#[derive(Clone, Debug)]
pub struct Query<C> {
    /// The live members that have not responded.
    pub missing: BTreeSet<NodeId>,
    /// The members that died, left or restarted without responding.
    pub gone: BTreeSet<NodeId>,
    deadline: Instant,
    poll_at: Instant,
    poll_interval: Duration,
    /// Where the next round of polls starts.
    last_polled: NodeId,
    /// Passes responses to the application. It is dropped when no more responses can arrive.
    sink: Option<C>,
}

impl<C> Default for Queries<C> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<C> Queries<C> {
    /// Checks that another query can be opened. Call this method before sending the query.
    ///
    /// # Errors
    ///
    /// Returns [`SendError::TooManyOpen`] if 1,024 queries are already awaiting responses.
    pub fn check_capacity(&self) -> Result<(), SendError> {
        let open = self.0.values().filter(|query| query.sink.is_some()).count();
        if open < MAX_OPEN_QUERIES { Ok(()) } else { Err(SendError::TooManyOpen) }
    }

    /// Starts waiting for responses from `members` for `timeout`. The query is kept, even after
    /// it completes, until [`remove`](Self::remove) is called.
    pub fn open(
        &mut self,
        seq: u32,
        members: impl IntoIterator<Item = NodeId>,
        timeout: Duration,
        sink: C,
        now: Instant,
    ) {
        let (missing, gone) = (members.into_iter().collect(), BTreeSet::new());
        let mut query = Query {
            missing,
            gone,
            deadline: now.saturating_add(timeout),
            poll_at: now.saturating_add(MIN_POLL_INTERVAL),
            poll_interval: MIN_POLL_INTERVAL,
            last_polled: NodeId::new(0),
            sink: Some(sink),
        };
        query.close_if_complete();
        self.0.insert(seq, query);
    }

    /// Returns the query with the given sequence number, whether it is still open or has completed.
    pub fn get(&self, seq: u32) -> Option<&Query<C>> {
        self.0.get(&seq)
    }

    /// Removes the query with the given sequence number.
    pub fn remove(&mut self, seq: u32) {
        self.0.remove(&seq);
    }

    /// Handles a response to a query. If the response was expected, `accept` is called to pass it
    /// to the application. If `accept` returns `false` because it has no space for the response,
    /// the member still counts as missing.
    pub fn handle_response(&mut self, (seq, from): (u32, NodeId), accept: impl FnOnce(&C) -> bool) {
        let Some(query) = self.0.get_mut(&seq) else { return };
        if query.missing.contains(&from) && query.sink.as_ref().is_some_and(accept) {
            query.missing.remove(&from);
            query.close_if_complete();
        }
    }

    /// Stops waiting for a member that has died, left or restarted.
    pub fn handle_member_gone(&mut self, member: NodeId) {
        for query in self.0.values_mut().filter(|query| query.sink.is_some()) {
            query.gone.extend(query.missing.take(&member));
            query.close_if_complete();
        }
    }

    /// Returns when to call [`handle_timeout`](Self::handle_timeout) next, or `None` if no query is
    /// open.
    pub fn poll_timeout(&self) -> Option<Instant> {
        let open = self.0.values().filter(|query| query.sink.is_some());
        open.map(|query| query.deadline.min(query.poll_at)).min()
    }

    /// Closes the queries whose deadline has passed, and [polls](Messages::poll_member) the members
    /// whose responses are overdue.
    pub fn handle_timeout<M: Memory>(&mut self, messages: &mut Messages<M>, now: Instant) {
        let mut overdue = BTreeSet::new();
        for query in self.0.values_mut().filter(|query| query.sink.is_some()) {
            if query.deadline <= now {
                query.sink = None;
            } else if query.poll_at <= now {
                let (missing, start) = (&query.missing, query.last_polled);
                for &member in missing.range(start..).chain(missing.range(..start)).take(MAX_POLLS)
                {
                    overdue.insert(member);
                    query.last_polled = member;
                }
                query.poll_at = now.saturating_add(query.poll_interval);
                query.poll_interval = query.poll_interval.saturating_mul(2).min(MAX_POLL_INTERVAL);
            }
        }
        overdue.into_iter().for_each(|member| messages.poll_member(member));
    }

    /// Closes all open queries.
    pub fn close_all(&mut self) {
        self.0.values_mut().for_each(|query| query.sink = None);
    }
}

impl<C> Query<C> {
    fn close_if_complete(&mut self) {
        self.sink.take_if(|_| self.missing.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use core::cell::RefCell;
    use std::rc::Rc;

    use super::*;

    const DEADLINE: Instant = Instant::from_secs(10);

    /// The members whose responses have arrived. The query is closed when it no longer holds a
    /// reference to this list.
    type Responses = Rc<RefCell<Vec<u64>>>;

    fn query(queries: &mut Queries<Responses>, seq: u32, members: &[u64]) -> Responses {
        let responses = Responses::default();
        let members = members.iter().copied().map(NodeId::new);
        queries.open(seq, members, Duration::from_secs(10), Rc::clone(&responses), Instant::ZERO);
        responses
    }

    fn respond(queries: &mut Queries<Responses>, seq: u32, from: u64) {
        queries.handle_response((seq, NodeId::new(from)), |responses| {
            responses.borrow_mut().push(from);
            true
        });
    }

    fn is_closed(responses: &Responses) -> bool {
        Rc::strong_count(responses) == 1
    }

    #[test]
    fn a_query_takes_one_response_per_member_and_closes_after_the_last() {
        let mut queries = Queries::default();
        let responses = query(&mut queries, 7, &[1, 2, 3]);
        for (seq, from) in [(7, 1), (7, 1), (7, 9), (8, 2), (7, 3)] {
            respond(&mut queries, seq, from);
        }
        assert_eq!((responses.borrow().as_slice(), is_closed(&responses)), (&[1, 3][..], false));
        queries.handle_member_gone(NodeId::new(2));
        assert!(is_closed(&responses));
        assert_eq!(queries.get(7).unwrap().gone, BTreeSet::from([NodeId::new(2)]));
        assert_eq!(queries.poll_timeout(), None);
        assert!(is_closed(&query(&mut queries, 8, &[])), "nothing to wait for");
    }

    #[test]
    fn a_rejected_response_stays_missing_until_the_deadline() {
        let mut queries = Queries::default();
        let responses = query(&mut queries, 7, &[1]);
        queries.handle_response((7, NodeId::new(1)), |_| false);
        let (config, memory) = (crate::MessagesConfig::lan(), crate::HeapMemory::default());
        let mut messages = Messages::new(config, memory, (NodeId::new(9), 0), 1, Instant::ZERO);
        while let Some(at) = queries.poll_timeout().filter(|&at| at < DEADLINE) {
            queries.handle_timeout(&mut messages, at);
        }
        assert_eq!(queries.poll_timeout(), Some(DEADLINE));
        queries.handle_timeout(&mut messages, DEADLINE);
        assert!(is_closed(&responses));
        respond(&mut queries, 7, 1);
        assert_eq!(queries.get(7).unwrap().missing, BTreeSet::from([NodeId::new(1)]));
        queries.remove(7);
        assert!(queries.get(7).is_none());
    }

    #[test]
    fn open_queries_are_limited() {
        let mut queries = Queries::default();
        for seq in 0..MAX_OPEN_QUERIES as u32 {
            assert_eq!(queries.check_capacity(), Ok(()));
            query(&mut queries, seq, &[1]);
        }
        assert_eq!(queries.check_capacity(), Err(SendError::TooManyOpen));
        respond(&mut queries, 3, 1);
        assert_eq!(queries.check_capacity(), Ok(()));
    }
}
