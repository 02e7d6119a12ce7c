//! `swim-serf agent` and `swim-serf watchdog`.

use std::collections::BTreeSet;
use std::error::Error;
use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use swim_answers::with_causes;
use swim_serf::socket::Socket;
use swim_serf::{Event, JoinError, Key, Serf, Settings, SettingsError};
use swim_tokio::{Seed, key_file, private_file};
use tokio::sync::mpsc;

use crate::failure::Failure;
use crate::input::{parse_id, read_input};
use crate::print::{Printer, describe, fields_of};
use crate::values::{key_and_value, parse_bind};
use crate::{diagnostics, signals};

/// What standard input can have.
const COMMANDS: &str =
    "event NAME [PAYLOAD], query NAME [PAYLOAD], respond ID [ANSWER], members or leave";
/// How often the names of members to join are looked up.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(30);
/// The first pause after a failed lookup. Each further one is twice as long, up to the interval.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Run a member of a Serf or Consul cluster, and print its events.
///
/// Commands on standard input, one per line: `event NAME [PAYLOAD]`, `query NAME [PAYLOAD]`,
/// `respond ID [ANSWER]`, `members` and `leave`. Ctrl-C or SIGTERM leaves the cluster.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  swim-serf agent --join 10.0.0.1 --tag role=billing
  swim-serf agent --join consul-1:8301 --bind 0.0.0.0:8304 --consul-datacenter dc1 --json")]
pub struct Args {
    #[command(flatten)]
    member: MemberArgs,

    /// Also look for crashed processes, as `swim-serf watchdog` does.
    #[arg(long)]
    watchdog: bool,
}

/// Let all members of a Serf or Consul cluster learn of crashed processes within a second.
///
/// The cluster alone takes about six seconds. The watchdog is one more member: it pings all others
/// several times a second. It reports a member that does not answer if the machine refuses
/// connections, and another member does not reach it either. It detects processes that have ended,
/// not machines, and leaves the servers of Consul and Nomad to Raft.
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

/// What a member of a Serf cluster is.
#[derive(clap::Args)]
pub struct MemberArgs {
    /// The address to listen on, over UDP and TCP.
    #[arg(long, value_name = "IP[:PORT]", default_value = "0.0.0.0:7946",
        value_parser = parse_bind)]
    bind: SocketAddr,

    /// The address at which other members reach this one. [default: that of --bind, or the one from
    /// which packets to the first --join leave]
    #[arg(long, value_name = "IP:PORT")]
    advertise: Option<SocketAddr>,

    /// A member to join: an address, or a host name, which stands for all its addresses. Without a
    /// port, port 7946; the port of Consul is 8301. Repeatable.
    #[arg(long, value_name = "HOST[:PORT]", required = true, value_parser = str::parse::<Seed>)]
    join: Vec<Seed>,

    /// The name of this member, which no other one may have. [default: the host name]
    #[arg(long)]
    name: Option<String>,

    /// A tag. Repeatable. All tags together: at most 512 bytes.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    pub tag: Vec<(String, String)>,

    /// The keys of an encrypted cluster: a JSON array of texts in Base64, as in the keyring file of
    /// Serf. The first one encrypts. Only its owner may read the file, which is changed when the
    /// keys of the cluster change.
    #[arg(long, value_name = "FILE")]
    keyring_file: Option<PathBuf>,

    /// The label of the cluster; most have none.
    #[arg(long, default_value = "", hide_default_value = true)]
    label: String,

    /// Add the tags with which Consul's servers register this member in the catalogue of this
    /// datacenter, which must be that of the agents.
    #[arg(long, value_name = "DATACENTER")]
    consul_datacenter: Option<String>,

    /// Print one JSON object per line.
    #[arg(long)]
    json: bool,
}

/// # Errors
///
/// A setting is invalid, or a port is in use.
pub async fn run(Args { member, watchdog }: Args) -> Result<(), Failure> {
    Member::run(member, watchdog, read_input()?).await
}

