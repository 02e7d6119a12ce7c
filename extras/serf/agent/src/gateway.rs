//! The `swim-serf gateway` command, which joins a Serf cluster and a swim cluster and mirrors the
//! members of each into the other.

mod mirrored_member_limit;
mod skipped_members;
mod swim_query_responder;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use swim_builtin_queries::format_error_chain;
use swim_builtin_queries::key_store::read_key_file;
use swim_builtin_queries::mirrored_members::{ADDRESS_TAG, GATEWAY_TAG};
use swim_cluster::error::TagsError;
use swim_cluster::net::Seed;
use swim_cluster::{NodeId, Status, Swim, Tags, TagsBuf};
use swim_serf::{Event, Member as SerfMember, Status as SerfStatus};
use tokio::time::{MissedTickBehavior, interval};

use crate::agent_command::{MemberArgs, RunningMember};
use crate::cli_error::CliError;
use crate::event_printer::event_name_and_fields;
use crate::signals::{self, SighupListener};
use crate::value_parsers::parse_bind_address;
use mirrored_member_limit::MirroredMemberLimit;
use skipped_members::SkippedMemberWarnings;
use swim_query_responder::SwimQueryResponder;

/// How often the mirrored members are reconciled with the member lists of both clusters.
const RECONCILE_INTERVAL: Duration = Duration::from_millis(200);
/// The placeholder that warnings use as the member name once the [`MirroredMemberLimit`] is full.
const OVER_LIMIT_PLACEHOLDER: &str = "any more members";
/// The maximum length of a name prefix in bytes. The limit keeps prefixed names short enough for
/// Serf.
const MAX_PREFIX_LEN: usize = 100;

/// Mirror the members of a Serf cluster into a swim cluster, and vice versa.
///
/// A gateway lets you migrate from Serf to swim one machine at a time, because applications can
/// discover all members through either cluster. A mirrored member keeps its tags, gets a name
/// prefix, and has its real address in the `address` tag. Events, queries and state are not
/// forwarded. Mirrored swim members do not appear in Consul's catalog.
#[derive(clap::Args)]
#[command(after_help = "\
Example:
  swim-serf gateway --name gateway --join serf-1 --swim-join swim-1")]
pub struct GatewayArgs {
    #[command(flatten)]
    serf: MemberArgs,

    /// A member of the swim cluster to join. Can be repeated.
    #[arg(long, value_name = "HOST[:PORT]", required = true, value_parser = str::parse::<Seed>)]
    swim_join: Vec<Seed>,

    /// The address to listen on for the swim cluster. Each Serf member that is mirrored into the
    /// swim cluster uses an additional ephemeral port.
    #[arg(long, value_name = "IP[:PORT]", default_value = "0.0.0.0:7947",
        value_parser = parse_bind_address)]
    swim_bind: SocketAddr,

    /// The key file of the swim cluster, if that cluster is encrypted. `swim keys` updates the
    /// file, and SIGHUP reloads it.
    #[arg(long, value_name = "FILE")]
    swim_key_file: Option<PathBuf>,

    /// Allow connecting an encrypted cluster to an unencrypted one. Any host that can reach the
    /// unencrypted cluster can then inject members with arbitrary names, tags and addresses into
    /// the encrypted cluster, which triggers its event handlers. Such a host can also read the
    /// member list of the encrypted cluster.
    #[arg(long)]
    gateway_without_key: bool,

    /// The prefix for the names of swim members that are mirrored into the Serf cluster.
    #[arg(long, value_name = "TEXT", default_value = "swim-", value_parser = parse_name_prefix)]
    swim_prefix: String,

    /// The prefix for the names of Serf members that are mirrored into the swim cluster.
    #[arg(long, value_name = "TEXT", default_value = "serf-", value_parser = parse_name_prefix)]
    serf_prefix: String,
}

