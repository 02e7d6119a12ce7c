//! The settings as a node stores them, and values derived from them. On a board, they take less
//! memory than a [`Config`].

use crate::time::Duration;

use super::{Config, Label, TRANSMITS_MAX, Tuning, TuningValues};

/// The limits of a timeout.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeoutRange {
    /// Until something has been measured.
    pub initial: Duration,
    /// The minimum.
    pub min: Duration,
    /// The maximum.
    pub max: Duration,
}

impl TimeoutRange {
    /// The nearest timeout within these limits. The maximum wins over a greater minimum.
    pub(crate) fn limit(&self, timeout: Duration) -> Duration {
        timeout.max(self.min).min(self.max)
    }
}

/// Limits the pings to lost members to 20 a second in the whole cluster.
const RECONNECT_INTERVAL_PER_MEMBER: Duration = Duration::from_millis(50);

/// Number of transmissions of an update, as a multiple of the logarithm of the cluster's size (λ in
/// SWIM).
const RETRANSMIT_MULT: u32 = 4;

/// Maximum wait for an ack, unless 2.5 times `probe_timeout` is longer. Bad local health extends it
/// up to five times.
const PROBE_TIMEOUT_MAX: Duration = Duration::from_secs(3);

/// Digests must differ for so many minimum answer timeouts before a reconciliation starts.
const SYNC_AFTER_TIMEOUTS: u32 = 10;

/// Declares the settings. A [`Config`] has durations of the standard library.
macro_rules! settings {
    (
        durations: $($duration:ident)*;
        others: $($other:ident: $kind:ty),*;
        tuned durations: $($tuned_duration:ident)*;
        tuned others: $($tuned_other:ident: $tuned_kind:ty),*;
    ) => {
        /// A checked [`Config`], as a node stores it: see [`Config::check`].
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub struct Settings {
            $(pub(crate) $duration: Duration,)*
            $(pub(crate) $other: $kind,)*
            $(pub(crate) $tuned_duration: Duration,)*
            $(pub(crate) $tuned_other: $tuned_kind,)*
        }

        impl Settings {
            /// Stores `config`.
            pub(crate) const fn of(config: &Config) -> Self {
                Self {
                    $($duration: Duration::of(config.$duration),)*
                    $($other: config.$other,)*
                    $($tuned_duration: Duration::of(config.tuning.0.$tuned_duration),)*
                    $($tuned_other: config.tuning.0.$tuned_other,)*
                }
            }

            /// The stored configuration.
            pub fn config(&self) -> Config {
                Config {
                    $($duration: self.$duration.into(),)*
                    $($other: self.$other,)*
                    tuning: Tuning(TuningValues {
                        $($tuned_duration: self.$tuned_duration.into(),)*
                        $($tuned_other: self.$tuned_other,)*
                    }),
                }
            }
        }
    };
}

settings! {
    durations:
        pause_tolerance probe_interval probe_timeout gossip_interval reconnect_interval
        tombstone_time;
    others:
        label: Label, host_pings: bool, distrust_icmp: bool, gossip_nodes: u8,
        withhold_deaths: bool, hints_to_unknown_nodes: bool, datagram_len_max: u16;
    tuned durations:
        probe_timeout_min grace_period_max gossip_to_dead_time sync_delay_min sync_delay_max
        sync_timeout join_retry_min join_retry_max leave_timeout sleep_margin;
    tuned others:
        indirect_probes: u8, anti_entropy: bool, pages_per_second_max: u16,
        newcomers_per_second_max: u16;
}

impl Settings {
    /// The same with another [`Config::label`]. So firmware that learns the name of its cluster
    /// while it runs does not need [`Config::check`] in its flash:
    ///
    /// ```
    /// use swim_protocol::{Config, Label, Settings};
    ///
    /// const BOARD: Settings = match Config::radio().check() {
    ///     Ok(settings) => settings,
    ///     Err(_) => panic!("invalid configuration"),
    /// };
    /// let settings = BOARD.with_label(Label::new("greenhouse"));
    /// assert_eq!(settings.config().label, Label::new("greenhouse"));
    /// ```
    #[must_use]
    pub const fn with_label(self, label: Label) -> Self {
        Self { label, ..self }
    }