/// # Errors
///
/// A setting is invalid, or a port is in use.
pub async fn run_watchdog(args: WatchdogArgs) -> Result<(), Failure> {
    // Nothing is read from standard input.
    let (_open, input) = mpsc::channel(1);
    Member::run(args.member, true, input).await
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

/// A member that has started.
pub struct Member {
    pub socket: Socket,
    pub printer: Printer,
    keyring_file: Option<PathBuf>,
    seeds: mpsc::Receiver<SocketAddr>,
    joined: BTreeSet<SocketAddr>,
    /// What was reported last, so that repeated attempts are reported once.
    failed: Option<(SocketAddr, JoinError)>,
}

impl Member {
    pub async fn start(args: MemberArgs, is_watchdog: bool) -> Result<Self, Failure> {
        let (found, mut seeds) = mpsc::channel(1);
        tokio::spawn(look_up(args.join.clone(), found));
        let (address, seed) = match args.advertise {
            None if args.bind.ip().is_unspecified() => advertised(args.bind, &mut seeds).await,
            address => (address.unwrap_or(args.bind), None),
        };
        let name = args.name();
        let settings = Settings {
            tags: args.tag.into_iter().collect(),
            label: args.label,
            keys: args.keyring_file.as_deref().map(read_keys).transpose()?.unwrap_or_default(),
            is_watchdog,
            ..Settings::new(name, address)
        };
        let settings = match &args.consul_datacenter {
            Some(datacenter) => {
                let settings = settings.consul(datacenter);
                settings.map_err(|error| Failure::Usage(format!("--consul-datacenter: {error}")))?
            }
            None => settings,
        };
        let bind = free_address(args.bind, address);
        let socket = Socket::bind(settings, bind).await;
        let failure = |error: io::Error| match error.downcast::<SettingsError>() {
            Ok(setting) => Failure::Usage(setting.to_string()),
            Err(error) => {
                let advice = "another agent may use the port: set --bind";
                Failure::Runtime(format!("cannot listen on {bind}: {error}; {advice}"))
            }
        };
        let mut member = Self {
            socket: socket.map_err(failure)?,
            printer: Printer::start(args.json)?,
            keyring_file: args.keyring_file,
            seeds,
            joined: BTreeSet::new(),
            failed: None,
        };
        seed.into_iter().for_each(|seed| member.join(seed));
        Ok(member)
    }

    /// Starts a member, and runs until it has left.
    async fn run(
        args: MemberArgs,
        is_watchdog: bool,
        mut input: mpsc::Receiver<String>,
    ) -> Result<(), Failure> {
        let mut stop = signals::requests_to_leave()?;
        let mut member = tokio::select! {
            member = Self::start(args, is_watchdog) => member?,
            Some(()) = stop.recv() => return Ok(()),
        };
        loop {
            tokio::select! {
                event = member.next() => {
                    member.printer.print(describe(&event));
                    if event == Event::Left {
                        member.printer.close();
                        return Ok(());
                    }
                }
                Some(()) = stop.recv() => member.leave(),
                Some(line) = input.recv() => {
                    if let Err(reason) = member.handle(line.trim()) {
                        diagnostics::say(&reason.to_string());
                    }
                }
            }
        }
    }

    /// The next event that is new. Joins the members that were looked up.
    pub async fn next(&mut self) -> Event {
        loop {
            let event = tokio::select! {
                event = self.socket.next() => event,
                Some(seed) = self.seeds.recv() => {
                    self.join(seed);
                    continue;
                }
            };
            match &event {
                Event::Joined { .. } => self.failed = None,
                Event::JoinFailed { address, reason } => {
                    let failed = Some((*address, reason.clone()));
                    if std::mem::replace(&mut self.failed, failed.clone()) == failed {
                        continue;
                    }
                }
                Event::KeysChanged => self.save_keys(),
                _ => {}
            }
            return event;
        }
    }

    fn join(&mut self, seed: SocketAddr) {
        let now = self.socket.now();
        if self.joined.insert(seed) {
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

    /// Carries out a line of standard input.
    fn handle(&mut self, line: &str) -> Result<(), Box<dyn Error>> {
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
                let id = parse_id(name).ok_or("expected: respond ID [ANSWER]")?;
                self.serf().respond(id, payload, now)?;
            }
            "members" => {
                let members = self.socket.serf().members();
                members.for_each(|member| self.printer.print(("member", fields_of(&member))));
            }
            "leave" => self.leave(),
            _ => return Err(format!("invalid command; expected: {COMMANDS}").into()),
        }
        Ok(())
    }

    fn save_keys(&mut self) {
        let Some(file) = self.keyring_file.clone() else { return };
        let keys: Vec<_> = self.serf().keys().iter().map(Key::to_base64).collect();
        // Texts can always be written as JSON.
        let text = serde_json::to_string_pretty(&keys).unwrap_or_default();
        if let Err(error) = private_file::replace(&file, &text) {
            diagnostics::say(&format!(
                "the keys of the cluster have changed, but {} cannot be written: {error}; without \
                 them, this member cannot join again",
                file.display()
            ));
        }
    }
}

/// The address from which packets to the first seed leave, and this seed. Waits until one has an
/// address: the names of containers exist only once these have started.
async fn advertised(
    bind: SocketAddr,
    seeds: &mut mpsc::Receiver<SocketAddr>,
) -> (SocketAddr, Option<SocketAddr>) {
    while let Some(seed) = seeds.recv().await {
        if let Some(ip) = source_of_packets(bind.ip(), seed) {
            return (SocketAddr::new(ip, bind.port()), Some(seed));
        }
        tracing::warn!("there is no route to {seed}; --advertise may help");
    }
    (bind, None)
}

/// The address to listen on. An agent of Serf may use the port on one address of this machine. Then
/// this member listens only on the address that it announces.
fn free_address(bind: SocketAddr, announced: SocketAddr) -> SocketAddr {
    let result = UdpSocket::bind(bind);
    let is_taken = result.is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse);
    let ip = if is_taken && bind.ip().is_unspecified() { announced.ip() } else { bind.ip() };
    SocketAddr::new(ip, bind.port())
}

