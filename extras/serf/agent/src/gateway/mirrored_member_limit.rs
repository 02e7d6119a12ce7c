//! Limits how many distinct Serf members a gateway mirrors into the swim cluster.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The maximum number of distinct names that are mirrored within [`NAME_TTL`]. Each mirrored member
/// needs a socket, and the swim cluster remembers it for some time after it has died.
const MAX_NAMES: usize = 256;
/// How long a name counts toward [`MAX_NAMES`] after its member was last mirrored.
const NAME_TTL: Duration = Duration::from_secs(10 * 60);

/// Limits the number of recently mirrored names. Maps each name to when its member was last seen.
#[derive(Default)]
pub struct MirroredMemberLimit(BTreeMap<String, Instant>);

impl MirroredMemberLimit {
    /// Admits a new name, or refreshes a known one. Call this periodically for every live member.
    ///
    /// # Errors
    ///
    /// Returns a message for the user if the name is new and the limit has been reached.
    pub fn admit(&mut self, name: &str, now: Instant) -> Result<(), String> {
        if let Some(last) = self.0.get_mut(name) {
            *last = now;
            return Ok(());
        }
        if self.0.len() >= MAX_NAMES {
            self.0.retain(|_, last| now.duration_since(*last) < NAME_TTL);
        }
        if self.0.len() >= MAX_NAMES {
            let minutes = NAME_TTL.as_secs() / 60;
            return Err(format!(
                "reached the limit of {MAX_NAMES} mirrored Serf members per {minutes} minutes"
            ));
        }
        self.0.insert(name.to_owned(), now);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_distinct_names_is_limited() {
        let mut names = MirroredMemberLimit::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut admitted = 0;
        for second in 0..NAME_TTL.as_secs() {
            assert!(names.admit("lasting", at(second)).is_ok());
            admitted += (0..10)
                .filter(|it| names.admit(&format!("{second}-{it}"), at(second)).is_ok())
                .count();
        }
        assert_eq!(admitted, MAX_NAMES - 1);
        assert!(names.admit("0-0", at(NAME_TTL.as_secs())).is_ok(), "a known name");
        assert!(names.admit("new", at(NAME_TTL.as_secs() + 1)).is_ok(), "others have gone");
        assert!(names.admit("lasting", at(NAME_TTL.as_secs() + 1)).is_ok());
    }
}
