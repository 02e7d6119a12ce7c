//! The `swim-serf agent` and `swim-serf watchdog` commands.

use std::collections::BTreeSet;
use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use swim_builtin_queries::format_error_chain;
use swim_cluster::key_file;
use swim_cluster::net::Seed;
use swim_cluster::private_file;
use swim_serf::socket::Socket;
use swim_serf::{Event, JoinError, Key, Serf, Settings, SettingsError};
use tokio::sync::mpsc;

use crate::cli_error::CliError;
use crate::event_printer::{EventPrinter, event_name_and_fields, member_to_json};
use crate::stdin_reader::{parse_query_id, spawn_stdin_reader};
use crate::value_parsers::{parse_bind_address, parse_tag};
use crate::{signals, stderr_output};

/// The commands that are accepted on standard input, as listed in error messages.
const STDIN_COMMANDS: &str =
    "event NAME [PAYLOAD], query NAME [PAYLOAD], respond ID [PAYLOAD], members or leave";
/// How often the host names of the seeds are resolved.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(30);
/// The delay before the first retry of a failed lookup. The delay doubles with each retry, up to
/// [`LOOKUP_INTERVAL`].
const INITIAL_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Run a member of a Serf or Consul cluster, and print its events.
///
/// Reads commands from standard input, one per line: `event NAME [PAYLOAD]`,
/// `query NAME [PAYLOAD]`, `respond ID [PAYLOAD]`, `members` and `leave`. Ctrl-C or SIGTERM leaves
/// the cluster.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim-serf agent --join 10.0.0.1 --tag role=billing
  swim-serf agent --join consul-1:8301 --bind 0.0.0.0:8304 --consul-datacenter dc1 --json")]
pub struct AgentArgs {
    #[command(flatten)]
    member: MemberArgs,

    /// Also detect crashed processes quickly, as `swim-serf watchdog` does.
    #[arg(long)]
    watchdog: bool,
}

/// Report crashed processes to all members of a Serf or Consul cluster within a second.
///
/// Without a watchdog, detection takes about six seconds. The watchdog joins as an additional
/// member and pings all other members several times a second. It declares an unresponsive member
/// dead if the member's host refuses TCP connections and an indirect probe also fails. It detects
/// crashed processes, not crashed hosts. Consul and Nomad servers are not watched, because Raft
/// monitors them.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim-serf watchdog --name watchdog --join 10.0.0.1
  swim-serf watchdog --name watchdog --bind 0.0.0.0:8304 --join consul-1:8301 \\
      --consul-datacenter dc1")]
pub struct WatchdogArgs {
    #[command(flatten)]
    member: MemberArgs,
}

/// The options that configure a member of a Serf cluster.
#[derive(clap::Args)]
pub struct MemberArgs {
    /// The address to listen on, over UDP and TCP.
    #[arg(long, value_name = "IP[:PORT]", default_value = "0.0.0.0:7946",
        value_parser = parse_bind_address)]
    bind: SocketAddr,

    /// The address that other members use to reach this member. [default: the --bind address, or
    /// the local address that routes to the first --join]
    #[arg(long, value_name = "IP:PORT")]
    advertise: Option<SocketAddr>,

    /// A member to join, as an IP address or a host name. All addresses of a host name are tried.
    /// The default port is 7946; Consul uses 8301. Can be repeated.
    #[arg(long, value_name = "HOST[:PORT]", required = true, value_parser = str::parse::<Seed>)]
    join: Vec<Seed>,

    /// The name of this member, which must be unique in the cluster. [default: the host name]
    #[arg(long)]
    name: Option<String>,

    /// A tag for this member. Can be repeated. All tags together are limited to 512 bytes.
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_tag)]
    pub tag: Vec<(String, String)>,

    /// The keyring of an encrypted cluster, in Serf's format: a JSON array of Base64 keys. The
    /// first key is used for encryption. The file must be readable only by its owner, and is
    /// rewritten when the cluster's keys change.
    #[arg(long, value_name = "FILE")]
    keyring_file: Option<PathBuf>,

    /// The memberlist label of the cluster. Most clusters have no label.
    #[arg(long, default_value = "", hide_default_value = true)]
    label: String,

    /// Add the tags that make Consul's servers register this member in the catalog of this
    /// datacenter. It must match the datacenter of the Consul agents.
    #[arg(long, value_name = "DATACENTER")]
    consul_datacenter: Option<String>,

    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

/// # Errors
///
/// Returns a [`CliError`] if an option is invalid or a port is already in use.
pub async fn run(AgentArgs { member, watchdog }: AgentArgs) -> Result<(), CliError> {
    RunningMember::run(member, watchdog, spawn_stdin_reader()?).await
}

