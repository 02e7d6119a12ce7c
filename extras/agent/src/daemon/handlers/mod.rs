//! Event handlers: shell commands that the agent runs on cluster events, as Serf does.
//!
//! Events take three paths, each of which runs one command at a time:
//!
//! - Member events are computed once, and one `member_sequence` runs all handlers for them.
//! - Each handler has a `state_worker` for state entries, whose changes are coalesced.
//! - Each handler has a queue of user events and queries.
//!
//! The paths take turns for each command. A user event can take any length of time, so the sequence
//! does not wait for it: it leaves that handler its `deferred_events`.

mod change_backlog;
pub mod command_runner;
mod deferred_events;
mod event_encoding;
mod event_filter;
mod handler;
mod member_barrier;
mod member_events;
mod member_sequence;
mod orphan_guard;
pub mod program_name;
mod query_response;
mod state_events;
mod state_worker;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use swim_cluster::mailbox::{Sender, mailbox};
use swim_cluster::services::Catalog;
use swim_tokio::MemberInfo;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::query_reply::Requester;
use super::{EncryptionArgs, EventFeed, KEYS_QUERY, Responder, UNKNOWN_QUERY_RESPONSE, lock};
use crate::agent_event::{AgentEvent, MessageTime};
use crate::cli_error::CliError;
use crate::duration::parse_up_to_hour;
use crate::print::quote_if_needed;
pub use command_runner::{kill_all_commands, reap_orphans};
pub use event_encoding::MAX_ENV_VAR_LEN;
use event_encoding::{UserEventOrQuery, format_member_line};
pub use event_filter::HandlerSpec;
use handler::{Handler, HandlerContext};
use member_sequence::MemberSequence;
use program_name::program_name;
use query_response::PendingQueryResponse;
use state_events::StateEventSource;
use state_worker::StateWorker;

/// The maximum number of handlers.
const MAX_HANDLERS: usize = 64;
/// The maximum number of user events and queries queued for one handler. When the queue is full, a
/// new event evicts the oldest.
const MAX_MESSAGES: usize = 16_384;
/// How long the agent waits for its handlers during shutdown before it kills them.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of times that a stopping task collects the changes made while its commands
/// ran. The limit keeps constantly changing state from delaying shutdown forever.
const MAX_SHUTDOWN_ROUNDS: usize = 10;

/// Options for event handlers.
#[derive(clap::Args)]
pub struct HandlerArgs {
    /// Run a command on cluster events, as Serf does. Repeatable. TYPES is a comma-separated list
    /// of: member-join, member-leave, member-failed, member-update, member-reap, user, user:NAME,
    /// query, query:NAME, state, state:PREFIX, service:NAME, complete, member-suspected,
    /// member-recovered, member-unresponsive, member-responsive. Without TYPES, the command runs
    /// for Serf's events: the first five member types, user and query. The command receives the
    /// members, payload or value on standard input, and variables such as SERF_EVENT in its
    /// environment. For a query, its standard output is the response. The commands for member
    /// events run one at a time, in the order of these options.
    ///
    /// Every command gets SERF_EVENT, SERF_SELF_NAME, SERF_SELF_ROLE, and each of the agent's tags
    /// as SERF_TAG_KEY. SWIM_AGENT and SWIM_CONTROL make commands such as `swim members` connect to
    /// this agent. SWIM_STATE_REMOVED is 1 for a removal, and otherwise empty. A newline is
    /// appended to a value that lacks one; for the exact bytes, call `swim state get`. To prevent
    /// impersonation, a member appears as NAME@ID if its ID is not the hash of its name, or if its
    /// name contains spaces or backslashes, which become `_`. Under service/, handlers receive only
    /// the instances that `swim services` lists, and control characters and backslashes in their
    /// values become `?`.
    ///
    /// member-suspected is followed by member-recovered, member-failed or member-leave. A member's
    /// entries are reported as removed when it dies or leaves, but not when it is suspected, and as
    /// set when it returns. An isolated agent reports no suspicions, and no removals until it
    /// regains contact or --isolation-timeout expires. `complete` does not fire while no seed
    /// responds. The built-in queries run only handlers that name them, as in query:uptime.
    ///
    /// All handlers see the same member events, so one script can add servers to a list and another
    /// can remove them. Members with the same change are batched. Among entry changes, removals and
    /// newly unhealthy instances come first, and members are served round-robin. A handler gets its
    /// earlier member events before any other event, and its slow work for state entries delays all
    /// member events, unless that work has its own --on. A handler never runs twice at once, so its
    /// other events wait while it runs for a user event or a query, but those of other handlers do
    /// not. To have both at once, give the command a second --on. A query can wait past its own
    /// timeout, so it needs its own --on if it must be answered during a deployment. Up to 16,384
    /// user events and queries, or 16 MiB, can be queued for a handler, and as many batches of
    /// member events; beyond that, the agent drops the oldest and reports the loss. Names from
    /// applications are cut to 1,024 bytes with a warning, but payloads never are.
    ///
    /// The agent refuses to start if it cannot run a command. Logs and events name its program, but
    /// not its arguments; if several handlers run the same program, their event types follow, as in
    /// `curl (user:deploy)`. A handler is finished when its own process exits. Background processes
    /// keep running, and their output is ignored. Redirect it, because writing it fails after the
    /// agent has exited. A leaving agent fires member-leave for itself, kills the commands that
    /// remain after 5 s, and names them in its log. After `kill -9`, they are killed shortly
    /// afterward, except on Windows.
    ///
    /// SIGHUP interrupts no command. A handler that it adds first receives the current members and
    /// state entries, and one that it removes still processes its pending events. If it changes a
    /// command, the new one waits for the old one only for member events, so for other events the
    /// two must not write the same file.
    #[arg(long, value_name = "[TYPES=]COMMAND", value_parser = str::parse::<HandlerSpec>)]
    on: Vec<HandlerSpec>,

