//! Runs the command of one `--on` entry for one event, and reports what goes wrong.

use std::convert::Infallible;
use std::future::pending;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swim_cluster::Cluster;
use swim_cluster::mailbox::Receiver;
use swim_tokio::MemberInfo;
use tokio::sync::{self, mpsc};
use tokio::task::coop;
use tokio::time::{Instant, sleep_until};

use super::command_runner::run_handler_command;
use super::deferred_events::DeferredEvents;
use super::event_encoding::{HandlerEvent, UserEventOrQuery};
use super::event_filter::{EventType, HandlerSpec};
use super::member_barrier::MemberBarrier;
use crate::agent_event::AgentEvent;
use crate::daemon::{EventFeed, lock};
use crate::print::{format_event, quote_if_needed};

/// The timeout without `--handler-timeout`, for all events except user events.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// A command is reported when it has run for this long, and again whenever its time has doubled.
const LONG_RUN: Duration = Duration::from_secs(30);

/// What all handlers of an agent share.
pub struct HandlerContext {
    pub swim: Cluster,
    pub feed: EventFeed,
    /// The agent's socket, if it is not in a default directory.
    pub control_path: Option<PathBuf>,
    /// The value of `--handler-timeout`.
    pub explicit_timeout: Mutex<Option<Duration>>,
    pub reports: mpsc::Sender<AgentEvent>,
    /// Held while handlers get a member event, so that a deferred command overtakes no other.
    pub member_turn: sync::Mutex<()>,
}

/// One `--on` entry.
pub struct Handler {
    pub spec: HandlerSpec,
    /// The name of the handler in logs and events.
    pub name: String,
    pub turns: Arc<CommandTurns>,
    pub members: MemberBarrier,
    pub context: Arc<HandlerContext>,
}

/// Keeps a command from running twice at once, because a script may record all events in one file.
#[derive(Default)]
pub struct CommandTurns {
    running: sync::Mutex<()>,
    /// `Some` while a user event or query has the next turn. It can take any length of time, and
    /// the member events of the other handlers must not wait for it.
    deferred: Mutex<Option<DeferredEvents>>,
}

impl Handler {
    /// Runs the command for each user event and query, until the queue is closed and empty.
    pub async fn handle_messages(&self, mut messages: Receiver<UserEventOrQuery>) {
        while let Some(message) = messages.next().await {
            match message {
                Ok(message) => {
                    self.wait_for_member_events().await;
                    self.handle_message(message).await;
                }
                Err(events) => self.report_dropped(events),
            }
        }
    }

    /// Runs the command for a message, and then for the member events that have waited for it.
    async fn handle_message(&self, message: UserEventOrQuery) {
        lock(&self.turns.deferred).get_or_insert_default();
        let _turn = self.turns.running.lock().await;
        let response = message.response.clone();
        let output = self.run(&HandlerEvent::Message(message)).await;
        if let Some(response) = response {
            response.handle_handler_exit(output);
        }
        while self.has_deferred() {
            let _member_turn = self.context.member_turn.lock().await;
            let next = lock(&self.turns.deferred).as_mut().and_then(DeferredEvents::pop);
            match next {
                Some(Ok(event)) => _ = self.run(&event).await,
                Some(Err(events)) => self.report_dropped(events),
                None => {}
            }
        }
    }

    /// Stops deferring events once none is left.
    fn has_deferred(&self) -> bool {
        let mut deferred = lock(&self.turns.deferred);
        deferred.take_if(|it| it.is_empty());
        deferred.is_some()
    }

    fn report_dropped(&self, events: u64) {
        self.report(AgentEvent::HandlerEventsDropped { handler: self.name.clone(), events });
    }

    /// Waits until the handler knows the current members, if it subscribes to them. A script may
    /// deploy to the list that it keeps.
    pub async fn wait_for_member_events(&self) {
        if self.spec.wants_member_events() {
            self.members.wait().await;
        }
    }