/// # Errors
///
/// Returns a [`CliError`] if an option is invalid or a port is already in use.
pub async fn run_watchdog_command(args: WatchdogArgs) -> Result<(), CliError> {
    // The watchdog does not read commands from standard input.
    let (_open, input) = mpsc::channel(1);
    RunningMember::run(args.member, true, input).await
}

impl MemberArgs {
    pub fn name(&self) -> String {
        let host_name = || gethostname::gethostname().to_string_lossy().into_owned();
        self.name.clone().unwrap_or_else(host_name)
    }

    pub const fn has_keys(&self) -> bool {
        self.keyring_file.is_some()
    }
}

/// A running member of a Serf cluster.
pub struct RunningMember {
    pub socket: Socket,
    pub printer: EventPrinter,
    keyring_file: Option<PathBuf>,
    seeds: mpsc::Receiver<SocketAddr>,
    known_seeds: BTreeSet<SocketAddr>,
    /// The most recently reported join failure, used to suppress duplicate reports from retries.
    last_join_failure: Option<(SocketAddr, JoinError)>,
}

impl RunningMember {
    pub async fn start(args: MemberArgs, is_watchdog: bool) -> Result<Self, CliError> {
        let (found, mut seeds) = mpsc::channel(1);
        tokio::spawn(resolve_seeds_periodically(args.join.clone(), found));
        let (address, seed) = match args.advertise {
            None if args.bind.ip().is_unspecified() => {
                detect_advertise_address(args.bind, &mut seeds).await
            }
            address => (address.unwrap_or(args.bind), None),
        };
        let name = args.name();
        let settings = Settings {
            tags: args.tag.into_iter().collect(),
            label: args.label,
            keys: args
                .keyring_file
                .as_deref()
                .map(read_keyring_file)
                .transpose()?
                .unwrap_or_default(),
            is_watchdog,
            ..Settings::new(name, address)
        };
        let settings = match &args.consul_datacenter {
            Some(datacenter) => {
                let settings = settings.with_consul_datacenter(datacenter);
                settings
                    .map_err(|error| CliError::Usage(format!("--consul-datacenter: {error}")))?
            }
            None => settings,
        };
        let bind = choose_bind_address(args.bind, address);
        let socket = Socket::bind(settings, bind).await;
        let failure = |error: io::Error| match error.downcast::<SettingsError>() {
            Ok(setting) => CliError::Usage(setting.to_string()),
            Err(error) => {
                let advice = "if another agent is using the port, set --bind";
                CliError::Runtime(format!("cannot listen on {bind}: {error}; {advice}"))
            }
        };
        let mut member = Self {
            socket: socket.map_err(failure)?,
            printer: EventPrinter::start(args.json)?,
            keyring_file: args.keyring_file,
            seeds,
            known_seeds: BTreeSet::new(),
            last_join_failure: None,
        };
        seed.into_iter().for_each(|seed| member.join(seed));
        Ok(member)
    }

    /// Starts a member and runs it until it has left the cluster.
    async fn run(
        args: MemberArgs,
        is_watchdog: bool,
        mut input: mpsc::Receiver<String>,
    ) -> Result<(), CliError> {
        let mut stop = signals::listen_for_shutdown()?;
        let mut member = tokio::select! {
            member = Self::start(args, is_watchdog) => member?,
            Some(()) = stop.recv() => return Ok(()),
        };
        loop {
            tokio::select! {
                event = member.next_event() => {
                    member.printer.print(event_name_and_fields(&event));
                    if event == Event::Left {
                        member.printer.close();
                        return Ok(());
                    }
                }
                Some(()) = stop.recv() => member.leave(),
                Some(line) = input.recv() => {
                    if let Err(reason) = member.execute_command(line.trim()) {
                        stderr_output::print_prefixed_message(&reason.to_string());
                    }
                }
            }
        }
    }

    /// Returns the next event, skipping repeated join failures. While waiting, joins the seeds as
    /// their addresses are resolved.
    pub async fn next_event(&mut self) -> Event {
        loop {
            let event = tokio::select! {
                event = self.socket.next() => event,
                Some(seed) = self.seeds.recv() => {
                    self.join(seed);
                    continue;
                }
            };
            match &event {
                Event::Joined { .. } => self.last_join_failure = None,
                Event::JoinFailed { address, reason } => {
                    let failed = Some((*address, reason.clone()));
                    if std::mem::replace(&mut self.last_join_failure, failed.clone()) == failed {
                        continue;
                    }
                }
                Event::KeysChanged => self.save_keyring_file(),
                _ => {}
            }
            return event;
        }
    }

    fn join(&mut self, seed: SocketAddr) {
        let now = self.socket.now();
        if self.known_seeds.insert(seed) {
            self.serf().join(seed, now);
        }
    }

    pub fn serf(&mut self) -> &mut Serf {
        self.socket.serf()
    }

    pub fn leave(&mut self) {
        let now = self.socket.now();
        self.serf().leave(now);
    }