    /// Timeout after which a handler command and its child processes are killed, from 1ms to 1h.
    /// [default: none for user events, 30s for all others]
    ///
    /// A timeout is reported as `handler_failed`. A command that is still running after 30 s is
    /// reported as `handler_still_running`, and again whenever its time has doubled.
    #[arg(long, value_name = "TIME", requires = "on", value_parser = parse_up_to_hour)]
    handler_timeout: Option<Duration>,

    /// Allow --on without a key, or with --encryption accept or send. Any host that can reach the
    /// agent's port can then run the handler commands with arbitrary input.
    #[arg(long, requires = "on")]
    handlers_without_key: bool,
}

impl HandlerArgs {
    /// Validates the options and the handler commands.
    ///
    /// # Errors
    ///
    /// Returns an error if unauthenticated nodes could trigger handlers, if there are too many
    /// handlers, or if a command cannot be run.
    pub fn validate(&self, keys: &EncryptionArgs) -> Result<(), CliError> {
        let is_open = !self.on.is_empty() && keys.accepts_cleartext();
        if is_open && !self.handlers_without_key {
            return Err(CliError::Usage(
                "--on needs --key-file with --encryption require, because otherwise any host that \
                 can reach the port can run the commands; to allow that, add --handlers-without-key"
                    .to_owned(),
            ));
        }
        if self.on.len() > MAX_HANDLERS {
            return Err(CliError::Usage(format!("--on is given more than {MAX_HANDLERS} times")));
        }
        self.on.iter().try_for_each(|HandlerSpec { command, .. }| {
            command_runner::validate_command(command).map_err(|reason| {
                let program = program_name(command);
                CliError::Runtime(format!("--on {}: {reason}", quote_if_needed(&program)))
            })
        })
    }

    /// Returns the name of a handler in logs and events: its program, followed by its event types
    /// if another handler runs the same program.
    fn name_of(&self, handler: &HandlerSpec) -> String {
        let program = program_name(&handler.command);
        let mut others = self.on.iter().filter(|other| other.command != handler.command);
        match others.any(|other| program_name(&other.command) == program) {
            true => format!("{program} ({})", handler.types),
            false => program,
        }
    }
}

/// The running event handlers. Clones share the same state.
#[derive(Clone)]
pub struct Handlers {
    catalog: Catalog,
    context: Arc<HandlerContext>,
    state: Arc<Mutex<HandlersState>>,
}

struct HandlersState {
    /// The configured handlers, in the order of the configuration.
    running: Vec<RunningHandler>,
    /// The handlers that a reload has removed, and that may still have events to process.
    removed: Vec<HandlerProgress>,
    /// `None` once the agent is exiting.
    members: Option<MemberSequence>,
    tasks: JoinSet<()>,
}

