//! Handlers: commands that an agent runs for events of its cluster, in the way of Serf.
//!
//! Each handler has a task, which runs one command at a time. So a handler gets its events in
//! order, and does not delay others. Messages wait in a queue, changes of members, entries and
//! values in a watch.

mod answer;
mod backlog;
mod entries;
mod event;
mod filter;
mod guard;
mod members;
pub mod process;
mod values;
mod worker;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use swim_services::Catalog;
use swim_tokio::mailbox::{Sender, mailbox};
use swim_tokio::{MemberInfo, Question, Swim};
use tokio::sync::{self, mpsc};
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::{Feed, KeySource, UNKNOWN, lock};
use crate::clock::unix_ms;
use crate::duration::up_to_an_hour;
use crate::failure::Failure;
use crate::print::quoted;
use crate::report::AgentEvent;
use answer::PendingAnswer;
use entries::Entries;
pub use event::VARIABLE_LEN_MAX;
use event::{HandlerEvent, HandlerMessage, member_line};
use filter::{EventType, Handler};
use members::Members;
pub use process::{kill_all, reap_orphans};
use values::Values;
use worker::Worker;

/// Maximum number of handlers, which can all run at the same time.
const HANDLERS_MAX: usize = 64;
/// User events, queries and events of monitors that wait for one handler. Further ones replace the
/// oldest.
const MESSAGES_MAX: usize = 16_384;
/// How long the end of an agent waits for its handlers. Then they are killed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// The options for handlers.
#[derive(clap::Args)]
pub struct HandlerArgs {
    /// Run a command when something happens, as Serf does. Repeatable. TYPES is a list with commas:
    /// member-join, member-leave, member-failed, member-update, member-reap, user, user:NAME,
    /// query, query:NAME, state, state:PREFIX, service:NAME, value, value:PREFIX, complete,
    /// member-unresponsive, member-responsive. Without types, the command is run for all events of
    /// Serf: not for the last eight. It gets the members, the payload or the value on standard
    /// input, and SERF_EVENT and others in its environment. What it prints is the answer to a
    /// query.
    #[arg(long, value_name = "[TYPES=]COMMAND", value_parser = str::parse::<Handler>)]
    on: Vec<Handler>,

    /// After this time, a command and the processes that it has started are killed. 1ms to 1h.
    #[arg(long, value_name = "TIME", default_value = "30s", requires = "on",
        value_parser = up_to_an_hour)]
    handler_timeout: Duration,

    /// Allow --on without a key, or with --encryption accept or send. Any host that reaches the
    /// port of the agent can then start the commands, with input of its choice.
    #[arg(long, requires = "on")]
    handlers_without_key: bool,
}

impl HandlerArgs {
    /// # Errors
    ///
    /// Unknown nodes could start handlers, there are too many, or one cannot be run.
    pub fn check(&self, keys: &KeySource) -> Result<(), Failure> {
        let is_open = !self.on.is_empty() && keys.accepts_cleartext();
        if is_open && !self.handlers_without_key {
            return Err(Failure::Usage(
                "--on needs --key-file with --encryption require: without, any host that reaches \
                 the port can start the commands. To accept that, add --handlers-without-key"
                    .to_owned(),
            ));
        }
        if self.on.len() > HANDLERS_MAX {
            return Err(Failure::Usage(format!("--on is given more than {HANDLERS_MAX} times")));
        }
        self.on.iter().try_for_each(|Handler { command, .. }| {
            let problem = |reason| Failure::Runtime(format!("--on {}: {reason}", quoted(command)));
            process::check(command).map_err(problem)
        })
    }
}

/// The running handlers. Clones share them.
#[derive(Clone)]
pub struct Handlers {
    swim: Swim,
    catalog: Catalog,
    feed: Feed,
    running: Arc<Mutex<Vec<Running>>>,
    /// The time of the last message.
    last_time: Arc<AtomicU64>,
    problems: mpsc::Sender<AgentEvent>,
    time_max: Arc<Mutex<Duration>>,
    workers: Arc<Mutex<JoinSet<()>>>,
}

impl Handlers {
    /// `problems` receives the problems of handlers. If it is full, they are logged. Must be called
    /// inside a runtime.
    pub fn start(
        args: &HandlerArgs,
        catalog: &Catalog,
        feed: Feed,
        problems: mpsc::Sender<AgentEvent>,
    ) -> Self {
        let handlers = Self {
            swim: catalog.swim().clone(),
            catalog: catalog.clone(),
            feed,
            running: Arc::default(),
            last_time: Arc::default(),
            problems,
            time_max: Arc::default(),
            workers: Arc::default(),
        };
        handlers.replace(args);
        handlers
    }