/// # Errors
///
/// Returns a [`CliError`] if an option is invalid or a port is already in use.
pub async fn run(args: GatewayArgs) -> Result<(), CliError> {
    args.check_both_or_neither_encrypted()?;
    let mut stop = signals::listen_for_shutdown()?;
    let mut sighups = SighupListener::listen().map_err(CliError::signal_setup_failed)?;
    let mut gateway = tokio::select! {
        gateway = Gateway::start(args) => gateway?,
        Some(()) = stop.recv() => return Ok(()),
    };
    let mut messages = gateway.swim.messages();
    let mut reconcile_timer = interval(RECONCILE_INTERVAL);
    reconcile_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            event = gateway.serf.next_event() => {
                gateway.serf.printer.print(event_name_and_fields(&event));
                if event == Event::Left {
                    gateway.serf.printer.close();
                    return Ok(());
                }
            }
            _ = reconcile_timer.tick() => {
                gateway.mirror_into_serf();
                gateway.mirror_into_swim().await;
            }
            Some(message) = messages.next() => {
                let mirrored = gateway.mirrored_in_swim.values();
                gateway.query_responder.handle_message(message, mirrored).await;
            }
            () = gateway.query_responder.keys.wait_for_key_change() => {
                let mirrored = gateway.mirrored_in_swim.values();
                gateway.query_responder.apply_keys_to_mirrors(mirrored).await;
            }
            () = sighups.next() => {
                gateway.query_responder.reload_keys(gateway.mirrored_in_swim.values()).await;
            }
            Some(()) = stop.recv() => {
                gateway.serf.leave();
                gateway.leave_swim_cluster().await;
            }
        }
    }
}

impl GatewayArgs {
    /// Returns an error if only one of the two clusters is encrypted, unless
    /// `--gateway-without-key` is set.
    fn check_both_or_neither_encrypted(&self) -> Result<(), CliError> {
        let missing = match (self.serf.has_keys(), self.swim_key_file.is_some()) {
            (false, true) => "--keyring-file, the keys of the Serf cluster",
            (true, false) => "--swim-key-file, the key of the swim cluster",
            _ => return Ok(()),
        };
        if self.gateway_without_key {
            return Ok(());
        }
        Err(CliError::Usage(format!(
            "missing {missing}: any host that can reach that unencrypted cluster could inject \
             members into the encrypted one and trigger its handlers. To accept this risk, add \
             --gateway-without-key"
        )))
    }
}

struct Gateway {
    name: String,
    serf: RunningMember,
    swim: Swim,
    query_responder: SwimQueryResponder,
    swim_prefix: String,
    serf_prefix: String,
    /// The prefixed names of the swim members that are mirrored into the Serf cluster.
    mirrored_in_serf: BTreeSet<String>,
    /// The swim nodes that represent mirrored Serf members, keyed by prefixed name.
    mirrored_in_swim: BTreeMap<String, Swim>,
    /// Limits how many distinct Serf members are mirrored into the swim cluster.
    name_limiter: MirroredMemberLimit,
    skipped_in_serf: SkippedMemberWarnings,
    skipped_in_swim: SkippedMemberWarnings,
    is_leaving: bool,
}

impl Gateway {
    async fn start(mut args: GatewayArgs) -> Result<Self, CliError> {
        let name = args.serf.name();
        args.serf.tag.push((GATEWAY_TAG.to_owned(), name.clone()));
        // Enable watchdog mode (fast crash detection), because the additional mirrored members
        // would otherwise slow down failure detection among the Serf agents.
        let serf = RunningMember::start(args.serf, true).await?;
        let ring = args
            .swim_key_file
            .as_deref()
            .map(read_key_file)
            .transpose()
            .map_err(CliError::Runtime)?;
        let mut builder = Swim::builder(&name).tag(GATEWAY_TAG, &name).bind(args.swim_bind);
        if let Some(ring) = &ring {
            builder = builder.keys(ring.clone());
        }
        let swim = builder.join_all(args.swim_join).start().await;
        let swim = swim.map_err(|error| CliError::Runtime(format_error_chain(&error)))?;
        Ok(Self {
            name,
            serf,
            query_responder: SwimQueryResponder::new(&swim, args.swim_key_file, ring),
            swim,
            swim_prefix: args.swim_prefix,
            serf_prefix: args.serf_prefix,
            mirrored_in_serf: BTreeSet::new(),
            mirrored_in_swim: BTreeMap::new(),
            name_limiter: MirroredMemberLimit::default(),
            skipped_in_serf: SkippedMemberWarnings::default(),
            skipped_in_swim: SkippedMemberWarnings::default(),
            is_leaving: false,
        })
    }

