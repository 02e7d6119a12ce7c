//! `swim-serf gateway`: one process in two clusters, which shows the members of each in the other.

mod names;
mod omissions;
mod questions;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use swim_answers::key_store::read;
use swim_answers::shown::{ADDRESS_TAG, GATEWAY_TAG};
use swim_answers::with_causes;
use swim_serf::{Event, Member as SerfMember, Status as SerfStatus};
use swim_tokio::{NodeId, Seed, Status, Swim, Tags, TagsBuf, TagsError};
use tokio::time::{MissedTickBehavior, interval};

use crate::failure::Failure;
use crate::member::{Member, MemberArgs};
use crate::print::describe;
use crate::signals::{self, Hangups};
use crate::values::parse_bind;
use names::Names;
use omissions::Omissions;
use questions::Questions;

/// How often the members of both clusters are compared.
const COMPARE_INTERVAL: Duration = Duration::from_millis(200);
/// What a report calls the members for which there is no room.
const FURTHER: &str = "any further member";
/// What comes before a name has this many bytes, at most. So the names are not too long for Serf.
const PREFIX_LEN_MAX: usize = 100;

/// Show the members of a Serf cluster in a swim cluster, and the other way round.
///
/// So a cluster can move from Serf to swim one machine at a time: programs find the members of
/// both in either. A member is shown with its tags, its address in the tag `address`, and a prefix
/// before its name. Events, queries and state are not passed on. Consul's catalogue does not have
/// the members of swim.
#[derive(clap::Args)]
#[command(after_help = "\
Example:
  swim-serf gateway --name gateway --join serf-1 --swim-join swim-1")]
pub struct Args {
    #[command(flatten)]
    serf: MemberArgs,

    /// A member of the swim cluster to join. Repeatable.
    #[arg(long, value_name = "HOST[:PORT]", required = true, value_parser = str::parse::<Seed>)]
    swim_join: Vec<Seed>,

    /// The address to listen on for the swim cluster. Each member that is shown there takes a free
    /// port besides.
    #[arg(long, value_name = "IP[:PORT]", default_value = "0.0.0.0:7947",
        value_parser = parse_bind)]
    swim_bind: SocketAddr,

    /// The key file of the swim cluster, if it is encrypted. `swim keys` changes it, and SIGHUP
    /// reads it again.
    #[arg(long, value_name = "FILE")]
    swim_key_file: Option<PathBuf>,

    /// Connect an encrypted cluster with one that is not. Any host that reaches the open cluster
    /// can then show members to the encrypted one, with names, tags and addresses of its choice,
    /// and so start handlers there. The members of the encrypted cluster are readable.
    #[arg(long)]
    gateway_without_key: bool,

    /// What comes before the names of swim's members in the Serf cluster.
    #[arg(long, value_name = "TEXT", default_value = "swim-", value_parser = prefix)]
    swim_prefix: String,

    /// What comes before the names of Serf's members in the swim cluster.
    #[arg(long, value_name = "TEXT", default_value = "serf-", value_parser = prefix)]
    serf_prefix: String,
}

/// # Errors
///
/// A setting is invalid, or a port is in use.
pub async fn run(args: Args) -> Result<(), Failure> {
    args.check()?;
    let mut stop = signals::requests_to_leave()?;
    let mut hangups = Hangups::listen().map_err(Failure::no_signals)?;
    let mut gateway = tokio::select! {
        gateway = Gateway::start(args) => gateway?,
        Some(()) = stop.recv() => return Ok(()),
    };
    let mut messages = gateway.swim.messages();
    let mut comparisons = interval(COMPARE_INTERVAL);
    comparisons.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            event = gateway.serf.next() => {
                gateway.serf.printer.print(describe(&event));
                if event == Event::Left {
                    gateway.serf.printer.close();
                    return Ok(());
                }
            }
            _ = comparisons.tick() => {
                gateway.show_in_serf();
                gateway.show_in_swim().await;
            }
            Some(message) = messages.next() => {
                gateway.questions.answer(message, gateway.in_swim.values()).await;
            }
            () = gateway.questions.keys.changed() => {
                gateway.questions.share_keys(gateway.in_swim.values()).await;
            }
            () = hangups.next() => {
                gateway.questions.reload_keys(gateway.in_swim.values()).await;
            }
            Some(()) = stop.recv() => {
                gateway.serf.leave();
                gateway.leave_swim().await;
            }
        }
    }
}

