//! A planned stop: the member announces a sleep, and exits when the announcement has ended.
//!
//! The runner takes all steps, so that the stop does not depend on the caller's task.

use std::time::Duration;

use swim_protocol::AnnouncementOutcome;
use swim_protocol::driver::DepartureId;
use swim_protocol::error::SleepError;
use tokio::sync::oneshot;

use super::Runner;
use crate::error::{LeaveError, StopError};

type StopResult = Result<AnnouncementOutcome, StopError>;

/// The sleep that ends in a stop, and who waits for it. The default is that none is pending.
#[derive(Default)]
pub(super) struct PendingStop {
    callers: Vec<oneshot::Sender<StopResult>>,
    sleep: Option<DepartureId>,
}

impl Runner {
    /// Starts the stop, and returns the channel that reports its result.
    pub(crate) fn start_stop(
        &mut self,
        duration: Duration,
    ) -> Result<oneshot::Receiver<StopResult>, StopError> {
        // The stop that this one replaces may have been canceled since the last round.
        self.finish_stop();
        self.sleep(duration).map_err(StopError::Refused)?;
        self.stop.sleep = Some(self.node.latest_departure());
        let (caller, result) = oneshot::channel();
        self.stop.callers.push(caller);
        Ok(result)
    }

    /// Reports a stop whose sleep has a result, and shuts the member down unless it was canceled.
    pub(super) fn finish_stop(&mut self) {
        let Some(result) = self.stop.sleep.and_then(|it| self.node.departure_result(it)) else {
            return;
        };
        let result = result.map_err(|error| match error {
            LeaveError::Unacknowledged => StopError::Unacknowledged,
            LeaveError::Unconfirmed { is_acknowledged } => {
                StopError::Unconfirmed { is_acknowledged }
            }
            _ => StopError::Canceled,
        });
        self.is_shut_down |= result != Err(StopError::Canceled);
        for caller in std::mem::take(&mut self.stop).callers {
            // Sending fails only if the caller has stopped waiting.
            let _ = caller.send(result);
        }
    }

    /// Announces a sleep once the layers have flushed.
    pub(crate) fn sleep(&mut self, duration: Duration) -> Result<(), SleepError> {
        let now = self.clock.now();
        self.layered().sleep(duration, now)
    }
}
