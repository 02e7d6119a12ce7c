//! The `swim agent` options that configure the protocol.

use std::time::Duration;

use clap::ValueEnum;
use swim_cluster::messages::MIN_DATAGRAM_LEN;
use swim_protocol::limits::MAX_DATAGRAM_LEN;
use swim_tokio::{Config, Label};

use crate::configuration::DerivedDefault;
use crate::duration;

/// The protocol options, which should be the same on all members of a cluster.
#[derive(clap::Args)]
pub struct ProtocolArgs {
    /// The name of the cluster. Nodes with a different label are ignored. A host name in --join
    /// needs a label or a key. For a cluster that already runs without both, use --label "".
    #[arg(long, value_name = "CLUSTER")]
    pub label: Option<String>,

    /// A second label to accept. To change the label of a running cluster, restart all agents three
    /// times: accept the new label too, then swap the two labels, and then drop the old one.
    ///
    /// `swim info` shows an agent's labels.
    #[arg(long, value_name = "CLUSTER")]
    pub also_accept_label: Option<String>,

    /// The timing preset. Use the same profile on all members.
    #[arg(long, value_enum, default_value_t = Profile::Lan)]
    profile: Profile,

    /// The longest pause to expect from this machine or its link, from 1ms to 1h. The member is not
    /// declared dead during a shorter pause, but its crash takes this much longer to detect. Each
    /// member can have its own value. [default: from the profile]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_up_to_hour)]
    pause_tolerance: Option<Duration>,

    /// The time between probes, from 1ms to 1h. Each probe targets a different member. A shorter
    /// interval detects crashes sooner but sends more packets. [default: from the profile]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_up_to_hour)]
    probe_interval: Option<Duration>,

    /// How long a paused process remains a member while its machine responds to host pings, from
    /// 1ms to 1h. This only extends --pause-tolerance. Use the same value on all members.
    /// [default: from the profile]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_up_to_hour)]
    paused_process_timeout: Option<Duration>,

    /// The time between gossip rounds, from 1ms to 1h. Lower it in proportion to --probe-interval.
    /// [default: from the profile]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_up_to_hour)]
    gossip_interval: Option<Duration>,

    /// How long to remember members that have died or left, from 1s to 30days. A shorter timeout
    /// frees memory sooner, but if it is too short, delayed gossip can revive a dead member.
    /// [default: from the profile]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_up_to_month)]
    tombstone_timeout: Option<Duration>,

    /// The time between attempts to contact a dead member, from 1ms to 1day. These attempts merge
    /// the cluster again after a network partition. The interval grows in clusters of more than a
    /// few hundred members. [default: from the profile]
    #[arg(long, value_name = "TIME", value_parser = duration::parse_up_to_day)]
    reconnect_interval: Option<Duration>,

    /// The maximum UDP payload to send, from 127 to 65507 bytes. The default fits through all
    /// common tunnels. A larger size means fewer packets, but every path between members must be
    /// able to carry them. The member's name and all of its tags must fit in one packet. [default:
    /// from the profile]
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u16)
        .range(i64::from(MIN_DATAGRAM_LEN)..=MAX_DATAGRAM_LEN as i64))]
    packet_size: Option<u16>,

    /// Do not ping UDP port 9 on the host of an unresponsive member. This ping shows whether the
    /// host is still up. Without it, a paused process is declared dead as quickly as a crashed
    /// host.
    #[arg(long)]
    no_host_pings: bool,

    /// Ignore ICMP errors that report a member's port as closed. Use this on all members if
    /// attackers can observe the traffic: even without the key, they can forge such an error, and
    /// have a paused process declared dead as quickly as a crashed host. A killed process is then
    /// suspected after about 2s instead of 1s, and declared dead after about 11s instead of 6s.
    #[arg(long)]
    distrust_icmp: bool,

    /// How long to keep listing the other members and their services once none of them responds, in
    /// a cluster of three or more. After this time, which may be 0s, they are reported as dead. By
    /// default there is no limit, because the fault may be in this agent's own network.
    #[arg(long, value_name = "TIME", value_parser = duration::parse)]
    isolation_timeout: Option<Duration>,
}

impl ProtocolArgs {
    pub fn config(&self) -> Config {
        let preset = self.profile.config();
        let preset = match self.probe_interval {
            Some(interval) => preset.with_probe_interval(interval),
            None => preset,
        };
        let mut config = preset
            .with_pause_tolerance(self.pause_tolerance.unwrap_or(preset.pause_tolerance))
            .with_isolation_timeout(self.isolation_timeout.unwrap_or(Duration::MAX))
            .with_max_datagram_len(self.packet_size.unwrap_or(preset.max_datagram_len));
        if let Some(label) = &self.label {
            config = config.with_label(Label::new(label));
        }
        config.also_accept_label = self.also_accept_label.as_deref().map(Label::new);
        config.paused_process_timeout =
            self.paused_process_timeout.unwrap_or(preset.paused_process_timeout);
        config.gossip_interval = self.gossip_interval.unwrap_or(preset.gossip_interval);
        config.tombstone_timeout = self.tombstone_timeout.unwrap_or(preset.tombstone_timeout);
        config.reconnect_interval = self.reconnect_interval.unwrap_or(preset.reconnect_interval);
        config.host_pings &= !self.no_host_pings;
        config.distrust_icmp = self.distrust_icmp;
        config
    }

