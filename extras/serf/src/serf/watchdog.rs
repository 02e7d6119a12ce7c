//! Finds crashed processes at once, and tells all members, which would take five seconds.
//!
//! The port of a member is always open. So a process has ended if three things come together: it
//! does not answer pings, its machine refuses connections, and another member does not reach it
//! either. A machine that has crashed refuses nothing, nor does a process that stands still; a
//! firewall between this member and another one does not stop the others.
//!
//! Servers of Consul and Nomad are not watched: see [`Row::is_watched`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use swim_protocol::Instant;

use super::members::Row;
use super::{Serf, encode};
use crate::wire::memberlist::Message;

/// How often all members are pinged.
const INTERVAL_MIN: Duration = Duration::from_millis(250);
/// In large clusters, the interval is longer by this for each member.
const INTERVAL_PER_MEMBER: Duration = Duration::from_micros(2_500);
/// After this time without an answer, other signs are looked for.
const SILENCE: Duration = Duration::from_millis(100);
/// How long to look for them. Relays say after 500 ms that they do not reach the member.
const WATCH_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Watchdog {
    ping_at: Instant,
    /// The pings that are not answered yet, by their numbers: one for each member.
    pings: BTreeMap<u32, Watched>,
}

/// A member that has not answered its ping yet.
#[derive(Debug)]
struct Watched {
    name: Arc<str>,
    pinged_at: Instant,
    last_sign: Option<Sign>,
}

/// A sign that a process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Sign {
    /// It does not answer its ping.
    Silence,
    /// Its machine refuses connections.
    Refusal,
    /// Another member does not reach it.
    Nack,
}

impl Watchdog {
    pub(super) const fn new(now: Instant) -> Self {
        Self { ping_at: now, pings: BTreeMap::new() }
    }

    pub(super) fn deadline(&self) -> Instant {
        let open = self.pings.values().filter(|it| it.last_sign.is_none());
        open.map(|it| it.pinged_at.after(SILENCE)).fold(self.ping_at, Instant::min)
    }

    /// This process has stood still, so what it has missed is no sign.
    pub(super) fn reset(&mut self) {
        self.pings.clear();
    }

    /// The member has answered, maybe through another one, or its machine refuses no connections.
    pub(super) fn forget(&mut self, sequence: u32) {
        self.pings.remove(&sequence);
    }
}

impl Row {
    /// Consul removes a server from its Raft peers if it looks while the server is reported as
    /// failed, and the next restart of another one could then end the quorum. So a server that
    /// restarts has the time that gossip alone gives it. Raft itself notices a dead server sooner.
    fn is_watched(&self) -> bool {
        self.is_proven && !self.is_raft_server()
    }
}

impl Serf {
    pub(super) fn run_watchdog(&mut self, now: Instant) {
        let Some(watchdog) = &mut self.watchdog else { return };
        watchdog.pings.retain(|_, it| now.since(it.pinged_at) < WATCH_TIMEOUT);
        let is_silent = |it: &Watched| it.last_sign.is_none() && it.pinged_at.after(SILENCE) <= now;
        let silent = watchdog.pings.iter().filter(|(_, it)| is_silent(it));
        for sequence in silent.map(|(sequence, _)| *sequence).collect::<Vec<_>>() {
            self.handle_sign(sequence, Sign::Silence, now);
        }
        self.ping_all(now);
    }

    fn ping_all(&mut self, now: Instant) {
        let Some(watchdog) = self.watchdog.as_mut().filter(|it| now >= it.ping_at) else { return };
        let live: Vec<_> = self.members.live_others().filter(|row| row.is_watched()).collect();
        let interval = INTERVAL_PER_MEMBER.saturating_mul(live.len() as u32).max(INTERVAL_MIN);
        watchdog.ping_at = now.after(interval);
        let silent: BTreeSet<_> = watchdog.pings.values().map(|it| &it.name).collect();
        let live = live.into_iter().filter(|row| !silent.contains(&row.name));
        let live: Vec<_> = live.map(|row| (Arc::clone(&row.name), row.address)).collect();
        for (name, address) in live {
            let sequence = self.random.u32(..);
            let ping = encode(&Message::Ping(self.ping(sequence, &name)));
            self.send(address, &[ping]);
            if let Some(watchdog) = &mut self.watchdog {
                let watched = Watched { name, pinged_at: now, last_sign: None };
                watchdog.pings.insert(sequence, watched);
            }
        }
    }

    /// Looks for the next sign, or reports the member if there are all: silence, a refusal, a nack,
    /// and another refusal, because the process may have started again meanwhile.
    pub(super) fn handle_sign(&mut self, sequence: u32, sign: Sign, now: Instant) {
        let Some(watchdog) = &mut self.watchdog else { return };
        let Some(watched) = watchdog.pings.get_mut(&sequence) else { return };
        let name = Arc::clone(&watched.name);
        match (watched.last_sign.replace(sign), sign) {
            (None, Sign::Silence) | (Some(Sign::Refusal), Sign::Nack) => {
                self.ping_over_tcp(sequence, &name);
            }
            (Some(Sign::Silence), Sign::Refusal) => _ = self.send_indirect_pings(sequence, &name),
            (Some(Sign::Nack), Sign::Refusal) => self.report_death(&name, now),
            _ => {}
        }
    }
}
