//! The rule "Deferred metadata".

use super::{Input, Model, NodeView};

#[derive(Default)]
pub struct DeferredMetadata {
    /// How many periods have begun since the last packet.
    pub silent_periods: u32,
    is_pending: bool,
}

impl Model {
    pub(super) fn check_deferred_metadata(&mut self, input: Input<'_>, node: &NodeView<'_>) {
        // The last epoch may have no incarnation left.
        if self.incarnation.epoch() == u32::MAX {
            return;
        }
        let is_raised = node.local.incarnation > self.incarnation;
        let is_silent = self.metadata.silent_periods > 5;
        if let Input::SetMetadata { was_asleep } = input {
            // The call can also end a sleep, which takes an incarnation of its own.
            let has_woken = was_asleep && !node.local.asleep;
            assert_eq!(is_raised, !is_silent || has_woken, "Deferred metadata: is it announced");
            self.metadata.is_pending = is_silent;
        } else if is_raised {
            self.metadata.is_pending = false;
        }
        if self.metadata.is_pending {
            self.note("Deferred metadata");
            assert!(is_silent || !self.is_active, "Deferred metadata: a packet ends the wait");
        }
    }
}