    /// Returns the effective values of the options whose defaults come from the profile.
    pub fn profile_defaults(&self) -> [DerivedDefault; 7] {
        let config = self.config();
        let profile = self.profile.to_possible_value();
        let profile = profile.as_ref().map_or("", |profile| profile.get_name());
        let time = |duration| humantime::format_duration(duration).to_string();
        [
            ("pause-tolerance", time(config.pause_tolerance)),
            ("probe-interval", time(config.probe_interval)),
            ("paused-process-timeout", time(config.paused_process_timeout)),
            ("gossip-interval", time(config.gossip_interval)),
            ("tombstone-timeout", time(config.tombstone_timeout)),
            ("reconnect-interval", time(config.reconnect_interval)),
            ("packet-size", config.max_datagram_len.to_string()),
        ]
        .map(|(option, value)| DerivedDefault {
            option,
            value,
            from: format!("profile {profile}"),
        })
    }
}

/// The [`Config`] presets that `--profile` can select.
#[derive(Clone, Copy, ValueEnum)]
enum Profile {
    /// Servers on one local network.
    Lan,
    /// Servers on one local network that never stall. Detects crashes sooner but sends more
    /// packets. A machine that stalls for one second may be declared dead.
    LanFast,
    /// Servers in several regions. Has the detection timers of `lan`, but waits longer for a leave,
    /// remembers dead members for longer, and pings them less often.
    Wan,
    /// Processes on one machine, for tests and development.
    Local,
}

impl Profile {
    fn config(self) -> Config {
        match self {
            Self::Lan => Config::lan(),
            Self::LanFast => Config::lan_fast(),
            Self::Wan => Config::wan(),
            Self::Local => Config::local(),
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        settings: ProtocolArgs,
    }

    fn config(args: &[&str]) -> Config {
        settings(args).config()
    }

    fn settings(args: &[&str]) -> ProtocolArgs {
        let words = std::iter::once(&"swim").chain(args);
        Cli::try_parse_from(words).unwrap_or_else(|error| panic!("{error}")).settings
    }

    #[test]
    fn the_default_is_a_lan_without_a_limit_on_isolation() {
        assert_eq!(config(&[]), Config::lan().with_isolation_timeout(Duration::MAX));
        assert_eq!(config(&["--isolation-timeout", "30s"]), Config::lan());
    }

    #[test]
    fn a_pause_tolerance_overrides_the_profile() {
        let fast = config(&["--profile", "lan-fast"]);
        assert_eq!(fast.pause_tolerance, Config::lan_fast().pause_tolerance);
        for (text, millis) in [("2.5s", 2_500), ("500ms", 500), ("1m", 60_000), ("1h", 3_600_000)] {
            let own = config(&["--profile", "lan-fast", "--pause-tolerance", text]);
            let pause_tolerance = std::time::Duration::from_millis(millis);
            assert_eq!(own, fast.with_pause_tolerance(pause_tolerance), "{text}");
        }
    }

    #[test]
    fn a_probe_interval_scales_the_probe_timeout() {
        let own = config(&["--probe-interval", "250ms"]);
        assert_eq!(own.probe_interval, std::time::Duration::from_millis(250));
        assert_eq!(own.validate().err(), None);
        assert_eq!(config(&["--probe-interval", "1s"]), config(&[]));
    }

    #[test]
    fn tombstone_timeout_and_reconnect_interval_can_be_set_within_their_ranges() {
        let own = config(&["--tombstone-timeout", "5s", "--reconnect-interval", "500ms"]);
        let expected = config(&[])
            .with_tombstone_timeout(std::time::Duration::from_secs(5))
            .with_reconnect_interval(std::time::Duration::from_millis(500));
        assert_eq!(own, expected);
        for wrong in [["--tombstone-timeout", "999ms"], ["--reconnect-interval", "0s"]] {
            assert!(Cli::try_parse_from(["swim"].iter().chain(&wrong)).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn the_packet_size_can_be_set_within_its_range() {
        for (text, max_datagram_len) in [("127", 127), ("548", 548), ("65507", 65_507)] {
            let own = config(&["--packet-size", text]);
            assert_eq!(own, config(&[]).with_max_datagram_len(max_datagram_len));
            assert_eq!(own.validate().err(), None);
        }
        for wrong in ["126", "65508"] {
            assert!(Cli::try_parse_from(["swim", "--packet-size", wrong]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn every_profile_yields_a_valid_config() {
        for profile in Profile::value_variants() {
            let name = profile.to_possible_value().unwrap();
            let config = config(&["--profile", name.get_name()]);
            assert_eq!(config.probe_interval, profile.config().probe_interval);
            assert_eq!(config.validate().err(), None, "{name:?}");
        }
    }

    #[test]
    fn icmp_errors_can_be_distrusted() {
        assert_eq!(config(&["--distrust-icmp"]), config(&[]).with_distrust_icmp(true));
    }

    #[test]
    fn labels_separate_clusters() {
        assert_eq!(config(&["--label", "prod"]).label, Label::new("prod"));
    }
}
