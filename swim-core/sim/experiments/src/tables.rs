//! Measures when all member tables are correct.

use core::time::Duration;

use swim_protocol::Instant;
use swim_sim::Failure;

use crate::stage::Stage;

/// Lets time pass until all member tables are correct. They are checked now, and every `interval`
/// after `start`. Returns the time of the last check, or `None` after `limit`.
pub(crate) fn run_until_correct(
    stage: &mut Stage,
    start: Instant,
    interval: Duration,
    limit: Duration,
) -> Result<Option<Instant>, Failure> {
    let end = stage.now().after(limit);
    while !(stage.cluster.views_complete() && stage.cluster.wrong_tables() == 0) {
        if stage.now() >= end {
            return Ok(None);
        }
        let passed = stage.now().since(start).as_micros() as u64;
        let interval = interval.as_micros() as u64;
        stage.run_for(Duration::from_micros(interval - passed % interval))?;
    }
    Ok(Some(stage.now()))
}