impl Args {
    /// Fails if only one of the clusters is encrypted.
    fn check(&self) -> Result<(), Failure> {
        let missing = match (self.serf.has_keys(), self.swim_key_file.is_some()) {
            (false, true) => "--keyring-file, the keys of the Serf cluster",
            (true, false) => "--swim-key-file, the key of the swim cluster",
            _ => return Ok(()),
        };
        if self.gateway_without_key {
            return Ok(());
        }
        Err(Failure::Usage(format!(
            "there is no {missing}: any host that reaches that cluster could show members to the \
             encrypted one, and start handlers there. To accept that, add --gateway-without-key"
        )))
    }
}

struct Gateway {
    name: String,
    serf: Member,
    swim: Swim,
    questions: Questions,
    swim_prefix: String,
    serf_prefix: String,
    /// The members of the swim cluster that the Serf cluster sees, by their names there.
    in_serf: BTreeSet<String>,
    /// The members of the Serf cluster that the swim cluster sees, by their names there.
    in_swim: BTreeMap<String, Swim>,
    /// Those that it has seen lately.
    names: Names,
    not_in_serf: Omissions,
    not_in_swim: Omissions,
    is_leaving: bool,
}

impl Gateway {
    async fn start(mut args: Args) -> Result<Self, Failure> {
        let name = args.serf.name();
        args.serf.tag.push((GATEWAY_TAG.to_owned(), name.clone()));
        // The members that it shows would slow down the detection of the agents.
        let serf = Member::start(args.serf, true).await?;
        let ring = args.swim_key_file.as_deref().map(read).transpose().map_err(Failure::Runtime)?;
        let builder = Swim::builder(&name).tag(GATEWAY_TAG, &name).bind(args.swim_bind);
        let builder = builder.options(|options| {
            options.encryption = ring.clone().map(swim_tokio::Encryption::new).unwrap_or_default()
        });
        let swim = builder.join_all(args.swim_join).start().await;
        let swim = swim.map_err(|error| Failure::Runtime(with_causes(&error)))?;
        Ok(Self {
            name,
            serf,
            questions: Questions::new(&swim, args.swim_key_file, ring),
            swim,
            swim_prefix: args.swim_prefix,
            serf_prefix: args.serf_prefix,
            in_serf: BTreeSet::new(),
            in_swim: BTreeMap::new(),
            names: Names::default(),
            not_in_serf: Omissions::default(),
            not_in_swim: Omissions::default(),
            is_leaving: false,
        })
    }

    /// Shows the live members of the swim cluster in the Serf cluster.
    fn show_in_serf(&mut self) {
        if self.is_leaving {
            return;
        }
        let now = self.serf.socket.now();
        let others = self.serf.serf().members().filter(|it| it.tags.get(GATEWAY_TAG).is_some());
        let shown: BTreeSet<_> = others.map(|member| member.name).collect();
        let (mut live, mut left) = (BTreeSet::new(), BTreeSet::new());
        for member in self.swim.members() {
            // The gateway itself has this tag, and so have all members that it shows.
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
            tags.extend(tags_of(member.tags().into_iter().flat_map(Tags::iter)));
            match self.serf.serf().mirror(&name, &tags, now) {
                Ok(()) => _ = self.in_serf.insert(name.clone()),
                // Another gateway shows it, or this one did at another address.
                Err(_) if shown.contains(&*name) => {}
                Err(error) => self.not_in_serf.report(&name, &error.to_string()),
            }
            live.insert(name);
        }
        let gone: BTreeSet<_>;
        (self.in_serf, gone) =
            take(&mut self.in_serf).into_iter().partition(|name| live.contains(name));
        for name in gone {
            self.serf.serf().unmirror(&name, left.contains(&name), now);
        }
        self.not_in_serf.retain(&live);
    }