    /// Executes a command that was read from standard input.
    fn execute_command(&mut self, line: &str) -> Result<(), Box<dyn Error>> {
        let now = self.socket.now();
        let (command, rest) = line.split_once(' ').unwrap_or((line, ""));
        let (name, payload) = rest.split_once(' ').unwrap_or((rest, ""));
        let payload = payload.as_bytes();
        match command {
            "event" if !name.is_empty() => self.serf().send_event(name, payload)?,
            "query" if !name.is_empty() => {
                self.serf().query(name, payload, &Default::default(), now)?;
            }
            "respond" => {
                let id = parse_query_id(name).ok_or("expected: respond ID [PAYLOAD]")?;
                self.serf().respond(id, payload, now)?;
            }
            "members" => {
                let members = self.socket.serf().members();
                members.for_each(|member| self.printer.print(("member", member_to_json(&member))));
            }
            "leave" => self.leave(),
            _ => return Err(format!("invalid command; expected: {STDIN_COMMANDS}").into()),
        }
        Ok(())
    }

    fn save_keyring_file(&mut self) {
        let Some(file) = self.keyring_file.clone() else { return };
        let keys: Vec<_> = self.serf().keys().iter().map(Key::to_base64).collect();
        // Serializing strings to JSON cannot fail.
        let text = serde_json::to_string_pretty(&keys).unwrap_or_default();
        if let Err(error) = private_file::replace(&file, &text) {
            stderr_output::print_prefixed_message(&format!(
                "cannot save the cluster's new keys to {}: {error}; without them, this member \
                 cannot rejoin after a restart",
                file.display()
            ));
        }
    }
}

/// Returns the local address that routes to the first usable seed, along with that seed. Waits
/// until a seed resolves, because a container's host name only exists once the container has
/// started.
async fn detect_advertise_address(
    bind: SocketAddr,
    seeds: &mut mpsc::Receiver<SocketAddr>,
) -> (SocketAddr, Option<SocketAddr>) {
    while let Some(seed) = seeds.recv().await {
        if let Some(ip) = local_ip_for_target(bind.ip(), seed) {
            return (SocketAddr::new(ip, bind.port()), Some(seed));
        }
        tracing::warn!("no route to {seed}; try setting --advertise");
    }
    (bind, None)
}

/// Returns the address to listen on. If the port is unavailable on the wildcard address, for
/// example because a Serf agent uses it on one of this host's addresses, falls back to the
/// advertised IP address.
fn choose_bind_address(bind: SocketAddr, advertised: SocketAddr) -> SocketAddr {
    let result = UdpSocket::bind(bind);
    let is_taken = result.is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse);
    let ip = if is_taken && bind.ip().is_unspecified() { advertised.ip() } else { bind.ip() };
    SocketAddr::new(ip, bind.port())
}

fn local_ip_for_target(bind: IpAddr, to: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((bind, 0)).ok()?;
    socket.connect(to).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Resolves the seeds periodically, because their addresses can change.
async fn resolve_seeds_periodically(seeds: Vec<Seed>, found: mpsc::Sender<SocketAddr>) {
    let mut retry_delay = INITIAL_RETRY_DELAY;
    loop {
        let mut delay = LOOKUP_INTERVAL;
        for seed in &seeds {
            match seed.resolve().await {
                Ok(addresses) => {
                    for address in addresses {
                        if found.send(address).await.is_err() {
                            return;
                        }
                    }
                }
                Err(error) => {
                    tracing::warn!("--join {seed}: {error}; trying again");
                    delay = retry_delay;
                }
            }
        }
        tokio::time::sleep(delay).await;
        retry_delay = retry_delay.saturating_mul(2).min(LOOKUP_INTERVAL);
    }
}

fn read_keyring_file(file: &Path) -> Result<Vec<Key>, CliError> {
    let failure =
        |reason: String| CliError::Runtime(format!("--keyring-file {}: {reason}", file.display()));
    let text = key_file::read_secret(file).map_err(|error| failure(format_error_chain(&error)))?;
    let keys: Vec<String> = serde_json::from_str(&text)
        .map_err(|_| failure("expected a JSON array of Base64 keys".to_owned()))?;
    let keys: Result<Vec<Key>, _> = keys.iter().map(|key| key.parse()).collect();
    match keys {
        Ok(keys) if keys.is_empty() => Err(failure("the file contains no keys".to_owned())),
        keys => keys.map_err(|error| failure(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn binds_to_the_advertised_address_if_the_port_is_in_use_on_another_one() {
        let other = UdpSocket::bind("127.0.0.2:0").unwrap();
        let port = other.local_addr().unwrap().port();
        let [all, advertised] = [[0; 4], [127, 0, 0, 1]].map(|ip| SocketAddr::from((ip, port)));
        assert_eq!(choose_bind_address(all, advertised), advertised);
        drop(other);
        assert_eq!(choose_bind_address(all, advertised), all);
    }
}