impl Handlers {
    /// Starts the handlers. Handler errors are sent to `errors`, or logged if that channel is full.
    /// `control_path` is the agent's socket, if commands cannot find it by the agent's name. Must
    /// be called inside a Tokio runtime.
    pub fn start(
        args: &HandlerArgs,
        control_path: Option<PathBuf>,
        catalog: &Catalog,
        feed: EventFeed,
        errors: mpsc::Sender<AgentEvent>,
    ) -> Self {
        let context = Arc::new(HandlerContext {
            swim: catalog.swim().clone(),
            feed,
            control_path,
            explicit_timeout: Mutex::default(),
            reports: errors,
            member_turn: Default::default(),
        });
        let (members, sequence) = MemberSequence::new(Arc::clone(&context));
        let state = Arc::new(Mutex::new(HandlersState {
            running: Vec::new(),
            removed: Vec::new(),
            members: Some(members),
            tasks: JoinSet::from_iter([sequence]),
        }));
        let handlers = Self { catalog: catalog.clone(), context, state };
        handlers.replace(args);
        handlers
    }

    /// Replaces the set of handlers. Handlers that are not in `args` stop after processing their
    /// queued events. New handlers start with the current members and state entries.
    /// Must be called inside a Tokio runtime.
    pub fn replace(&self, args: &HandlerArgs) {
        *lock(&self.context.explicit_timeout) = args.handler_timeout;
        let HandlersState { running, removed, members, tasks } = &mut *lock(&self.state);
        let Some(members) = members else { return };
        let take_unchanged = |spec: &HandlerSpec| {
            let index = running.iter().position(|it| it.handler.spec == *spec)?;
            Some(running.remove(index))
        };
        let unchanged: Vec<_> = args.on.iter().map(take_unchanged).collect();
        removed.extend(running.drain(..).map(|it| it.progress));
        removed.retain(|it| it.handler.strong_count() > 0);
        let mut new_tasks = Vec::new();
        for (spec, unchanged) in args.on.iter().zip(unchanged) {
            let handler = unchanged.unwrap_or_else(|| {
                let name = args.name_of(spec);
                let (handler, task) = self.create(spec, name, running, removed, members);
                new_tasks.push(task);
                handler
            });
            running.push(handler);
        }
        let handlers = running.iter().map(|it| Arc::clone(&it.handler));
        members.set_handlers(handlers.filter(|it| it.spec.wants_member_events()).collect());
        // Reap the tasks that have finished.
        while tasks.try_join_next().is_some() {}
        // The new tasks start last, because they expect the sequence to have their handlers.
        for task in new_tasks {
            tasks.spawn(task);
        }
    }

    /// Returns a new handler and the task to spawn for it. If only the event types of a command
    /// have changed, the task lets the `removed` handlers with that command finish first.
    fn create(
        &self,
        spec: &HandlerSpec,
        name: String,
        running: &[RunningHandler],
        removed: &[HandlerProgress],
        members: &MemberSequence,
    ) -> (RunningHandler, impl Future<Output = ()> + use<>) {
        let mut turns = Arc::default();
        let (mut earlier_messages, mut earlier_entries) = (Vec::new(), Vec::new());
        for earlier in removed {
            let handler = earlier.handler.upgrade();
            if let Some(handler) = handler.filter(|it| it.spec.command == spec.command) {
                // The entries into which a handler is split must not wait for each other.
                if !running.iter().any(|it| Arc::ptr_eq(&it.handler.turns, &handler.turns)) {
                    turns = Arc::clone(&handler.turns);
                }
                earlier_messages.push(earlier.messages.clone());
                earlier_entries.push(earlier.entries.clone());
            }
        }
        let context = Arc::clone(&self.context);
        let handler = Arc::new(Handler {
            spec: spec.clone(),
            name,
            turns,
            members: members.barrier(),
            context,
        });
        let worker = StateWorker {
            handler: Arc::clone(&handler),
            entries: StateEventSource::new(&self.catalog, spec, self.context.feed.clone()),
        };
        let (messages, queue) = mailbox(MAX_MESSAGES);
        let (stop, stopped) = oneshot::channel();
        let (messages_done, entries_done) = (watch::Sender::new(()), watch::Sender::new(()));
        let progress = HandlerProgress {
            handler: Arc::downgrade(&handler),
            messages: messages_done.subscribe(),
            entries: entries_done.subscribe(),
        };
        let running =
            RunningHandler { handler: Arc::clone(&handler), messages, progress, _stop: stop };
        let task = async move {
            tokio::join!(
                run_after(earlier_messages, handler.handle_messages(queue), messages_done),
                run_after(earlier_entries, worker.run(stopped), entries_done),
            );
        };
        (running, task)
    }

