//! Shrinks a failing history to a shorter one that still fails.

use super::FaultHistory;

impl FaultHistory {
    /// Returns a history that contains only the actions at the indices in `kept`. Out-of-range
    /// indices are ignored.
    #[must_use]
    pub fn select_actions(&self, kept: &[usize]) -> Self {
        let actions = kept.iter().filter_map(|&index| self.actions.get(index)).copied().collect();
        Self { seed: self.seed, actions }
    }

    /// Returns a subset of the action indices in `kept` that still makes the history fail. Removes
    /// chunks of actions for as long as the remainder fails: first halves, then quarters, and so
    /// on.
    #[must_use]
    pub fn shrink(&self, mut kept: Vec<usize>) -> Vec<usize> {
        let mut len = kept.len().div_ceil(2);
        while len > 0 {
            let count = kept.len();
            let mut from = 0;
            while from < kept.len() {
                let mut fewer = kept.clone();
                fewer.drain(from..kept.len().min(from + len));
                match self.select_actions(&fewer).fails() {
                    true => kept = fewer,
                    false => from += len,
                }
            }
            // Repeat the pass over single actions until nothing changes, because removing one
            // action can make another unnecessary.
            if len > 1 || kept.len() == count {
                len /= 2;
            }
        }
        kept
    }

    fn fails(&self) -> bool {
        self.run().map_or(true, |outcome| outcome.settled_after.is_none())
    }
}