    /// Mirrors the live members of the swim cluster into the Serf cluster.
    fn mirror_into_serf(&mut self) {
        if self.is_leaving {
            return;
        }
        let now = self.serf.socket.now();
        let others = self.serf.serf().members().filter(|it| it.tags.get(GATEWAY_TAG).is_some());
        let mirrored: BTreeSet<_> = others.map(|member| member.name).collect();
        let (mut live, mut left) = (BTreeSet::new(), BTreeSet::new());
        for member in self.swim.members() {
            // The gateway tag marks both the gateway itself and every member that it mirrors.
            if member.tags().is_none() || member.tag(GATEWAY_TAG).is_some() {
                continue;
            }
            let name = format!("{}{}", self.swim_prefix, member.display_name());
            if !member.status.is_live() {
                left.extend((member.status == Status::Left).then_some(name));
                continue;
            }
            let address = member.address.map(|it| it.to_string()).unwrap_or_default();
            let mut tags = vec![(GATEWAY_TAG, &*self.name), (ADDRESS_TAG, &address)];
            tags.extend(tags_shortest_first(member.tags().into_iter().flat_map(Tags::iter)));
            match self.serf.serf().mirror(&name, &tags, now) {
                Ok(()) => _ = self.mirrored_in_serf.insert(name.clone()),
                // The member is already mirrored by another gateway, or by this gateway at a
                // previous address.
                Err(_) if mirrored.contains(&*name) => {}
                Err(error) => self.skipped_in_serf.warn_once(&name, &error.to_string()),
            }
            live.insert(name);
        }
        let gone: BTreeSet<_>;
        (self.mirrored_in_serf, gone) =
            take(&mut self.mirrored_in_serf).into_iter().partition(|name| live.contains(name));
        for name in gone {
            self.serf.serf().unmirror(&name, left.contains(&name), now);
        }
        self.skipped_in_serf.retain_live(&live);
    }

    /// Mirrors the live members of the Serf cluster into the swim cluster.
    async fn mirror_into_swim(&mut self) {
        if self.is_leaving {
            return;
        }
        let members: Vec<_> = self.serf.serf().members().collect();
        let (mut live, mut left) =
            (BTreeSet::from([OVER_LIMIT_PLACEHOLDER.to_owned()]), BTreeSet::new());
        for member in members.iter().filter(|it| it.tags.get(GATEWAY_TAG).is_none()) {
            let name = format!("{}{}", self.serf_prefix, member.name);
            match member.status {
                SerfStatus::Alive => {
                    if let Err(reason) = self.mirror_serf_member(&name, member).await {
                        self.skipped_in_swim.warn_once(&name, &reason);
                    }
                    live.insert(name);
                }
                SerfStatus::Leaving | SerfStatus::Left => _ = left.insert(name),
                SerfStatus::Failed => {}
            }
        }
        let gone: BTreeMap<_, _>;
        (self.mirrored_in_swim, gone) =
            take(&mut self.mirrored_in_swim).into_iter().partition(|(name, _)| live.contains(name));
        for (name, swim) in gone {
            match left.contains(&name) {
                true => drop(tokio::spawn(leave_and_shutdown(swim))),
                // Shutting down closes the port, so the swim members detect the failure
                // immediately.
                false => swim.shutdown().await,
            }
        }
        self.skipped_in_swim.retain_live(&live);
    }

