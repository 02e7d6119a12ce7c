//! Questions to many members, and their answers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::NodeId;

use super::{MemberInfo, SendError, Shared, mailbox, mailbox::Receiver, mailbox::Sender};

/// A query as the messages know it.
type OpenQuery = swim_messages::Query<Sender<Answer>>;

/// The answers to a question: made by [`Swim::query`](crate::Swim::query).
#[derive(Debug)]
pub struct Query {
    answers: Receiver<Answer>,
    number: u32,
    unsupported: Vec<NodeId>,
    shared: Arc<Shared>,
}

/// The answer of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Answer {
    /// The member, as this one knew it then.
    pub from: MemberInfo,
    /// Any bytes.
    pub payload: Arc<[u8]>,
}

impl Query {
    /// Begins to wait for the answers of `members`. `unsupported` members cannot answer.
    pub(crate) fn open(
        number: u32,
        members: Vec<NodeId>,
        unsupported: Vec<NodeId>,
        timeout: Duration,
        shared: &Arc<Shared>,
    ) -> Result<Self, SendError> {
        let (sender, answers) = mailbox::mailbox(members.len());
        let deadline = shared.clock.now().after(timeout);
        let mut queries = shared.queries.lock();
        queries.check_room().map_err(SendError::of)?;
        queries.open(number, members, deadline, sender);
        Ok(Self { answers, number, unsupported, shared: Arc::clone(shared) })
    }

    /// The next answer. `None` when all members have answered, died or left, or after
    /// [`MessageOptions::timeout`](crate::MessageOptions::timeout). Cancel safe.
    pub async fn next(&mut self) -> Option<Answer> {
        loop {
            // Answers without room are not accepted, so the mailbox never drops one.
            if let Ok(answer) = self.answers.next().await? {
                return Some(answer);
            }
        }
    }

    /// The living members that have not answered. An answer does not count if 16 MiB of others wait
    /// to be read.
    pub fn missing(&self) -> Vec<MemberInfo> {
        self.members(&self.ids(|query| &query.missing))
    }

    /// The members that died, left or restarted before they have answered.
    pub fn gone(&self) -> Vec<MemberInfo> {
        self.members(&self.ids(|query| &query.gone))
    }

    /// The members that pass the filter and cannot answer, because they have no messages.
    pub fn unsupported(&self) -> Vec<MemberInfo> {
        self.members(&self.unsupported)
    }

    fn ids(&self, list: fn(&OpenQuery) -> &BTreeSet<NodeId>) -> BTreeSet<NodeId> {
        self.shared.queries.lock().get(self.number).map(list).cloned().unwrap_or_default()
    }

    fn members<'i>(&self, ids: impl IntoIterator<Item = &'i NodeId>) -> Vec<MemberInfo> {
        ids.into_iter().map(|&id| self.shared.view.member_or_unknown(id)).collect()
    }
}

impl Drop for Query {
    fn drop(&mut self) {
        self.shared.queries.lock().remove(self.number);
    }
}