    /// Waits up to [`CLOSE_TIMEOUT`] for the handlers to process all queued events.
    pub async fn finish_queued_events(&self) {
        let mut tasks = {
            let mut state = lock(&self.state);
            state.running.clear();
            state.members = None;
            std::mem::take(&mut state.tasks)
        };
        // After the loss of the name, the tasks wait for members that will not return.
        if self.context.feed.has_forgotten_members() {
            return tasks.shutdown().await;
        }
        let all_finished = async { while tasks.join_next().await.is_some() {} };
        if timeout(CLOSE_TIMEOUT, all_finished).await.is_err() {
            tracing::warn!(
                "killing the handlers that did not finish in time, and dropping their queued events"
            );
        }
        tasks.shutdown().await;
    }
}

/// Runs `work` once all `earlier` channels are closed, and then closes `done`.
async fn run_after(
    earlier: Vec<watch::Receiver<()>>,
    work: impl Future<Output = ()>,
    done: watch::Sender<()>,
) {
    for mut earlier in earlier {
        while earlier.changed().await.is_ok() {}
    }
    work.await;
    drop(done);
}

/// Dispatches messages to handlers. None of these methods block.
impl Handlers {
    /// Queues a message for all matching handlers. Returns `true` if any handler matches.
    fn dispatch_message(&self, message: &UserEventOrQuery) -> bool {
        let len = message.name.len() + message.payload.len();
        let mut has_handler = false;
        for running in &lock(&self.state).running {
            if running.handler.spec.matches(message.event_type(), &message.name) {
                running.messages.push(message.clone(), len);
                has_handler = true;
            }
        }
        has_handler
    }

    /// Notifies the handlers that a monitored member's φ has crossed the threshold.
    pub fn dispatch_responsiveness_change(&self, member: &MemberInfo, is_responsive: bool) {
        let Some(members) = &lock(&self.state).members else { return };
        members.update_unresponsive(|unresponsive| {
            match is_responsive {
                true => unresponsive.remove(&member.id),
                false => unresponsive.insert(member.id, format_member_line(member)),
            };
        });
    }

    /// Dispatches a user event to the matching handlers.
    pub fn dispatch_user_event(&self, name: &Arc<str>, payload: &Arc<[u8]>, time: MessageTime) {
        self.dispatch_message(&UserEventOrQuery::new(name, payload, time));
    }

    /// Dispatches a query to the matching handlers. If no handler matches, responds with
    /// [`UNKNOWN_QUERY_RESPONSE`] so that the requester does not have to wait.
    pub fn dispatch_query(
        &self,
        name: &Arc<str>,
        payload: &Arc<[u8]>,
        time: MessageTime,
        requester: Requester,
    ) {
        let message = UserEventOrQuery::new(name, payload, time);
        let response = PendingQueryResponse::new(requester);
        if !self.dispatch_message(&UserEventOrQuery {
            response: Some(Arc::clone(&response)),
            ..message
        }) {
            response.handle_handler_exit(Some(UNKNOWN_QUERY_RESPONSE.into()));
        }
    }

    /// Returns `true` if the agent itself responds to this query. A handler for the query's name
    /// overrides the built-in response, except for [`KEYS_QUERY`].
    pub fn uses_builtin_response(&self, name: &str) -> bool {
        Responder::is_builtin(name) && (name == KEYS_QUERY || !self.handles_query_by_name(name))
    }

    /// Returns `true` if any handler subscribes to this query by name.
    fn handles_query_by_name(&self, name: &str) -> bool {
        lock(&self.state).running.iter().any(|it| it.handler.spec.handles_query_by_name(name))
    }
}

/// A configured handler. When this is dropped, its task processes the remaining events and ends.
struct RunningHandler {
    handler: Arc<Handler>,
    messages: Sender<UserEventOrQuery>,
    progress: HandlerProgress,
    _stop: oneshot::Sender<()>,
}

/// Tells the successor of a handler when it can start.
struct HandlerProgress {
    handler: Weak<Handler>,
    /// Closed after the handler's last user event or query.
    messages: watch::Receiver<()>,
    /// Closed after the handler's last state entry.
    entries: watch::Receiver<()>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handlers_with_the_same_program_are_told_apart_by_their_types() {
        let on = ["user:deploy=curl a", "member-join,query=curl b", "user=./log a"];
        let on = on.map(|text| text.parse().unwrap()).into();
        let args = HandlerArgs { on, handler_timeout: None, handlers_without_key: false };
        let names: Vec<_> = args.on.iter().map(|handler| args.name_of(handler)).collect();
        assert_eq!(names, ["curl (user:deploy)", "curl (member-join,query)", "./log"]);
    }
}