    /// Runs the command for a change to members or state entries, if the handler subscribes to it.
    /// A member event is deferred if it would have to wait for a message.
    pub async fn handle_change(&self, event: &HandlerEvent) {
        let is_wanted = self.spec.matches(event.event_type(), event.name());
        if let HandlerEvent::Members { change, lines } = event
            && let Some(deferred) = &mut *lock(&self.turns.deferred)
        {
            match is_wanted {
                true => deferred.push(*change, lines),
                false => deferred.cancel(*change, lines),
            }
        } else if is_wanted {
            // This must queue up at once, ahead of a message that would then wait for this event.
            let _turn = coop::unconstrained(self.turns.running.lock()).await;
            self.run(event).await;
        }
    }

    /// Runs the command for an event. Returns its output, or `None` if it failed.
    async fn run(&self, event: &HandlerEvent) -> Option<Vec<u8>> {
        let HandlerContext { swim, feed, explicit_timeout, .. } = &*self.context;
        feed.wait_for_forgotten_members().await;
        let local = swim.member(swim.id())?;
        let timeout = timeout_for(event.event_type(), *lock(explicit_timeout));
        let warning = KillWarning(&self.name);
        let result = tokio::select! {
            result = self.run_command(event, &local, timeout) => result,
            never = self.report_long_run(event.event_type(), timeout) => match never {},
        };
        std::mem::forget(warning);
        match result {
            Ok(mut output) => {
                // Strip the trailing newline, as `$(command)` and `serf query` do.
                output.pop_if(|last| *last == b'\n');
                Some(output)
            }
            Err(reason) => {
                self.report(AgentEvent::HandlerFailed { handler: self.name.clone(), reason });
                None
            }
        }
    }

    async fn run_command(
        &self,
        event: &HandlerEvent,
        local: &MemberInfo,
        timeout: Option<Duration>,
    ) -> Result<Vec<u8>, String> {
        let variables = event.environment(local).into_iter();
        let mut environment: Vec<_> = variables.map(|(name, value)| (name, value.into())).collect();
        if let Some(path) = &self.context.control_path {
            environment.push(("SWIM_CONTROL".to_owned(), path.into()));
        }
        let input = event.stdin_bytes();
        run_handler_command(&self.spec.command, &self.name, environment, input, timeout).await
    }

    async fn report_long_run(&self, event: EventType, timeout: Option<Duration>) -> Infallible {
        let started_at = Instant::now();
        let mut elapsed = LONG_RUN;
        while timeout.is_none_or(|timeout| elapsed < timeout) {
            sleep_until(started_at + elapsed).await;
            self.report(AgentEvent::HandlerStillRunning {
                handler: self.name.clone(),
                event_type: event.name(),
                seconds: elapsed.as_secs(),
            });
            elapsed *= 2;
        }
        pending().await
    }

    /// Reports an event without blocking. Logs it instead if the channel is full, or closed because
    /// the agent is shutting down.
    fn report(&self, event: AgentEvent) {
        if let Err(error) = self.context.reports.try_send(event) {
            tracing::warn!("{}", format_event(&error.into_inner()));
        }
    }
}

/// Returns the time after which a command is killed. By default, a user event has none, as in Serf:
/// its command is often a deployment, which does harm if it stops halfway.
fn timeout_for(event: EventType, explicit: Option<Duration>) -> Option<Duration> {
    explicit.or((event != EventType::User).then_some(DEFAULT_TIMEOUT))
}

/// Names the handler in the log if its run is canceled, which only the agent's exit does.
struct KillWarning<'a>(&'a str);

impl Drop for KillWarning<'_> {
    fn drop(&mut self) {
        tracing::warn!("handler {}: killed because the agent is exiting", quote_if_needed(self.0));
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn only_user_events_have_no_default_timeout_and_an_explicit_one_covers_all() {
        let explicit = Some(Duration::from_secs(7));
        for &event in EventType::value_variants() {
            let default = timeout_for(event, None).map(|timeout| timeout.as_secs());
            assert_eq!(default, if event.name() == "user" { None } else { Some(30) }, "{event:?}");
            assert_eq!(timeout_for(event, explicit), explicit, "{event:?}");
        }
    }
}
