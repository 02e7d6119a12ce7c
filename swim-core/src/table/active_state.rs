//! Extra per-member state, kept only while a member is in flux.
//!
//! Most members are alive and have nothing to gossip or report. A growable table therefore takes
//! active states from a pool, and `queues.rs` returns each one as soon as it is idle.

use crate::merge::Accusers;
use crate::storage::{List, RowIndex, Storage};
use crate::table::RowId;
use crate::table::event_queue::LastReportedState;
use crate::table::list_positions::NONE;

/// Maximum number of free states kept for reuse. A mass failure can allocate one state per member;
/// that memory is released once no state is in use.
const MAX_FREE_STATES: usize = 256;

/// Extra state for a member whose status is in flux: it is suspect, dead, left or asleep, or has a
/// change that has not yet been gossiped or reported to the application. A member without this
/// extra state is alive, and has nothing left to gossip or report.
#[derive(Debug)]
pub(crate) struct ActiveState {
    pub accusers: Accusers,
    pub reported: LastReportedState,
    pub evidence: Evidence,
    /// Whether this state is currently assigned to a row.
    in_use: bool,
}

/// What the local node knows about a suspicion besides its accusers. It is forgotten when the
/// member's state is replaced, or the member restarts or moves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Evidence {
    /// One of the local node's own probes of the suspect has failed.
    pub is_accused_locally: bool,
    /// The suspect has acked a ping from the local node. Accusations by other nodes then no longer
    /// shorten the suspicion timeout.
    pub has_suspect_acked: bool,
    /// The member's host reported "port unreachable" for a ping from the local node, or from a
    /// relay of its probe.
    pub saw_port_unreachable: bool,
    /// Another member has declared the suspect dead since its last ack, so the last-chance pings
    /// start early.
    pub is_death_reported: bool,
    /// The suspicion has started over after a local stall. That happens only once, because a node
    /// that stalls often must still detect dead members.
    pub was_restarted_after_stall: bool,
}

/// Stores all active states by index. If the storage pools these states, indices come from a free
/// list. Otherwise, each state has the same index as its member's table row.
pub(super) struct ActiveStatePool<S: Storage> {
    states: S::List<ActiveState>,
    /// Maps each row to the index of its active state, or to [`NONE`]. Used only with pooled
    /// storage.
    state_of_row: S::AuxList<S::RowIndex>,
    /// Maps each state in use to its row, and each free state to the next free state. Used only
    /// with pooled storage.
    row_of_state: S::AuxList<S::RowIndex>,
    /// The head of the free list. Used only with pooled storage.
    free_head: u32,
    in_use: usize,
}

impl<S: Storage> ActiveStatePool<S> {
    pub(super) fn new(storage: &S) -> Self {
        let state_of_row = storage.new_aux_list();
        let row_of_state = storage.new_aux_list();
        Self { states: storage.new_list(), state_of_row, row_of_state, free_head: NONE, in_use: 0 }
    }

    /// Adds capacity for one more row. Returns `false` if the storage is full.
    pub(super) fn add_row_capacity(&mut self) -> bool {
        !S::ACTIVE_STATES_POOLED || self.state_of_row.push(S::RowIndex::new(NONE)).is_ok()
    }

    /// Returns the number of allocated states, including free ones.
    pub(super) fn len(&self) -> usize {
        self.states.len()
    }

    #[cfg(feature = "internals")]
    pub(super) fn in_use(&self) -> usize {
        self.in_use
    }

    pub(super) fn get(&self, active: u32) -> Option<&ActiveState> {
        self.states.as_slice().get(active as usize)
    }

    pub(super) fn get_mut(&mut self, active: u32) -> Option<&mut ActiveState> {
        self.states.as_mut_slice().get_mut(active as usize)
    }

    /// Returns the index of the active state of `row`, if the row has one.
    pub(super) fn find_by_row(&self, row: RowId) -> Option<u32> {
        if S::ACTIVE_STATES_POOLED {
            self.state_of_row
                .as_slice()
                .get(row.0 as usize)
                .map(|active| active.get())
                .filter(|&active| active != NONE)
        } else {
            self.get(row.0).filter(|active| active.in_use).map(|_| row.0)
        }
    }

