//! The options of an agent that configure the protocol.

use std::time::Duration;

use clap::ValueEnum;
use swim_protocol::{DATAGRAM_LEN_MAX, DATAGRAM_LEN_MIN};
use swim_tokio::{Config, Label};

use crate::configuration::Derived;
use crate::duration;

/// The options that all members of a cluster have in common.
#[derive(clap::Args)]
pub struct Settings {
    /// The name of the cluster. Nodes with another label are ignored.
    #[arg(long, value_name = "CLUSTER", default_value = "")]
    label: String,

    /// The timing preset. Use the same one on all members.
    #[arg(long, value_enum, default_value_t = Profile::Lan)]
    profile: Profile,

    /// The longest pause of a healthy machine, 1ms to 1h. A member that pauses for less is not
    /// declared dead, and crashes are detected later by this time. Use the same value on all
    /// members; the lowest one wins. [default: from the profile]
    #[arg(long, value_name = "TIME", value_parser = duration::up_to_an_hour)]
    pause_tolerance: Option<Duration>,

    /// The time between two probes, 1ms to 1h. Each probe goes to another member. A shorter time
    /// detects crashes sooner and costs more packets. [default: from the profile]
    #[arg(long, value_name = "TIME", value_parser = duration::up_to_an_hour)]
    probe_interval: Option<Duration>,

    /// How long members that are dead or have left are remembered, 1s to 30days. A shorter time
    /// frees memory. If it is too short, late gossip can bring back a dead member. [default: from
    /// the profile]
    #[arg(long, value_name = "TIME", value_parser = duration::up_to_a_month)]
    tombstone_time: Option<Duration>,

    /// The time between two attempts to reach a dead member, 1ms to 1day. This joins the halves of
    /// a cluster after a network partition. Longer in clusters of more than some hundred members.
    /// [default: from the profile]
    #[arg(long, value_name = "TIME", value_parser = duration::up_to_a_day)]
    reconnect_interval: Option<Duration>,

    /// The longest UDP packet to send, in bytes without IP and UDP headers, 127 to 65507. The
    /// default passes all common tunnels. Longer packets are fewer, if no path between members
    /// drops them. The name and all tags must fit into one packet. [default: from the profile]
    #[arg(long, value_name = "BYTES", value_parser = clap::value_parser!(u16)
        .range(DATAGRAM_LEN_MIN as i64..=DATAGRAM_LEN_MAX as i64))]
    packet_size: Option<u16>,

    /// Do not ping UDP port 9 of a member that does not answer. The ping shows whether its host
    /// runs: without it, a process that pauses is declared dead like a crashed host.
    #[arg(long)]
    no_host_pings: bool,

    /// Never take an ICMP error as proof of a death. For networks in which attackers can see
    /// packets: they can forge the error, also without the key. A killed process is then detected
    /// after about 11s instead of 0.6s. Use it on all members.
    #[arg(long)]
    distrust_icmp: bool,

    /// Report deaths even while this agent hears no other member. By default, an isolated agent in
    /// a cluster of three or more keeps the others as suspects, because its own network may have
    /// failed.
    #[arg(long)]
    no_withhold_deaths: bool,
}

impl Settings {
    pub fn config(&self) -> Config {
        let preset = self.profile.config();
        let preset = match self.probe_interval {
            Some(interval) => preset.probing_every(interval),
            None => preset,
        };
        Config {
            label: Label::new(&self.label),
            pause_tolerance: self.pause_tolerance.unwrap_or(preset.pause_tolerance),
            tombstone_time: self.tombstone_time.unwrap_or(preset.tombstone_time),
            reconnect_interval: self.reconnect_interval.unwrap_or(preset.reconnect_interval),
            host_pings: preset.host_pings && !self.no_host_pings,
            distrust_icmp: self.distrust_icmp,
            withhold_deaths: !self.no_withhold_deaths,
            datagram_len_max: self.packet_size.unwrap_or(preset.datagram_len_max),
            ..preset
        }
    }

