//! Sends Serf queries, and handles incoming queries and responses.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use regex_lite::RegexBuilder;
use swim_protocol::Instant;

use super::broadcast_queue::BroadcastSubject;
use super::dedup::DedupBuffer;
use super::event::{Event, Query, QueryId};
use super::member_table::{Member, MemberRow};
use super::user_events::{PayloadTooLong, check_payload_len};
use super::{Serf, encode_serf_message, wrap_in_user_message};
use crate::wire::msgpack::{ValueSeq, Writer};
use crate::wire::serf::{self, Filter, Message, Response};
use crate::wire::stream::NodeState;

/// The maximum length of an encoded query response in bytes.
pub(super) const MAX_RESPONSE_LEN: usize = 1_024;
/// The maximum number of incoming queries that await a response from the application. At the limit,
/// the oldest query is dropped.
const MAX_INCOMING_QUERIES: usize = 128;
/// The base query timeout. It is multiplied by the number of digits in the member count, so the
/// timeout grows logarithmically with the cluster size.
const TIMEOUT_PER_DIGIT: Duration = Duration::from_millis(3_200);
/// The maximum size of a compiled regular expression in bytes.
const MAX_REGEX_SIZE: usize = 1 << 14;
/// The maximum number of members through which a response is relayed.
const MAX_RELAY_FACTOR: usize = 5;

/// Selects the members that a query is addressed to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryFilter {
    /// The names of the members to query. If the list is empty, any name matches.
    pub nodes: Vec<String>,
    /// A regular expression for each tag key. A member is only queried if all of them match its tag
    /// values.
    pub tags: BTreeMap<String, String>,
}

/// The error returned by [`Serf::respond`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RespondError {
    /// The query is unknown, has expired, or has already been responded to.
    #[error("the query has expired or has already been responded to")]
    Closed,
    /// The payload is longer than this limit in bytes.
    #[error("the response exceeds {0} bytes")]
    TooLong(usize),
}

/// The sender of a query, and how and by when to respond to it.
#[derive(Clone, Debug)]
struct QueryOrigin {
    address: SocketAddr,
    name: Arc<str>,
    relay_factor: usize,
    deadline: Instant,
}

#[derive(Debug, Default)]
pub(super) struct QueryState {
    /// The IDs of recent queries, for deduplication.
    pub recent: DedupBuffer<u32>,
    /// Incoming queries that the application can still respond to.
    incoming: BTreeMap<QueryId, QueryOrigin>,
    /// Queries that this member sent, each with its deadline and the acks and responses received so
    /// far.
    outgoing: BTreeMap<QueryId, (Instant, BTreeSet<(String, bool)>)>,
}

impl QueryState {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.outgoing.values().map(|(deadline, _)| *deadline).min()
    }
}

impl Serf {
    /// Sends a query to all members that match `filter`, including this member. Acks and responses
    /// are reported as [`Event::Response`] until [`Event::QueryEnd`].
    ///
    /// # Errors
    ///
    /// Returns [`PayloadTooLong`] if the name, payload and encoded filter together exceed 512
    /// bytes. In that case, nothing is sent.
    pub fn query(
        &mut self,
        name: &str,
        payload: &[u8],
        filter: &QueryFilter,
        now: Instant,
    ) -> Result<QueryId, PayloadTooLong> {
        let filters = filter.encode();
        check_payload_len(name, &[payload, &filters].concat())?;
        let id = QueryId { time: self.queries.recent.clock.0, number: self.random.u32(..) };
        self.queries.recent.ignore_older_than(id.time, false);
        let digits = self.members.0.len().checked_ilog10().unwrap_or_default().saturating_add(1);
        let timeout = TIMEOUT_PER_DIGIT.saturating_mul(digits);
        self.queries.outgoing.insert(id, (now.saturating_add(timeout), BTreeSet::new()));
        let source = Arc::clone(&self.name);
        let Some(address) = self.members.get(&source).map(|row| row.address) else { return Ok(id) };
        let query = serf::Query {
            time: id.time,
            id: id.number,
            name,
            payload,
            source: &source,
            address,
            filters: ValueSeq::new(&filters).unwrap_or_default(),
            wants_ack: true,
            is_broadcast: true,
            relay_factor: 0,
            timeout,
        };
        let mut message = Vec::new();
        Message::Query(query).write(&mut Writer(&mut message));
        self.handle_incoming_query(query, &message, now);
        Ok(id)
    }

    /// Gossips a query that has not been seen before, and processes it once the sender's address is
    /// verified.
    pub(super) fn handle_incoming_query(
        &mut self,
        query: serf::Query<'_>,
        message: &[u8],
        now: Instant,
    ) {
        if !self.queries.recent.insert_if_new(query.time, query.id) {
            return;
        }
        if query.is_broadcast {
            self.broadcasts.push(BroadcastSubject::Query, wrap_in_user_message(message));
        }
        // Only respond to known members, or else a single forged packet could direct the responses
        // of the whole cluster to any address.
        match self.members.get(query.source).filter(|row| row.address == query.address) {
            Some(row) if row.is_verified => self.process_verified_query(query, now),
            Some(_) => self.defer_query_until_verified(query.address, message, now),
            None => {}
        }
    }

    pub(super) fn process_verified_query(&mut self, query: serf::Query<'_>, now: Instant) {
        let id = QueryId { time: query.time, number: query.id };
        let origin = QueryOrigin {
            address: query.address,
            name: query.source.into(),
            relay_factor: usize::from(query.relay_factor).min(MAX_RELAY_FACTOR),
            deadline: now.saturating_add(query.timeout),
        };
        let local = self.members.0.values().filter(|row| row.is_local);
        for name in matching_member_names(query.filters, local.map(MemberRow::to_member).collect())
        {
            if query.wants_ack {
                self.send_response(id, &origin, &name, None);
            }
            if name == self.name {
                self.dispatch_query(id, query, origin.clone());
            }
        }
    }

