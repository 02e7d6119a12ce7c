//! The task of one handler.

use std::future::ready;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swim_tokio::mailbox::Receiver;
use swim_tokio::{MemberInfo, Swim};
use tokio::sync::{self, mpsc};
use tokio::time::timeout;

use super::backlog::Backlog;
use super::entries::Entries;
use super::event::{HandlerEvent, HandlerMessage};
use super::filter::{EventType, Handler};
use super::members::Members;
use super::process;
use super::values::Values;
use crate::agent::{Feed, lock};
use crate::print::in_words;
use crate::report::AgentEvent;

/// A watch reports within this time what has changed before.
const WATCH_TIMEOUT: Duration = Duration::from_millis(20);

/// How often a worker that ends takes what has changed while its command ran. What changes all the
/// time must not keep it.
const LAST_ROUNDS_MAX: usize = 10;

/// Runs the command of a handler for one event after another.
///
/// The watches merge what changes while the command runs, so a slow one misses nothing and needs
/// little memory.
pub struct Worker {
    pub handler: Handler,
    pub time_max: Arc<Mutex<Duration>>,
    pub messages: Receiver<HandlerEvent>,
    /// `None` if the handler is not for members.
    pub members: Option<Members>,
    /// `None` if the handler is not for entries.
    pub entries: Option<Entries>,
    /// `None` if the handler is not for values.
    pub values: Option<Values>,
    pub swim: Swim,
    pub feed: Feed,
    pub problems: mpsc::Sender<AgentEvent>,
}

impl Worker {
    /// Ends after the last message and the changes before it. `turn` is locked until then.
    pub async fn run(mut self, turn: Arc<sync::Mutex<()>>) {
        let _turn = turn.lock().await;
        let mut is_complete = !self.handler.matches(EventType::Complete, "");
        // The entries and values that the handler must get before it is told that it has all.
        let mut before_complete = None;
        loop {
            if before_complete.take_if(|marks| self.is_through(*marks)).is_some() {
                self.handle(vec![HandlerEvent::Complete]).await;
            }
            // Members change rarely. Entries can change all the time, and would delay the others.
            let events = tokio::select! {
                biased;
                Some(events) = next_members(&mut self.members) => events,
                message = self.messages.next() => match message {
                    Some(Ok(event)) => vec![event],
                    Some(Err(events)) => {
                        let handler = self.handler.command.clone();
                        self.report(AgentEvent::HandlerEventsDropped { handler, events });
                        continue;
                    }
                    None => break,
                },
                () = self.feed.complete(), if !is_complete => {
                    is_complete = true;
                    let members = self.catch_up().await;
                    before_complete = Some(self.backlogs().map(|it| it.map_or(0, Backlog::mark)));
                    members
                }
                Some(event) = next_entry(&mut self.entries) => vec![event],
                Some(event) = next_value(&mut self.values) => vec![event],
            };
            self.handle(events).await;
            // Events that never end must not keep the failure of a service from the handler.
            tokio::select! {
                biased;
                Some(event) = next_entry(&mut self.entries) => self.handle(vec![event]).await,
                () = ready(()) => {}
            }
            // They must not delay the change of a value either.
            tokio::select! {
                biased;
                Some(event) = next_value(&mut self.values) => self.handle(vec![event]).await,
                () = ready(()) => {}
            }
        }
        // Such as that the agent itself has left. The next worker with this command begins with
        // what is there then, so it reports nothing as removed that goes before.
        for _ in 0..LAST_ROUNDS_MAX {
            let mut events = self.catch_up().await;
            events.extend(std::iter::from_fn(|| self.entries.as_mut()?.take()));
            events.extend(std::iter::from_fn(|| self.values.as_mut()?.take()));
            events.extend(before_complete.take().map(|_| HandlerEvent::Complete));
            if events.is_empty() {
                return;
            }
            self.handle(events).await;
        }
    }

    /// The changes that wait: of entries, and of values.
    fn backlogs(&self) -> [Option<&Backlog>; 2] {
        [self.entries.as_ref().map(Entries::backlog), self.values.as_ref().map(Values::backlog)]
    }

    fn is_through(&self, marks: [u64; 2]) -> bool {
        let mut backlogs = self.backlogs().into_iter().zip(marks);
        backlogs.all(|(backlog, mark)| backlog.is_none_or(|it| it.is_through(mark)))
    }

    /// Takes over everything that has changed until now. Returns the events of members; those of
    /// entries and values wait.
    async fn catch_up(&mut self) -> Vec<HandlerEvent> {
        let members = timeout(WATCH_TIMEOUT, next_members(&mut self.members)).await;
        if let Some(entries) = &mut self.entries {
            entries.catch_up();
        }
        if let Some(values) = &mut self.values {
            values.catch_up();
        }
        members.ok().flatten().unwrap_or_default()
    }

    async fn handle(&self, events: Vec<HandlerEvent>) {
        for event in events {
            if !self.handler.matches(event.event_type(), event.name()) {
                continue;
            }
            let output = match self.swim.member(self.swim.id()) {
                Some(local) => self.output(&event, &local).await,
                None => None,
            };
            if let HandlerEvent::Message(HandlerMessage { answer: Some(answer), .. }) = event {
                answer.finish(output);
            }
        }
    }

    /// The output of the command. `None` if it has failed.
    async fn output(&self, event: &HandlerEvent, local: &MemberInfo) -> Option<Vec<u8>> {
        let (command, time_max) = (&self.handler.command, *lock(&self.time_max));
        match process::run(command, event.environment(local), event.stdin(), time_max).await {
            Ok(mut output) => {
                // As `$(command)` does, and `serf query`.
                if output.last() == Some(&b'\n') {
                    output.pop();
                }
                Some(output)
            }
            Err(reason) => {
                let handler = self.handler.command.clone();
                self.report(AgentEvent::HandlerFailed { handler, reason });
                None
            }
        }
    }

    /// Does not wait for the printer. Without one, the agent is ending.
    fn report(&self, problem: AgentEvent) {
        if let Err(error) = self.problems.try_send(problem) {
            tracing::warn!("{}", in_words(&error.into_inner()));
        }
    }
}

/// `None` if there will be none. Cancel safe.
async fn next_members(members: &mut Option<Members>) -> Option<Vec<HandlerEvent>> {
    members.as_mut()?.next().await
}

/// `None` if there will be none. Cancel safe.
async fn next_entry(entries: &mut Option<Entries>) -> Option<HandlerEvent> {
    entries.as_mut()?.next().await
}

/// `None` if there will be none. Cancel safe.
async fn next_value(values: &mut Option<Values>) -> Option<HandlerEvent> {
    values.as_mut()?.next().await
}
