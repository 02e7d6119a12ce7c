//! How many members of the Serf cluster the swim cluster gets to know.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Names that are shown in [`NAMES_TIME`], at most. Each member that is shown has a socket, and the
/// members of the swim cluster remember it for some time after its end.
const NAMES_MAX: usize = 256;
/// A name counts for this time after its member was shown.
const NAMES_TIME: Duration = Duration::from_secs(10 * 60);

/// The names that a gateway has shown lately, with the time at which each one was last there.
#[derive(Default)]
pub struct Names(BTreeMap<String, Instant>);

impl Names {
    /// Call this for each member that is there, again and again.
    ///
    /// # Errors
    ///
    /// Why a member with this name cannot be shown.
    pub fn admit(&mut self, name: &str, now: Instant) -> Result<(), String> {
        if let Some(last) = self.0.get_mut(name) {
            *last = now;
            return Ok(());
        }
        if self.0.len() >= NAMES_MAX {
            self.0.retain(|_, last| now.duration_since(*last) < NAMES_TIME);
        }
        if self.0.len() >= NAMES_MAX {
            let minutes = NAMES_TIME.as_secs() / 60;
            return Err(format!(
                "{NAMES_MAX} members of the Serf cluster were shown in the last {minutes} minutes"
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
    fn names_that_change_again_and_again_are_limited() {
        let mut names = Names::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut admitted = 0;
        for second in 0..NAMES_TIME.as_secs() {
            assert!(names.admit("lasting", at(second)).is_ok());
            admitted += (0..10)
                .filter(|it| names.admit(&format!("{second}-{it}"), at(second)).is_ok())
                .count();
        }
        assert_eq!(admitted, NAMES_MAX - 1);
        assert!(names.admit("0-0", at(NAMES_TIME.as_secs())).is_ok(), "a known name");
        assert!(names.admit("new", at(NAMES_TIME.as_secs() + 1)).is_ok(), "others have gone");
        assert!(names.admit("lasting", at(NAMES_TIME.as_secs() + 1)).is_ok());
    }
}