    /// Shows the live members of the Serf cluster in the swim cluster.
    async fn show_in_swim(&mut self) {
        if self.is_leaving {
            return;
        }
        let members: Vec<_> = self.serf.serf().members().collect();
        let (mut live, mut left) = (BTreeSet::from([FURTHER.to_owned()]), BTreeSet::new());
        for member in members.iter().filter(|it| it.tags.get(GATEWAY_TAG).is_none()) {
            let name = format!("{}{}", self.serf_prefix, member.name);
            match member.status {
                SerfStatus::Alive => {
                    if let Err(reason) = self.show(&name, member).await {
                        self.not_in_swim.report(&name, &reason);
                    }
                    live.insert(name);
                }
                SerfStatus::Leaving | SerfStatus::Left => _ = left.insert(name),
                SerfStatus::Failed => {}
            }
        }
        let gone: BTreeMap<_, _>;
        (self.in_swim, gone) =
            take(&mut self.in_swim).into_iter().partition(|(name, _)| live.contains(name));
        for (name, swim) in gone {
            match left.contains(&name) {
                true => drop(tokio::spawn(leave(swim))),
                // The port is closed, so the others find out at once.
                false => swim.shutdown().await,
            }
        }
        self.not_in_swim.retain(&live);
    }

    /// Starts a member that stands for one of the Serf cluster, or changes its tags.
    async fn show(&mut self, name: &str, member: &SerfMember) -> Result<(), String> {
        if let Err(reason) = self.names.admit(name, Instant::now()) {
            self.not_in_swim.report(FURTHER, &reason);
            return Ok(());
        }
        let tags = self.tags_for_swim(name, member).map_err(|error| error.to_string())?;
        if let Some(swim) = self.in_swim.get(name) {
            let known = swim.member(swim.id());
            if known.is_some_and(|known| *known.metadata != *tags.as_bytes()) {
                let _ = swim.set_metadata(tags.as_bytes().to_vec()).await;
            }
            return Ok(());
        }
        self.check_name_is_free(name)?;
        let bind = SocketAddr::new(self.swim.local_addr().ip(), 0);
        let seed = self.swim.advertised();
        let mut builder = Swim::builder(name);
        for (key, value) in tags.as_tags().iter() {
            builder = builder.tag(key, value);
        }
        // It only answers pings.
        let builder = builder.bind(bind).join(seed).options(|options| {
            (options.messages, options.entries) = (None, None);
            options.encryption =
                self.questions.keys.ring().map(swim_tokio::Encryption::new).unwrap_or_default();
        });
        let swim = builder.start().await.map_err(|error| with_causes(&error))?;
        self.in_swim.insert(name.to_owned(), swim);
        Ok(())
    }

    /// Serf tells names apart by case, but ids do not. A second member with the id of a living one
    /// would compete with it, and the end of either could be taken for that of the other.
    fn check_name_is_free(&self, name: &str) -> Result<(), String> {
        let id = NodeId::from_name(name);
        let is_shown = self.in_swim.values().any(|shown| shown.id() == id);
        // A member with the tag of a gateway may be left from the former run of this one.
        let holder = self.swim.member(id);
        let is_member =
            holder.is_some_and(|it| it.status.is_live() && it.tag(GATEWAY_TAG).is_none());
        if is_shown || is_member || id == self.swim.id() {
            return Err("a live member has this name (upper and lower case count as equal)".into());
        }
        Ok(())
    }

    /// The tags, as far as there is room for them.
    fn tags_for_swim(&self, name: &str, member: &SerfMember) -> Result<TagsBuf, TagsError> {
        let address = member.address.to_string();
        let mut tags = TagsBuf::new(name)?.with(GATEWAY_TAG, &self.name)?;
        tags.set(ADDRESS_TAG, &address)?;
        for (key, value) in tags_of(member.tags.iter()) {
            // An error if there is no room for it.
            let _ = tags.set(key, value);
        }
        Ok(tags)
    }

    async fn leave_swim(&mut self) {
        self.is_leaving = true;
        let mirrored = take(&mut self.in_swim).into_values();
        mirrored.chain([self.swim.clone()]).for_each(|swim| drop(tokio::spawn(leave(swim))));
    }
}

/// The tags of a member, without those that the gateway adds. The short ones are the first, because
/// there may be no room for all: long ones identify no member.
fn tags_of<'a>(tags: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<(&'a str, &'a str)> {
    let mut tags: Vec<_> =
        tags.filter(|(key, _)| ![GATEWAY_TAG, ADDRESS_TAG].contains(key)).collect();
    tags.sort_by_key(|(key, value)| key.len() + value.len());
    tags
}

async fn leave(swim: Swim) {
    // The others detect it if it cannot say so.
    let _ = swim.leave().await;
    swim.shutdown().await;
}

fn prefix(text: &str) -> Result<String, String> {
    match text.len() {
        0..=PREFIX_LEN_MAX => Ok(text.to_owned()),
        len => Err(format!("{len} bytes, at most {PREFIX_LEN_MAX}")),
    }
}