    /// These settings without [`Config::host_pings`], for a driver that reads no ICMP errors.
    #[must_use]
    pub const fn without_host_pings(self) -> Self {
        Self { host_pings: false, ..self }
    }

    /// These settings without [`Config::withhold_deaths`].
    #[must_use]
    pub const fn without_withholding(self) -> Self {
        Self { withhold_deaths: false, ..self }
    }

    /// These settings with [`Config::distrust_icmp`].
    #[must_use]
    pub const fn distrusting_icmp(self) -> Self {
        Self { distrust_icmp: true, ..self }
    }

    /// See [`Config::datagram_len_max`].
    pub const fn datagram_len_max(&self) -> u16 {
        self.datagram_len_max
    }

    /// The range of the answer timeout.
    pub(crate) fn timeout_range(&self) -> TimeoutRange {
        TimeoutRange {
            initial: self.probe_timeout,
            min: self.answer_timeout_min(),
            max: self.answer_timeout_max(),
        }
    }

    /// Minimum wait for an ack once round trips are measured.
    pub(crate) fn answer_timeout_min(&self) -> Duration {
        self.probe_timeout_min.min(self.probe_timeout)
    }

    fn answer_timeout_max(&self) -> Duration {
        PROBE_TIMEOUT_MAX.max(self.probe_timeout.times(5).part(2))
    }

    /// How long digests must differ, three in a row, before a reconciliation starts: gossip repairs
    /// most differences sooner.
    pub(crate) fn sync_after(&self) -> Duration {
        self.probe_timeout_min.times(SYNC_AFTER_TIMEOUTS)
    }

    /// The range of the wait for an answer of anti-entropy.
    pub(crate) fn sync_timeout_range(&self) -> TimeoutRange {
        let initial = self.sync_timeout.times(5);
        TimeoutRange {
            initial,
            min: self.sync_timeout,
            max: self.answer_timeout_max().max(initial),
        }
    }

    /// R6: how much longer other members wait than the accusers: the time in which gossip reaches
    /// all `members`.
    pub(crate) fn accusers_lead(&self, members: usize) -> Duration {
        let bits = usize::BITS.saturating_sub(members.leading_zeros());
        let tick = match self.gossip_interval {
            Duration::ZERO => self.probe_interval,
            interval => interval,
        };
        tick.times(bits)
    }

    /// Number of transmissions of an update in a cluster of `members`: λ log n (SWIM section 4.1),
    /// with the logarithm of memberlist, but at least 2: with fewer, some updates miss a member in
    /// clusters of less than ten.
    pub(crate) fn transmits_max(&self, members: usize) -> u8 {
        // ceil(log10(N + 1))
        let digits = members.checked_ilog10().unwrap_or(0).saturating_add(1);
        let growth = digits.max(2);
        let transmits = growth.saturating_mul(RETRANSMIT_MULT);
        u8::try_from(transmits).unwrap_or(TRANSMITS_MAX).min(TRANSMITS_MAX)
    }

    /// Time between two pings to lost members, in a cluster of `members` live ones.
    pub(crate) fn reconnect_interval_at(&self, members: usize) -> Duration {
        let members = u32::try_from(members).unwrap_or(u32::MAX);
        self.reconnect_interval.max(RECONNECT_INTERVAL_PER_MEMBER.times(members))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_settings_read_back_equal() {
        let presets = [Config::lan(), Config::lan_fast(), Config::wan(), Config::local()];
        for config in presets.into_iter().chain([Config::radio()]) {
            assert_eq!(Settings::of(&config).config(), config);
        }
    }

    #[test]
    fn members_that_are_not_accusers_wait_until_gossip_has_reached_all() {
        let lead = |members| Settings::of(&Config::lan()).accusers_lead(members).as_millis();
        assert_eq!([2, 128, 100_000].map(lead), [400, 1_600, 3_400]);
        let piggybacked = Config { gossip_interval: core::time::Duration::ZERO, ..Config::lan() };
        assert_eq!(Settings::of(&piggybacked).accusers_lead(2), Duration::from_secs(2));
    }

    #[test]
    fn retransmissions_grow_with_the_logarithm() {
        for (members, limit) in [(1, 8), (9, 8), (99, 8), (100, 12), (999, 12), (1_000, 16)] {
            assert_eq!(Settings::of(&Config::lan()).transmits_max(members), limit, "{members}");
        }
    }
}