    /// Starts a swim node that represents a Serf member, or updates the node's tags if it is
    /// already running.
    async fn mirror_serf_member(&mut self, name: &str, member: &SerfMember) -> Result<(), String> {
        if let Err(reason) = self.name_limiter.admit(name, Instant::now()) {
            self.skipped_in_swim.warn_once(OVER_LIMIT_PLACEHOLDER, &reason);
            return Ok(());
        }
        let tags = self.build_swim_tags(name, member).map_err(|error| error.to_string())?;
        if let Some(swim) = self.mirrored_in_swim.get(name) {
            let known = swim.member(swim.id());
            if known.is_some_and(|known| *known.metadata != *tags.as_bytes()) {
                let _ = swim.set_metadata(tags.as_bytes().to_vec()).await;
            }
            return Ok(());
        }
        self.check_name_is_free(name)?;
        let bind = SocketAddr::new(self.swim.local_addr().ip(), 0);
        let seed = self.swim.advertised_addr();
        let mut builder = Swim::builder(name);
        for (key, value) in tags.as_tags().iter() {
            builder = builder.tag(key, value);
        }
        if let Some(ring) = self.query_responder.keys.ring() {
            builder = builder.keys(ring);
        }
        // The node for a mirrored member only responds to pings, so disable messages and state
        // entries.
        let builder = builder.bind(bind).join(seed).message_options(None).entry_options(None);
        let swim = builder.start().await.map_err(|error| format_error_chain(&error))?;
        self.mirrored_in_swim.insert(name.to_owned(), swim);
        Ok(())
    }

    /// Returns an error if the swim ID for `name` is already in use.
    ///
    /// Serf names are case-sensitive, but swim IDs ignore case, so two Serf names can map to one
    /// ID. Two live nodes with the same ID would conflict, and the death of one could be mistaken
    /// for the death of the other.
    fn check_name_is_free(&self, name: &str) -> Result<(), String> {
        let id = NodeId::from_name(name);
        let is_mirrored = self.mirrored_in_swim.values().any(|mirrored| mirrored.id() == id);
        // A member with the gateway tag may be left over from a previous run of this gateway.
        let holder = self.swim.member(id);
        let is_member =
            holder.is_some_and(|it| it.status.is_live() && it.tag(GATEWAY_TAG).is_none());
        if is_mirrored || is_member || id == self.swim.id() {
            return Err("a live member has the same name (names are case-insensitive)".into());
        }
        Ok(())
    }

    /// Builds the swim tags for a mirrored Serf member, omitting tags that do not fit.
    fn build_swim_tags(&self, name: &str, member: &SerfMember) -> Result<TagsBuf, TagsError> {
        let address = member.address.to_string();
        let mut tags = TagsBuf::new(name)?.with(GATEWAY_TAG, &self.name)?;
        tags.set(ADDRESS_TAG, &address)?;
        for (key, value) in tags_shortest_first(member.tags.iter()) {
            // A tag that does not fit is skipped.
            let _ = tags.set(key, value);
        }
        Ok(tags)
    }

    async fn leave_swim_cluster(&mut self) {
        self.is_leaving = true;
        let mirrored = take(&mut self.mirrored_in_swim).into_values();
        mirrored
            .chain([self.swim.clone()])
            .for_each(|swim| drop(tokio::spawn(leave_and_shutdown(swim))));
    }
}

/// Returns a member's tags, shortest first, without the tags that the gateway adds. With this
/// order, the longest tags are dropped if not all tags fit. Tags that identify a member are usually
/// short.
fn tags_shortest_first<'a>(
    tags: impl Iterator<Item = (&'a str, &'a str)>,
) -> Vec<(&'a str, &'a str)> {
    let mut tags: Vec<_> =
        tags.filter(|(key, _)| ![GATEWAY_TAG, ADDRESS_TAG].contains(key)).collect();
    tags.sort_by_key(|(key, value)| key.len() + value.len());
    tags
}

async fn leave_and_shutdown(swim: Swim) {
    // If the leave cannot be announced, the other members detect a failure instead.
    let _ = swim.leave().await;
    swim.shutdown().await;
}

fn parse_name_prefix(text: &str) -> Result<String, String> {
    match text.len() {
        0..=MAX_PREFIX_LEN => Ok(text.to_owned()),
        len => Err(format!("the prefix is {len} bytes long; the limit is {MAX_PREFIX_LEN}")),
    }
}
