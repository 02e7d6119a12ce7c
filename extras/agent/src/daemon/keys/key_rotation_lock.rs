//! A cluster-wide reservation that lets only one member rotate keys at a time.
//!
//! To switch keys, a member first checks that all other members have the new key, and then tells
//! them to use it. The member reserves the keys on all members beforehand, so that the new key
//! cannot be removed between these two steps.

use std::time::{Duration, Instant};

use swim_tokio::NodeId;

/// How long a reservation stays valid. A key change takes at most 20 s (two cluster queries), so a
/// member whose reservation expires is presumed to have exited.
const RESERVATION_TTL: Duration = Duration::from_secs(30);

/// The error message that a member returns while another key change is in progress.
pub const KEYS_RESERVED_ERROR: &str =
    "another change of the keys is in progress; try again, after 30 s at the latest";

/// A lock that lets only one member at a time change this agent's keys. Records which member holds
/// the lock, if any, and since when.
#[derive(Default)]
pub struct KeyReservation(Option<(NodeId, Instant)>);

impl KeyReservation {
    /// Gives the member `by` the exclusive right to change this agent's keys.
    ///
    /// # Errors
    ///
    /// Returns [`KEYS_RESERVED_ERROR`] if an unexpired reservation exists, even if the same member
    /// holds it.
    pub fn acquire(&mut self, by: NodeId, now: Instant) -> Result<(), &'static str> {
        match self.0 {
            Some((_, acquired_at)) if now < acquired_at + RESERVATION_TTL => {
                Err(KEYS_RESERVED_ERROR)
            }
            _ => {
                self.0 = Some((by, now));
                Ok(())
            }
        }
    }

    /// Releases the reservation held by the member `by`.
    ///
    /// # Errors
    ///
    /// Returns an error if the member holds no reservation, or if its reservation has expired.
    pub fn release(&mut self, by: NodeId, now: Instant) -> Result<(), &'static str> {
        let released = self.0.take_if(|(holder, _)| *holder == by);
        let is_valid = released.is_some_and(|(_, acquired_at)| now < acquired_at + RESERVATION_TTL);
        is_valid.then_some(()).ok_or("the key change timed out; try again")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reservation_covers_one_change_and_expires() {
        let [a, b] = ["a", "b"].map(NodeId::from_name);
        let start = Instant::now();
        let mut keys = KeyReservation::default();
        assert!(keys.release(a, start).is_err(), "nothing is reserved");
        assert!(keys.acquire(a, start).is_ok());
        assert!(keys.acquire(a, start).is_err() && keys.acquire(b, start).is_err());
        assert!(keys.release(b, start).is_err(), "reserved for the other");
        assert!(keys.release(a, start).is_ok() && keys.acquire(b, start).is_ok());
        let late = start + RESERVATION_TTL;
        assert!(keys.acquire(a, late).is_ok(), "the other has ended");
        assert!(keys.release(b, late).is_err() && keys.release(a, late + RESERVATION_TTL).is_err());
    }
}