    /// Returns the row that an active state belongs to.
    pub(super) fn row_of(&self, active: u32) -> Option<RowId> {
        if S::ACTIVE_STATES_POOLED {
            self.row_of_state.as_slice().get(active as usize).map(RowId::load)
        } else {
            Some(RowId(active))
        }
    }

    /// Allocates an active state for `row` and returns its index. `reported` is what the
    /// application was last told about the member. Returns `None` only if the storage is full.
    pub(super) fn allocate(&mut self, row: RowId, reported: LastReportedState) -> Option<u32> {
        debug_assert!(self.find_by_row(row).is_none());
        let index = if S::ACTIVE_STATES_POOLED { self.allocate_index(row)? } else { row.0 };
        while self.states.len() <= index as usize {
            self.states.push(ActiveState::new(LastReportedState::default())).ok()?;
        }
        *self.get_mut(index)? = ActiveState { in_use: true, ..ActiveState::new(reported) };
        self.in_use = self.in_use.saturating_add(1);
        Some(index)
    }

    /// Frees an active state.
    pub(super) fn release(&mut self, index: u32) {
        debug_assert!(self.get(index).is_some_and(|slot| slot.in_use));
        let Some(active) = self.get_mut(index) else { return };
        *active = ActiveState::new(LastReportedState::default());
        self.in_use = self.in_use.saturating_sub(1);
        if S::ACTIVE_STATES_POOLED {
            self.free_index(index);
        }
    }

    /// Returns `true` if no state is in use and more than [`MAX_FREE_STATES`] states are allocated.
    pub(super) fn should_release_memory(&self) -> bool {
        S::ACTIVE_STATES_POOLED && self.in_use == 0 && self.states.len() > MAX_FREE_STATES
    }

    /// Releases the memory of all states.
    pub(super) fn release_memory(&mut self) {
        self.states.reset();
        self.row_of_state.reset();
        self.free_head = NONE;
    }

    /// Takes an index from the free list, or creates a new index, and assigns it to `row`.
    fn allocate_index(&mut self, row: RowId) -> Option<u32> {
        let index = match self.row_of(self.free_head) {
            Some(next) => core::mem::replace(&mut self.free_head, next.0),
            None => {
                self.row_of_state.push(row.store()).ok()?;
                u32::try_from(self.row_of_state.len()).ok()?.checked_sub(1)?
            }
        };
        self.set_row_or_next_free(index, row.0);
        *self.state_of_row.as_mut_slice().get_mut(row.0 as usize)? = S::RowIndex::new(index);
        Some(index)
    }

    fn free_index(&mut self, index: u32) {
        let row = self.row_of(index).unwrap_or(RowId(NONE));
        if let Some(active) = self.state_of_row.as_mut_slice().get_mut(row.0 as usize) {
            *active = S::RowIndex::new(NONE);
        }
        self.set_row_or_next_free(index, self.free_head);
        self.free_head = index;
    }

    /// Sets the row that an active state belongs to or, for a free state, its successor in the free
    /// list.
    fn set_row_or_next_free(&mut self, active: u32, value: u32) {
        if let Some(slot) = self.row_of_state.as_mut_slice().get_mut(active as usize) {
            *slot = S::RowIndex::new(value);
        }
    }
}

impl ActiveState {
    fn new(reported: LastReportedState) -> Self {
        Self { accusers: Accusers::NONE, reported, evidence: Evidence::default(), in_use: false }
    }

    /// Returns `true` if the state holds no information that would be lost by freeing it.
    /// `reported` is what the application is assumed to know about the member once this state is
    /// freed.
    pub(crate) fn is_empty(&self, reported: LastReportedState) -> bool {
        self.reported == reported
            && self.accusers == Accusers::NONE
            && self.evidence == Evidence::default()
    }
}
