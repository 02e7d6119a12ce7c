//! Outgoing queries and their responses.

use std::collections::BTreeSet;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_core::Stream;
use swim_messages::LamportTime;
use swim_protocol::NodeId;
use swim_tokio::MemberInfo;

use crate::mailbox::{self, Receiver, Sender};
use crate::shared::Shared;
use crate::shared::message::{Response, SendError};
use crate::shared::messaging::or_placeholder;

/// The messaging layer's record of a query that is in progress.
type OpenQuery = swim_messages::Query<Sender<Response>>;

/// A query in progress, which yields responses as they arrive. Created by
/// [`Cluster::query`](crate::Cluster::query).
#[derive(Debug)]
pub struct Query {
    responses: Receiver<Response>,
    seq: u32,
    pub(crate) time: Option<LamportTime>,
    unsupported: Vec<NodeId>,
    shared: Arc<Shared>,
}

impl Query {
    /// Registers a query that expects responses from `members`. `unsupported` lists the matching
    /// members that have messaging disabled.
    pub(crate) fn open(
        seq: u32,
        members: Vec<NodeId>,
        unsupported: Vec<NodeId>,
        timeout: Duration,
        shared: &Arc<Shared>,
    ) -> Result<Self, SendError> {
        let (sender, responses) = mailbox::mailbox(members.len());
        let mut queries = shared.messaging.queries.lock();
        queries.check_capacity().map_err(SendError::from_layer_error)?;
        queries.open(seq, members, timeout, sender, shared.clock.now());
        Ok(Self { responses, seq, time: None, unsupported, shared: Arc::clone(shared) })
    }

    /// Waits for the next response. Returns `None` once every member has responded, died or left,
    /// or when [`MessageOptions::timeout`](crate::config::MessageOptions::timeout) expires. Cancel
    /// safe.
    pub async fn next(&mut self) -> Option<Response> {
        poll_fn(|context| Pin::new(&mut *self).poll_next(context)).await
    }

    /// Returns the query's Lamport time, or `None` if it had no recipients and was not sent.
    pub fn time(&self) -> Option<LamportTime> {
        self.time
    }

    /// Returns the live members that have not responded. A response is ignored if 16 MiB of unread
    /// responses are already queued.
    pub fn missing(&self) -> Vec<MemberInfo> {
        self.look_up_members(&self.select_member_ids(|query| &query.missing))
    }

    /// Returns the members that died, left or restarted before responding.
    pub fn departed_recipients(&self) -> Vec<MemberInfo> {
        self.look_up_members(&self.select_member_ids(|query| &query.gone))
    }

    /// Returns the members that match the filter but cannot respond, because they have messaging
    /// disabled.
    pub fn members_without_messaging(&self) -> Vec<MemberInfo> {
        self.look_up_members(&self.unsupported)
    }

    fn select_member_ids(&self, list: fn(&OpenQuery) -> &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        self.shared.messaging.queries.lock().get(self.seq).map(list).cloned().unwrap_or_default()
    }

    fn look_up_members<'i>(&self, ids: impl IntoIterator<Item = &'i NodeId>) -> Vec<MemberInfo> {
        let endpoint = self.shared.messaging.endpoint.get();
        let look_up =
            |id| or_placeholder(endpoint.and_then(|it| it.member(id)), id, self.shared.clock);
        ids.into_iter().copied().map(look_up).collect()
    }
}

impl Stream for Query {
    type Item = Response;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Response>> {
        // The runner rejects responses that do not fit in the mailbox, so none is ever missed.
        let next = ready!(self.responses.poll_next(context));
        debug_assert!(!matches!(next, Some(Err(_))));
        Poll::Ready(next.and_then(Result::ok))
    }
}

impl Drop for Query {
    fn drop(&mut self) {
        self.shared.messaging.queries.lock().remove(self.seq);
    }
}
