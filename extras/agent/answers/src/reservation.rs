//! Which member may change the keys of the cluster.
//!
//! A member finds out that all others have a key, and then lets them use it. Meanwhile another
//! member must not let them remove it. So a member first reserves the keys of all members.

use std::time::{Duration, Instant};

use swim_tokio::NodeId;

/// Longer than a change takes: two queries of 10 s. Then the member that has reserved the keys has
/// ended.
const TIME_MAX: Duration = Duration::from_secs(30);

/// The refusal of a member whose keys are reserved.
pub const RESERVED: &str =
    "another change of the keys is in progress; try again, after 30 s at the latest";

/// The reservation of the keys of one agent.
#[derive(Default)]
pub struct Reservation(Option<(NodeId, Instant)>);

impl Reservation {
    /// # Errors
    ///
    /// There is a reservation, also if it is by the same member.
    pub fn begin(&mut self, by: NodeId, now: Instant) -> Result<(), &'static str> {
        match self.0 {
            Some((_, begun)) if now < begun + TIME_MAX => Err(RESERVED),
            _ => {
                self.0 = Some((by, now));
                Ok(())
            }
        }
    }

    /// Ends the reservation by this member.
    ///
    /// # Errors
    ///
    /// It has none, or not any more.
    pub fn end(&mut self, by: NodeId, now: Instant) -> Result<(), &'static str> {
        let ended = self.0.take_if(|(holder, _)| *holder == by);
        let is_valid = ended.is_some_and(|(_, begun)| now < begun + TIME_MAX);
        is_valid.then_some(()).ok_or("the change has taken too long; try again")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_reserved_for_one_change_and_not_for_ever() {
        let [a, b] = ["a", "b"].map(NodeId::from_name);
        let start = Instant::now();
        let mut keys = Reservation::default();
        assert!(keys.end(a, start).is_err(), "nothing is reserved");
        assert!(keys.begin(a, start).is_ok());
        assert!(keys.begin(a, start).is_err() && keys.begin(b, start).is_err());
        assert!(keys.end(b, start).is_err(), "reserved for the other");
        assert!(keys.end(a, start).is_ok() && keys.begin(b, start).is_ok());
        let late = start + TIME_MAX;
        assert!(keys.begin(a, late).is_ok(), "the other has ended");
        assert!(keys.end(b, late).is_err() && keys.end(a, late + TIME_MAX).is_err());
    }
}
