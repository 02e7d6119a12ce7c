//! What the views layer needs from its machine: a disk, and an application that campaigns.

use core::time::Duration;

use swim_protocol::Instant;
use swim_protocol::internals::Rng;
use swim_sim::{Host, SimNode};
use swim_views::{Candidacy, StartError, Views, ViewsConfig};

/// The retry interval for a disk write that cannot complete yet.
const SAVE_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The configuration of the views layer in a scenario. The layer also requires
/// [keys](swim_sim::Scenario::keys).
#[derive(Clone, Copy, Debug)]
pub struct ViewScenario {
    /// The views configuration of every node.
    pub config: ViewsConfig,
    /// Only nodes with an index below this value may vote. Default: all nodes.
    pub voting_nodes: usize,
    /// Maximum duration of a disk write. Default: 10 ms.
    pub max_save_time: Duration,
}

impl Default for ViewScenario {
    fn default() -> Self {
        let max_save_time = Duration::from_millis(10);
        Self { config: ViewsConfig::default(), voting_nodes: usize::MAX, max_save_time }
    }
}

/// How a voter's simulated disk handles a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskFault {
    /// The write succeeds.
    #[default]
    None,
    /// The write reports an error, and the data may or may not have been stored.
    Failing,
    /// The write hangs.
    Hung,
    /// The host crashes during the next write, either before or after the data is durable.
    CrashDuringSave,
}

/// The state of one machine outside its views layer.
#[derive(Default)]
pub(crate) struct ViewsHost {
    /// The contents of the vote file, which survive a crash.
    vote_file: Option<Vec<u8>>,
    /// How many bytes of the vote file have been corrupted since it was written.
    corrupted_bytes: usize,
    /// The disk write in progress, and its completion time.
    pending_save: Option<(Vec<u8>, Instant)>,
    pub fault: DiskFault,
    /// The number of times the process has started.
    pub start_count: u32,
    pub candidacy: Option<Candidacy>,
    /// The number of the last view that the oracle checked.
    pub checked_number: u64,
}

impl ViewsHost {
    /// Creates the views layer for a process that is starting.
    pub fn start(&mut self, scenario: ViewScenario, host: &mut Host<'_>, node: &SimNode) -> Views {
        self.start_count += 1;
        self.candidacy = None;
        self.checked_number = 0;
        let config = scenario.config.with_may_vote(host.index < scenario.voting_nodes);
        let now = host.clock.to_local_time(host.now);
        let seed = host.rng.next_u64();
        let views = match Views::new(node, config, self.vote_file.as_deref(), seed, now) {
            // With both its version and its content damaged, a file looks like one of a later
            // release. The operator then deletes it.
            Err(StartError::LaterVersion { .. }) if self.corrupted_bytes > 1 => {
                self.vote_file = None;
                Views::new(node, config, None, seed, now)
            }
            started => started,
        };
        views.expect("a scenario with views must have keys")
    }

    /// Starts to write `bytes` to the vote file, which takes a random time below `max_time`.
    /// Returns when the write is due.
    pub fn start_disk_write(
        &mut self,
        bytes: Vec<u8>,
        max_time: Duration,
        host: &mut Host<'_>,
    ) -> Instant {
        let due_at = host.now.saturating_add(host.rng.duration_below(max_time));
        self.pending_save = Some((bytes, due_at));
        due_at
    }

    pub fn is_disk_write_due(&self, now: Instant) -> bool {
        self.pending_save.as_ref().is_some_and(|(_, due_at)| *due_at == now)
    }

    /// Returns when the write in progress is due again, if there is one.
    pub fn postpone_disk_write(&mut self, now: Instant) -> Option<Instant> {
        let (_, due_at) = self.pending_save.as_mut()?;
        *due_at = now.saturating_add(SAVE_RETRY_INTERVAL);
        Some(*due_at)
    }

    /// Interrupts any disk write in progress, as when the process stops. The data may or may not
    /// become durable.
    pub fn interrupt_disk_write(&mut self, rng: &mut Rng) {
        if let Some((bytes, _)) = self.pending_save.take()
            && rng.below(2) == 0
        {
            self.vote_file = Some(bytes);
            self.corrupted_bytes = 0;
        }
    }

    /// Deletes or corrupts the vote file.
    pub fn destroy_vote_file(&mut self, rng: &mut Rng) {
        let Some(bytes) = &mut self.vote_file else { return };
        if rng.below(2) == 0 {
            let position = rng.below(bytes.len());
            bytes[position] = bytes[position].wrapping_add(1);
            self.corrupted_bytes += 1;
        } else {
            self.vote_file = None;
        }
    }

    pub fn commit_disk_write(&mut self) {
        self.vote_file = self.pending_save.take().map(|(bytes, _)| bytes);
        self.corrupted_bytes = 0;
    }
}