fn source_of_packets(bind: IpAddr, to: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind((bind, 0)).ok()?;
    socket.connect(to).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Looks the seeds up again and again, because their addresses can change.
async fn look_up(seeds: Vec<Seed>, found: mpsc::Sender<SocketAddr>) {
    let mut retry_pause = RETRY_PAUSE;
    loop {
        let mut pause = LOOKUP_INTERVAL;
        for seed in &seeds {
            match seed.addresses().await {
                Ok(addresses) => {
                    for address in addresses {
                        if found.send(address).await.is_err() {
                            return;
                        }
                    }
                }
                Err(error) => {
                    tracing::warn!("--join {seed}: {error}; trying again");
                    pause = retry_pause;
                }
            }
        }
        tokio::time::sleep(pause).await;
        retry_pause = retry_pause.saturating_mul(2).min(LOOKUP_INTERVAL);
    }
}

fn read_keys(file: &Path) -> Result<Vec<Key>, Failure> {
    let failure =
        |reason: String| Failure::Runtime(format!("--keyring-file {}: {reason}", file.display()));
    let text = key_file::text_of(file).map_err(|error| failure(with_causes(&error)))?;
    let keys: Vec<String> = serde_json::from_str(&text)
        .map_err(|_| failure("expected a JSON array of keys, as Serf writes it".to_owned()))?;
    let keys: Result<Vec<Key>, _> = keys.iter().map(|key| key.parse()).collect();
    match keys {
        Ok(keys) if keys.is_empty() => Err(failure("it has no key".to_owned())),
        keys => keys.map_err(|error| failure(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_that_another_program_has_on_one_address_is_used_on_the_announced_one() {
        let other = UdpSocket::bind("127.0.0.2:0").unwrap();
        let port = other.local_addr().unwrap().port();
        let [all, announced] = [[0; 4], [127, 0, 0, 1]].map(|ip| SocketAddr::from((ip, port)));
        assert_eq!(free_address(all, announced), announced);
        drop(other);
        assert_eq!(free_address(all, announced), all);
    }
}