    /// Handlers that are not in `args` end after the events that wait for them. New ones begin with
    /// the members, entries and values that are there. Must be called inside a runtime.
    pub fn replace(&self, args: &HandlerArgs) {
        *lock(&self.time_max) = args.handler_timeout;
        let mut running = lock(&self.running);
        let mut former = std::mem::take(&mut *running);
        let mut new = Vec::new();
        for handler in &args.on {
            match former.iter().position(|it| it.handler == *handler) {
                Some(place) => running.push(former.swap_remove(place)),
                None => new.push(handler),
            }
        }
        for handler in new {
            // With other types, a command waits for its former events.
            let same = former.iter().find(|it| it.handler.command == handler.command);
            let turn = same.map(|same| Arc::clone(&same.turn)).unwrap_or_default();
            running.push(self.run(handler, turn));
        }
    }

    fn run(&self, handler: &Handler, turn: Arc<sync::Mutex<()>>) -> Running {
        let (sender, messages) = mailbox(MESSAGES_MAX);
        let worker = Worker {
            handler: handler.clone(),
            time_max: Arc::clone(&self.time_max),
            messages,
            members: handler.is_for_members().then(|| Members::new(self.swim.clone())),
            entries: Entries::new(&self.catalog, handler, self.feed.clone()),
            values: Values::new(&self.swim, handler, self.feed.clone()),
            swim: self.swim.clone(),
            feed: self.feed.clone(),
            problems: self.problems.clone(),
        };
        let mut workers = lock(&self.workers);
        // Collects those that have ended.
        while workers.try_join_next().is_some() {}
        workers.spawn(worker.run(Arc::clone(&turn)));
        Running { handler: handler.clone(), messages: sender, turn }
    }

    /// Waits until the handlers have handled all events, for [`CLOSE_TIMEOUT`] at most.
    pub async fn close(&self) {
        lock(&self.running).clear();
        let mut workers = std::mem::take(&mut *lock(&self.workers));
        let all_ended = async { while workers.join_next().await.is_some() {} };
        if timeout(CLOSE_TIMEOUT, all_ended).await.is_err() {
            tracing::warn!("some handlers did not end in time, and are killed");
        }
        workers.shutdown().await;
    }
}

/// Messages for handlers. Passing them on does not wait.
impl Handlers {
    /// Returns whether there is a handler for the message.
    fn send(&self, message: &HandlerMessage) -> bool {
        let len = message.name.len() + message.payload.len();
        self.enqueue(&HandlerEvent::Message(message.clone()), len)
    }

    /// Queues an event of `len` bytes. Returns whether there is a handler for it.
    fn enqueue(&self, event: &HandlerEvent, len: usize) -> bool {
        let mut has_handler = false;
        for running in lock(&self.running).iter() {
            if running.handler.matches(event.event_type(), event.name()) {
                running.messages.push(event.clone(), len);
                has_handler = true;
            }
        }
        has_handler
    }

    /// φ of a monitored member has crossed the threshold.
    pub fn send_responsiveness(&self, member: &MemberInfo, is_responsive: bool) {
        let change =
            if is_responsive { EventType::MemberResponsive } else { EventType::MemberUnresponsive };
        let lines = member_line(member);
        let len = lines.len();
        self.enqueue(&HandlerEvent::Members { change, lines }, len);
    }

    /// A user event.
    pub fn send_user_event(&self, name: &Arc<str>, payload: &Arc<[u8]>) {
        self.send(&self.message(name, payload));
    }

    /// A query, which the handlers answer. Without one for it, the answer is [`UNKNOWN`], so that
    /// the member that asks does not wait.
    pub fn send_query(&self, question: Question) {
        let message = self.message(&question.name, &question.payload);
        let answer = PendingAnswer::new(question);
        if !self.send(&HandlerMessage { answer: Some(Arc::clone(&answer)), ..message }) {
            answer.finish(Some(UNKNOWN.into()));
        }
    }

    /// Whether a handler is for this query by its name.
    pub fn names_query(&self, name: &str) -> bool {
        lock(&self.running).iter().any(|running| running.handler.names_query(name))
    }

    /// In Serf, the time of a message is a Lamport time. Scripts use it to tell which one is newer.
    /// Here it is Unix time in milliseconds, or one more than the last one.
    fn message(&self, name: &Arc<str>, payload: &Arc<[u8]>) -> HandlerMessage {
        let time = unix_ms().max(self.last_time.load(Ordering::Relaxed) + 1);
        self.last_time.store(time, Ordering::Relaxed);
        HandlerMessage { name: Arc::clone(name), payload: Arc::clone(payload), time, answer: None }
    }
}

/// A handler, and the messages for it.
struct Running {
    handler: Handler,
    messages: Sender<HandlerEvent>,
    /// Locked while the handler runs.
    turn: Arc<sync::Mutex<()>>,
}
