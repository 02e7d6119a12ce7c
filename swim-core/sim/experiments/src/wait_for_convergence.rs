//! Measures how long the member tables take to converge.

use core::time::Duration;

use swim_protocol::Instant;
use swim_sim::Failure;

use crate::testbed::Testbed;

/// Runs the cluster until all member tables are correct. The tables are checked immediately, and
/// then at every multiple of `interval` after `start`. Returns the time of the successful check, or
/// `None` if the tables have not converged within `limit`.
pub(crate) fn run_until_converged(
    testbed: &mut Testbed,
    start: Instant,
    interval: Duration,
    limit: Duration,
) -> Result<Option<Instant>, Failure> {
    let end = testbed.now().saturating_add(limit);
    while !(testbed.cluster.all_tables_complete() && testbed.cluster.incorrect_table_count() == 0) {
        if testbed.now() >= end {
            return Ok(None);
        }
        let passed = testbed.now().saturating_duration_since(start).as_micros() as u64;
        let interval = interval.as_micros() as u64;
        testbed.run_for(Duration::from_micros(interval - passed % interval))?;
    }
    Ok(Some(testbed.now()))
}