    /// The values that the profile has for options that are not given.
    pub fn derived(&self) -> [Derived; 5] {
        let config = self.config();
        let profile = self.profile.to_possible_value();
        let profile = profile.as_ref().map_or("", |profile| profile.get_name());
        let time = |duration| humantime::format_duration(duration).to_string();
        [
            ("pause-tolerance", time(config.pause_tolerance)),
            ("probe-interval", time(config.probe_interval)),
            ("tombstone-time", time(config.tombstone_time)),
            ("reconnect-interval", time(config.reconnect_interval)),
            ("packet-size", config.datagram_len_max.to_string()),
        ]
        .map(|(option, value)| Derived {
            option,
            value,
            from: format!("profile {profile}"),
        })
    }
}

/// The presets of [`Config`] for processes.
#[derive(Clone, Copy, ValueEnum)]
enum Profile {
    /// Servers on one network.
    Lan,
    /// Servers on one network that never stand still. Detects crashes sooner, for more packets. A
    /// machine that stands still for a second may be declared dead.
    LanFast,
    /// Servers in several regions. Longer timeouts, so crashes are detected later.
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
        settings: Settings,
    }

    fn config(args: &[&str]) -> Config {
        settings(args).config()
    }

    fn settings(args: &[&str]) -> Settings {
        let words = std::iter::once(&"swim").chain(args);
        Cli::try_parse_from(words).unwrap_or_else(|error| panic!("{error}")).settings
    }

    #[test]
    fn the_default_is_a_lan() {
        assert_eq!(config(&[]), Config::lan());
    }

    #[test]
    fn a_pause_tolerance_overrides_the_profile() {
        let fast = config(&["--profile", "lan-fast"]);
        assert_eq!(fast.pause_tolerance, Config::lan_fast().pause_tolerance);
        for (text, millis) in [("2.5s", 2_500), ("500ms", 500), ("1m", 60_000), ("1h", 3_600_000)] {
            let own = config(&["--profile", "lan-fast", "--pause-tolerance", text]);
            let pause_tolerance = std::time::Duration::from_millis(millis);
            assert_eq!(own, Config { pause_tolerance, ..fast }, "{text}");
        }
    }

    #[test]
    fn a_probe_interval_scales_the_probe_timeout() {
        let own = config(&["--probe-interval", "250ms"]);
        assert_eq!(own.probe_interval, std::time::Duration::from_millis(250));
        assert_eq!(own.validate(), Ok(()));
        assert_eq!(config(&["--probe-interval", "1s"]), config(&[]));
    }

    #[test]
    fn tombstone_time_and_reconnect_interval_can_be_set_within_their_ranges() {
        let own = config(&["--tombstone-time", "5s", "--reconnect-interval", "500ms"]);
        let expected = Config {
            tombstone_time: std::time::Duration::from_secs(5),
            reconnect_interval: std::time::Duration::from_millis(500),
            ..config(&[])
        };
        assert_eq!(own, expected);
        for wrong in [["--tombstone-time", "999ms"], ["--reconnect-interval", "0s"]] {
            assert!(Cli::try_parse_from(["swim"].iter().chain(&wrong)).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn the_packet_size_can_be_set_within_its_range() {
        for (text, datagram_len_max) in [("127", 127), ("548", 548), ("65507", 65_507)] {
            let own = config(&["--packet-size", text]);
            assert_eq!(own, Config { datagram_len_max, ..config(&[]) });
            assert_eq!(own.validate(), Ok(()));
        }
        for wrong in ["126", "65508"] {
            assert!(Cli::try_parse_from(["swim", "--packet-size", wrong]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn every_profile_makes_a_valid_config() {
        for profile in Profile::value_variants() {
            let name = profile.to_possible_value().unwrap();
            let config = config(&["--profile", name.get_name()]);
            assert_eq!(config.probe_interval, profile.config().probe_interval);
            assert_eq!(config.validate(), Ok(()), "{name:?}");
        }
    }

    #[test]
    fn icmp_errors_can_be_distrusted() {
        assert_eq!(config(&["--distrust-icmp"]), Config { distrust_icmp: true, ..Config::lan() });
    }

    #[test]
    fn labels_separate_clusters() {
        assert_eq!(config(&["--label", "prod"]).label, Label::new("prod"));
    }
}