    /// Responds to Serf's internal queries, and passes all other queries to the application.
    fn dispatch_query(&mut self, id: QueryId, query: serf::Query<'_>, origin: QueryOrigin) {
        if query.name.starts_with("_serf_") {
            let name = Arc::clone(&self.name);
            if let Some(payload) = self.handle_internal_query(query.name, query.payload) {
                self.send_response(id, &origin, &name, Some(&payload));
            }
            return;
        }
        if self.queries.incoming.len() >= MAX_INCOMING_QUERIES {
            self.queries.incoming.pop_first();
        }
        self.queries.incoming.insert(id, origin);
        self.events.push_back(Event::Query(Query {
            id,
            name: query.name.to_owned(),
            payload: query.payload.to_vec(),
            source: query.source.to_owned(),
        }));
    }

    /// Responds to an [`Event::Query`]. Each query accepts only one response.
    ///
    /// # Errors
    ///
    /// Returns [`RespondError::Closed`] if the query has expired or has already been responded to,
    /// and [`RespondError::TooLong`] if the payload is too long. In both cases, nothing is sent.
    pub fn respond(
        &mut self,
        id: QueryId,
        payload: &[u8],
        now: Instant,
    ) -> Result<(), RespondError> {
        let name = Arc::clone(&self.name);
        let capacity = MAX_RESPONSE_LEN.saturating_sub(encode_response(id, &name, Some(&[])).len());
        // The payload's length prefix takes up to two more bytes.
        if payload.len().saturating_add(2) > capacity {
            return Err(RespondError::TooLong(capacity.saturating_sub(2)));
        }
        let origin = self.queries.incoming.remove(&id).filter(|origin| origin.deadline > now);
        let origin = origin.ok_or(RespondError::Closed)?;
        self.send_response(id, &origin, &name, Some(payload));
        Ok(())
    }

    /// Sends an ack or a response to the query's sender, both directly and through as many relays
    /// as the query requested.
    fn send_response(
        &mut self,
        id: QueryId,
        origin: &QueryOrigin,
        from: &str,
        payload: Option<&[u8]>,
    ) {
        let response = encode_response(id, from, payload);
        let is_eligible =
            |row: &MemberRow| row.state == NodeState::Alive && row.name != origin.name;
        let relays = self.members.choose_random(&mut self.random, origin.relay_factor, is_eligible);
        let relays: Vec<_> = relays.iter().map(|row| row.address).collect();
        let message = response.get(1..).unwrap_or_default();
        let relayed = encode_serf_message(&Message::Relay { to: origin.address, message });
        self.send(origin.address, &[response]);
        relays.iter().for_each(|relay| self.send(*relay, std::slice::from_ref(&relayed)));
    }

    /// Handles an ack or a response to a query that this member sent.
    pub(super) fn handle_query_response(&mut self, response: Response<'_>) {
        let id = QueryId { time: response.time, number: response.id };
        let Some((_, responders)) = self.queries.outgoing.get_mut(&id) else { return };
        let from = response.from.to_owned();
        // Ignore duplicates, because relayed responses arrive more than once.
        if responders.len() <= self.members.0.len().saturating_mul(2)
            && responders.insert((from.clone(), response.payload.is_some()))
        {
            let payload = response.payload.map(<[u8]>::to_vec);
            self.events.push_back(Event::Response { id, from, payload });
        }
    }

    pub(super) fn expire_queries(&mut self, now: Instant) {
        let events = &mut self.events;
        self.queries.outgoing.retain(|id, (deadline, _)| {
            events.extend((*deadline <= now).then_some(Event::QueryEnd(*id)));
            *deadline > now
        });
    }
}

fn encode_response(id: QueryId, from: &str, payload: Option<&[u8]>) -> Vec<u8> {
    encode_serf_message(&Message::Response(Response {
        time: id.time,
        id: id.number,
        from,
        payload,
    }))
}

/// Returns the names of the members that match all filters.
fn matching_member_names(filters: ValueSeq<'_>, mut members: Vec<Member>) -> Vec<Arc<str>> {
    for filter in filters {
        match Filter::read(filter) {
            Some(Filter::Nodes(names)) => {
                members.retain(|it| names.into_iter().any(|name| name.as_str() == Ok(&*it.name)));
            }
            Some(Filter::Tag { name, expression }) => {
                let expression = RegexBuilder::new(expression).size_limit(MAX_REGEX_SIZE).build();
                let Ok(expression) = expression else { return Vec::new() };
                members.retain(|it| expression.is_match(it.tags.get(name).unwrap_or_default()));
            }
            None => return Vec::new(),
        }
    }
    members.into_iter().map(|member| member.name).collect()
}

impl QueryFilter {
    fn encode(&self) -> Vec<u8> {
        let (mut filters, mut nodes) = (Vec::new(), vec![0]);
        if !self.nodes.is_empty() {
            let mut writer = Writer(&mut nodes);
            writer.array(self.nodes.len());
            self.nodes.iter().for_each(|name| {
                writer.string(name);
            });
            Writer(&mut filters).bytes(&nodes);
        }
        for (name, expression) in &self.tags {
            let mut tag = vec![1];
            let mut writer = Writer(&mut tag);
            writer.map(2).string("Expr").string(expression).string("Tag").string(name);
            Writer(&mut filters).bytes(&tag);
        }
        filters
    }
}
