//! Questions to members, and their answers.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use regex_lite::RegexBuilder;
use swim_protocol::Instant;

use super::broadcasts::Subject;
use super::event::{Event, Query, QueryId};
use super::members::{Member, Row};
use super::recent::Recent;
use super::user_events::{TooLong, check_len};
use super::{Serf, encode_serf, forwarded};
use crate::wire::msgpack::{Items, Writer};
use crate::wire::serf::{self, Filter, Message, Response};
use crate::wire::stream::State;

/// Maximum length of an answer in bytes.
pub(super) const RESPONSE_LEN_MAX: usize = 1_024;
/// Maximum number of queries that wait for an answer of this member. Beyond it, the oldest is
/// forgotten.
const OPEN_MAX: usize = 128;
/// The time for answers, for each digit of the number of members.
const TIMEOUT_PER_DIGIT: Duration = Duration::from_millis(3_200);
/// Maximum memory for a regular expression, in bytes.
const EXPRESSION_LEN_MAX: usize = 1 << 14;
/// Maximum number of members that pass on an answer.
const RELAYS_MAX: usize = 5;

/// Which members a query is for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueryFilter {
    /// Their names; all if there are none.
    pub nodes: Vec<String>,
    /// Regular expressions for the values of tags, all of which must match.
    pub tags: BTreeMap<String, String>,
}

/// An answer was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RespondError {
    /// The query is not known, was answered, or its time is over.
    #[error("the query was answered, or its time is over")]
    Closed,
    /// The answer has more bytes than this.
    #[error("the answer has more than {0} bytes")]
    TooLong(usize),
}

/// Where to send the answers to a query.
#[derive(Clone, Debug)]
struct Asker {
    address: SocketAddr,
    name: Arc<str>,
    relay_factor: usize,
    deadline: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Queries {
    /// The numbers of recent queries.
    pub recent: Recent<u32>,
    /// Queries that the program can answer.
    open: BTreeMap<QueryId, Asker>,
    /// Own queries, with their ends, and the answers that have arrived.
    own: BTreeMap<QueryId, (Instant, BTreeSet<(String, bool)>)>,
}

impl Queries {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.own.values().map(|(deadline, _)| *deadline).min()
    }
}

impl Serf {
    /// Asks members, also this one. [`Event::Response`] has their answers, until
    /// [`Event::QueryEnd`].
    ///
    /// # Errors
    ///
    /// The query is too long. Nothing was sent.
    pub fn query(
        &mut self,
        name: &str,
        payload: &[u8],
        filter: &QueryFilter,
        now: Instant,
    ) -> Result<QueryId, TooLong> {
        let filters = filter.encode();
        check_len(name, &[payload, &filters].concat())?;
        let id = QueryId { time: self.queries.recent.clock.0, number: self.random.u32(..) };
        self.queries.recent.begin(id.time, false);
        let digits = self.members.0.len().checked_ilog10().unwrap_or_default().saturating_add(1);
        let timeout = TIMEOUT_PER_DIGIT.saturating_mul(digits);
        self.queries.own.insert(id, (now.after(timeout), BTreeSet::new()));
        let source = Arc::clone(&self.name);
        let Some(address) = self.members.get(&source).map(|row| row.address) else { return Ok(id) };
        let query = serf::Query {
            time: id.time,
            id: id.number,
            name,
            payload,
            source: &source,
            address,
            filters: Items::new(&filters).unwrap_or_default(),
            wants_ack: true,
            is_broadcast: true,
            relay_factor: 0,
            timeout,
        };
        let mut message = Vec::new();
        Message::Query(query).write(&mut Writer(&mut message));
        self.handle_query(query, &message, now);
        Ok(id)
    }

    /// Passes on a new query, and answers it if it is for this member.
    pub(super) fn handle_query(&mut self, query: serf::Query<'_>, message: &[u8], now: Instant) {
        if !self.queries.recent.insert(query.time, query.id) {
            return;
        }
        if query.is_broadcast {
            self.broadcasts.push(Subject::Query, forwarded(message));
        }
        // Answers go only to members: otherwise one packet could direct those of all members to any
        // address.
        match self.members.get(query.source).filter(|row| row.address == query.address) {
            Some(row) if row.is_proven => self.answer_query(query, now),
            Some(_) => self.hold_query(query.address, message, now),
            None => {}
        }
    }

