//! Decides which certificate a member presents and which CAs it trusts, while new files reach
//! the members one by one.
//!
//! ```text
//!            new files          + HANDOVER             + 2 HANDOVER
//! presents   old ---------------| new -------------------------------->
//! trusts     old and new ------------------------------| new --------->
//! ```
//!
//! A peer that gets its files less than [`HANDOVER`] earlier or later thus always trusts what this
//! member presents. A certificate that all recent files accept too needs no such wait.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use rustls::sign::CertifiedKey;

use super::certificate::Certificate;
use super::trust::{Path, Trust};

/// Kubernetes takes up to two minutes to update a mounted secret.
pub(crate) const HANDOVER: Duration = Duration::from_mins(3);
/// How many replaced versions of the files stay trusted. Beyond that, the second oldest is dropped.
const MAX_FORMER_TRUSTS: usize = 8;

/// One valid version of the files.
#[derive(Clone)]
pub(super) struct Credentials {
    pub own: Arc<CertifiedKey>,
    pub path: Path,
    pub trust: Arc<Trust>,
}

pub(super) struct Renewal {
    presented: Credentials,
    /// Newer files whose certificate is not presented yet.
    waiting: Option<Credentials>,
    /// Each former trust, and when it was replaced. The newest comes first.
    former: VecDeque<(Arc<Trust>, Instant)>,
}

impl Credentials {
    /// Returns the certificate in the path that expires first.
    pub(super) fn first_to_expire(&self) -> Option<&Certificate> {
        self.path.iter().min_by_key(|it| it.validity.not_after)
    }
}

impl Renewal {
    pub(super) const fn new(credentials: Credentials) -> Self {
        Self { presented: credentials, waiting: None, former: VecDeque::new() }
    }

    pub(super) const fn presented(&self) -> &Credentials {
        &self.presented
    }

    pub(super) const fn is_waiting(&self) -> bool {
        self.waiting.is_some()
    }

    /// Returns the trusted CAs and names of each version of the files, the newest first.
    pub(super) fn trusts(&self) -> Vec<Arc<Trust>> {
        let former = self.former.iter().map(|(trust, _)| trust);
        [&self.newest().trust].into_iter().chain(former).cloned().collect()
    }

    /// Starts to trust new files. Call [`advance`](Self::advance) next.
    pub(super) fn add(&mut self, credentials: Credentials, now: Instant) {
        if self.former.len() == MAX_FORMER_TRUSTS {
            // The oldest is the one that peers are most likely to still present.
            self.former.remove(MAX_FORMER_TRUSTS - 2);
        }
        self.former.push_front((Arc::clone(&self.newest().trust), now));
        self.waiting = Some(credentials);
    }

    /// Returns whether the presented certificate or the trust has changed.
    pub(super) fn advance(&mut self, now: Instant, clock: SystemTime) -> bool {
        let count = self.former.len();
        self.former.retain(|&(_, replaced_at)| now < replaced_at + 2 * HANDOVER);
        let old = self.presented.first_to_expire();
        // To a peer whose clock is ahead, it may have expired already.
        let is_expiring = old.is_some_and(|it| it.validity.not_after < clock + HANDOVER);
        let due = self.waiting.take_if(|new| {
            // The allowance for slow clocks is for the peers.
            let has_started = new.path.iter().all(|it| it.validity.not_before <= clock);
            let mut at_peers = self.former.iter().filter(|&&(_, at)| now < at + HANDOVER);
            is_expiring
                || at_peers.all(|(it, _)| has_started && it.accepts_renewal(&new.own.cert, clock))
        });
        let has_changed = due.is_some() || self.former.len() != count;
        if let Some(new) = due {
            self.presented = new;
        }
        has_changed
    }

    fn newest(&self) -> &Credentials {
        self.waiting.as_ref().unwrap_or(&self.presented)
    }
}
