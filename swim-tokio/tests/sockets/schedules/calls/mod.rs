//! Makes each call, and checks its postcondition.

mod lifecycle;
mod local;
mod peers;
mod seeds;

use std::fmt::Debug;
use std::ops::Deref;
use std::rc::Rc;
use std::time::Duration;

use swim_tokio::Config;
use swim_tokio::error::{CallError, Closed};

use super::application::Application;
use super::environment::member_id;
use super::millis;
use super::schedule::Call;

/// Allows for timers, which round up to a millisecond.
const MARGIN: Duration = millis(10);

/// Returns how long a call may take while the runner is not paused.
pub fn time_limit(call: &Call, config: &Config, is_joining: bool) -> Duration {
    let search = if is_joining { config.leave_timeout } else { Duration::ZERO };
    match call {
        // These wait for a condition, and other rules check that they notice it.
        Call::Join(_) | Call::WaitSynchronized | Call::Closed => Duration::MAX,
        Call::Leave => search + config.probe_interval + config.leave_timeout + MARGIN,
        Call::StopFor { .. } => search + config.leave_timeout + MARGIN,
        Call::Sleep { .. } => search + MARGIN,
        _ => MARGIN,
    }
}

/// The application, as seen by the task that makes one call.
pub struct Caller {
    app: Rc<Application>,
    call_number: u32,
}

impl Caller {
    pub fn new(app: &Rc<Application>) -> Self {
        let mut requested = app.requested.borrow_mut();
        requested.calls += 1;
        Self { app: Rc::clone(app), call_number: requested.calls }
    }

    pub async fn run(self, call: Call) {
        let was_closed = self.swim.is_closed();
        match self.dispatch(&call).await {
            Ok(()) => self.require(!was_closed, "a stopped member returns Closed", &call),
            Err(Closed) => self.require(self.swim.is_closed(), "Closed means stopped", &call),
        }
        self.environment.log(format_args!("h{}: {call:?} returns", self.host));
    }

    async fn dispatch(&self, call: &Call) -> Result<(), Closed> {
        match *call {
            Call::AddSeed(target) => self.check_add_seed(target).await,
            Call::AddSeeds(ref targets) => self.check_add_seeds(targets).await,
            Call::Join(ref targets) => self.check_join(targets).await,
            Call::RemoveSeed(target) => self.check_remove_seed(target).await,
            Call::WaitSynchronized => self.check_wait_synchronized().await,
            Call::Leave => self.check_leave().await,
            Call::Rejoin => self.check_rejoin().await,
            Call::Snapshot => self.check_snapshot().await,
            Call::Shutdown => {
                self.environment.has_faults.set(true);
                self.swim.shutdown().await;
                Err(Closed)
            }
            Call::Closed => {
                self.swim.closed().await;
                Err(Closed)
            }
            Call::SetTag(value) => self.check_set_tag(&value.to_string()).await,
            Call::RemoveTag => self.check_remove_tag().await,
            Call::SetMetadata { len } => self.check_set_metadata(len).await,
            Call::SetAddress { is_reachable } => self.check_set_address(is_reachable).await,
            Call::SetKeys(stage) => self.check_set_keys(stage).await,
            Call::Sleep { ms } => self.check_sleep(millis(ms)).await,
            Call::StopFor { ms } => self.check_stop_for(millis(ms)).await,
            Call::Wake => self.check_wake().await,
            Call::ProbeNow(name) => self.check_probe_now(member_id(name)).await,
            Call::ForceLeave(name) => self.check_force_leave(member_id(name)).await,
            Call::Rtt(name) => self.check_rtt(member_id(name)).await,
            Call::Layer => self.check_layer_call().await,
        }
    }

    /// Checks a rule about the handle's state, unless a later call or a stop may have changed that
    /// state before this task has resumed.
    fn require_state(&self, holds: bool, rule: &str, observed: &dyn Debug) {
        if self.is_latest_call() && !self.swim.is_closed() {
            self.require(holds, rule, observed);
        }
    }

    fn is_latest_call(&self) -> bool {
        self.requested.borrow().calls == self.call_number
    }
}

impl Deref for Caller {
    type Target = Application;

    fn deref(&self) -> &Application {
        &self.app
    }
}

/// Separates a stop from the errors of the call itself.
fn unless_closed<T, E>(result: Result<T, CallError<E>>) -> Result<Result<T, E>, Closed> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(CallError::Failed(error)) => Ok(Err(error)),
        Err(_) => Err(Closed),
    }
}