    pub(super) fn answer_query(&mut self, query: serf::Query<'_>, now: Instant) {
        let id = QueryId { time: query.time, number: query.id };
        let asker = Asker {
            address: query.address,
            name: query.source.into(),
            relay_factor: usize::from(query.relay_factor).min(RELAYS_MAX),
            deadline: now.after(query.timeout),
        };
        let local = self.members.0.values().filter(|row| row.is_local);
        for name in fitting(query.filters, local.map(Row::member).collect()) {
            if query.wants_ack {
                self.send_response(id, &asker, &name, None);
            }
            if name == self.name {
                self.answer(id, query, asker.clone());
            }
        }
    }

    /// Answers by itself what Serf asks, and leaves the rest to the program.
    fn answer(&mut self, id: QueryId, query: serf::Query<'_>, asker: Asker) {
        if query.name.starts_with("_serf_") {
            let name = Arc::clone(&self.name);
            if let Some(answer) = self.answer_internal(query.name, query.payload) {
                self.send_response(id, &asker, &name, Some(&answer));
            }
            return;
        }
        if self.queries.open.len() >= OPEN_MAX {
            self.queries.open.pop_first();
        }
        self.queries.open.insert(id, asker);
        self.events.push_back(Event::Query(Query {
            id,
            name: query.name.to_owned(),
            payload: query.payload.to_vec(),
            source: query.source.to_owned(),
        }));
    }

    /// Answers an [`Event::Query`], once.
    ///
    /// # Errors
    ///
    /// The time for an answer is over, or the answer is too long. Nothing was sent.
    pub fn respond(
        &mut self,
        id: QueryId,
        payload: &[u8],
        now: Instant,
    ) -> Result<(), RespondError> {
        let name = Arc::clone(&self.name);
        let room = RESPONSE_LEN_MAX.saturating_sub(response(id, &name, Some(&[])).len());
        // Its length takes up to two bytes more.
        if payload.len().saturating_add(2) > room {
            return Err(RespondError::TooLong(room.saturating_sub(2)));
        }
        let asker = self.queries.open.remove(&id).filter(|asker| asker.deadline > now);
        let asker = asker.ok_or(RespondError::Closed)?;
        self.send_response(id, &asker, &name, Some(payload));
        Ok(())
    }

    /// Sends an answer, also through other members, if the query wants that.
    fn send_response(&mut self, id: QueryId, asker: &Asker, from: &str, payload: Option<&[u8]>) {
        let response = response(id, from, payload);
        let is_fit = |row: &Row| row.state == State::Alive && row.name != asker.name;
        let relays = self.members.random(&mut self.random, asker.relay_factor, is_fit);
        let relays: Vec<_> = relays.iter().map(|row| row.address).collect();
        let message = response.get(1..).unwrap_or_default();
        let relayed = encode_serf(&Message::Relay { to: asker.address, message });
        self.send(asker.address, &[response]);
        relays.iter().for_each(|relay| self.send(*relay, std::slice::from_ref(&relayed)));
    }

    /// An answer to an own query.
    pub(super) fn handle_answer(&mut self, response: Response<'_>) {
        let id = QueryId { time: response.time, number: response.id };
        let Some((_, answered)) = self.queries.own.get_mut(&id) else { return };
        let from = response.from.to_owned();
        // Answers that are relayed arrive several times.
        if answered.len() <= self.members.0.len().saturating_mul(2)
            && answered.insert((from.clone(), response.payload.is_some()))
        {
            let payload = response.payload.map(<[u8]>::to_vec);
            self.events.push_back(Event::Response { id, from, payload });
        }
    }

    pub(super) fn run_queries(&mut self, now: Instant) {
        let events = &mut self.events;
        self.queries.own.retain(|id, (deadline, _)| {
            events.extend((*deadline <= now).then_some(Event::QueryEnd(*id)));
            *deadline > now
        });
    }
}

fn response(id: QueryId, from: &str, payload: Option<&[u8]>) -> Vec<u8> {
    encode_serf(&Message::Response(Response { time: id.time, id: id.number, from, payload }))
}

/// The names of the members that fit all filters.
fn fitting(filters: Items<'_>, mut members: Vec<Member>) -> Vec<Arc<str>> {
    for filter in filters {
        match Filter::read(filter) {
            Some(Filter::Nodes(names)) => {
                members.retain(|it| names.into_iter().any(|name| name.text() == Ok(&*it.name)));
            }
            Some(Filter::Tag { name, expression }) => {
                let expression =
                    RegexBuilder::new(expression).size_limit(EXPRESSION_LEN_MAX).build();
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
                writer.text(name);
            });
            Writer(&mut filters).bytes(&nodes);
        }
        for (name, expression) in &self.tags {
            let mut tag = vec![1];
            let mut writer = Writer(&mut tag);
            writer.map(2).text("Expr").text(expression).text("Tag").text(name);
            Writer(&mut filters).bytes(&tag);
        }
        filters
    }
}
