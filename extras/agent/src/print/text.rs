//! Events as text: a sign, then what happened, why, and what to do.
//!
//! The signs: `+` and `-` a member comes and leaves, `x` it is dead, `?` suspected, `~` no longer
//! listed, `*` its state, `>` it sent a message, `=` this agent, `.` its log, `!` needs attention.

use std::borrow::Cow;
use std::net::SocketAddr;

use swim_tokio::{EncryptionMode, Status};

use crate::report::{AgentEvent, MemberRecord};
use crate::terminal::is_hidden;

/// An event without its time: `+ db-2  10.0.0.2:7946  joined`.
pub fn in_words(event: &AgentEvent) -> String {
    about_member(event)
        .or_else(|| about_seed(event))
        .or_else(|| about_address(event))
        .or_else(|| about_keys(event))
        .or_else(|| about_message(event))
        .or_else(|| about_output(event))
        .unwrap_or_else(|| about_agent(event))
}

fn about_member(event: &AgentEvent) -> Option<String> {
    let (sign, member, what) = match event {
        AgentEvent::MemberJoined(member) => ('+', member, "joined"),
        AgentEvent::MemberSuspected(member) => ('?', member, "suspected"),
        AgentEvent::MemberRecovered(member) => ('+', member, "recovered"),
        AgentEvent::MemberDead(member) => ('x', member, "dead"),
        AgentEvent::MemberLeft(member) => ('-', member, "left"),
        AgentEvent::MemberRestarted(member) => ('+', member, "restarted"),
        AgentEvent::MemberUpdated(member) => ('*', member, "updated"),
        AgentEvent::MemberForgotten(member) => ('~', member, "removed from the full member table"),
        AgentEvent::MemberUnresponsive(member) => ('?', member, "unresponsive"),
        AgentEvent::MemberResponsive(member) => ('+', member, "responsive"),
        AgentEvent::MemberKnown { status, member } => ('*', member, &*status.to_string()),
        _ => return None,
    };
    Some(member_line(sign, member, what))
}

fn member_line(sign: char, member: &MemberRecord, what: &str) -> String {
    let address = member.address.map_or_else(|| "?".to_owned(), |address| address.to_string());
    let detail = detail_of(member);
    let tag = |(key, value): (&String, &String)| format!("  {}={}", quoted(key), quoted(value));
    let tags: String = member.tags.iter().map(tag).collect();
    format!("{sign} {}  {address}  {what}{detail}{tags}", quoted(&member.name))
}

/// What is known of a member beside its status.
pub const fn detail_of(member: &MemberRecord) -> &'static str {
    match member {
        MemberRecord { paused: true, unstable: true, .. } => {
            ", unstable, paused: its host answered"
        }
        MemberRecord { paused: true, .. } => ", paused: its host answered",
        MemberRecord { asleep: true, .. } => ", asleep",
        MemberRecord { unstable: true, .. } => ", unstable",
        _ => "",
    }
}

fn about_seed(event: &AgentEvent) -> Option<String> {
    Some(match event {
        AgentEvent::Joined { seed, by } => format!("= {}  {seed}  admitted this agent", quoted(by)),
        AgentEvent::JoinRejected { seed, reason } => {
            format!("! seed {seed} rejects this agent: {reason}; retrying")
        }
        AgentEvent::SeedLeaving { seed } => {
            format!("= seed {seed} is leaving the cluster; retrying")
        }
        AgentEvent::SeedUnresponsive { seed } => format!(
            "! no answer yet from seed {seed}; retrying. Check that an agent runs there, that its \
             UDP port is open, and that it has the same key"
        ),
        AgentEvent::SeedNotSent { seed, reason } | AgentEvent::SeedUnresolved { seed, reason } => {
            format!("! seed {seed}: {reason}; retrying")
        }
        AgentEvent::SeedIsSelf { seed } => format!("= seed {seed} is this agent itself"),
        AgentEvent::SeedLeadsBack { seed } => format!(
            "= seed {seed} leads back to this agent, as the address of a service can; retrying \
             from other ports"
        ),
        AgentEvent::SeedSkipped { seed, reason } => format!("! seed {seed} is not used: {reason}"),
        _ => return None,
    })
}

fn about_address(event: &AgentEvent) -> Option<String> {
    Some(match event {
        AgentEvent::Conflict { rival, won: true } => format!(
            "! the node at {rival} has the name of this agent; this agent keeps it. Give the other \
             node another --name (upper and lower case count as equal)"
        ),
        AgentEvent::Conflict { rival, won: false } => {
            format!("! the node at {rival} has the name of this agent and keeps it")
        }
        AgentEvent::MemberConflict { member, rival } => format!(
            "! the node at {rival} is not admitted: it has the name of the live member {}. Give it \
             another --name (upper and lower case count as equal)",
            quoted(&member.name)
        ),
        AgentEvent::MemberUnreachable { id, announced, observed } => format!(
            "! node {id} is not admitted: it advertises {announced}, and does not answer there. \
             {}",
            how_to_reach(*announced, *observed)
        ),
        AgentEvent::AddressUnreachable { announced, observed } => format!(
            "! other members cannot reach this agent at {announced}. {}",
            how_to_reach(*announced, *observed)
        ),
        AgentEvent::AddressChanged { address, previous } => {
            format!("= advertising {address} instead of {previous}")
        }
        _ => return None,
    })
}

/// What to do if an agent does not answer at the address that it advertises.
pub fn how_to_reach(announced: SocketAddr, observed: SocketAddr) -> String {
    format!(
        "Its packets come from {observed}: start it with --advertise {observed}, or forward \
         {announced} to it. If that is done, the host there still leads packets to a former \
         process: wait ten minutes, or run on that host: conntrack -D -p udp --dport {}",
        announced.port()
    )
}

fn about_keys(event: &AgentEvent) -> Option<String> {
    Some(match event {
        AgentEvent::Keys { ids, encryption } => {
            format!("= keys {}: {}", ids.join(" "), use_of(ids, *encryption))
        }
        AgentEvent::KeyFileError { reason } => {
            format!("! the keys were not read again and stay as they are: {reason}")
        }
        AgentEvent::KeyStepSkipped { reason } => format!(
            "! {reason}: members whose keys did not change in the same way are cut off. Change \
             keys in three steps, see --key-file in the help"
        ),
        AgentEvent::UnknownKey { key_id, from, name, own_keys } => {
            let reason = match &own_keys[..] {
                [] => "this agent has no keys: start it with the --key-file of the cluster".into(),
                keys => format!("this agent has {}: use the same key file on both", keys.join(" ")),
            };
            format!("! {} encrypts with key {key_id}; {reason}", sender(name, from))
        }
        AgentEvent::PacketsRejected { key_id, from, name, own_key } => {
            let rejected = match own_key {
                None => "cleartext, which this agent sends".to_owned(),
                Some(key) => format!("key {key}, with which this agent encrypts"),
            };
            let sender = sender(name, from);
            format!("! {sender} rejects {rejected}; it encrypts with key {key_id}")
        }
        AgentEvent::CutOff { reason } => format!("! this agent is cut off: {reason}"),
        AgentEvent::CutOffEnded => "= other members accept the keys of this agent again".to_owned(),
        AgentEvent::CleartextRejected { from, name } => format!(
            "! {} sends cleartext, which this agent rejects: start it with the --key-file of the \
             cluster",
            sender(name, from)
        ),
        AgentEvent::ClockBehind { seconds, by } => format!(
            "! the clock of {} is {seconds} s ahead of the clock of this machine: correct the \
             wrong one, then change the key",
            quoted(by)
        ),
        _ => return None,
    })
}

fn about_message(event: &AgentEvent) -> Option<String> {
    let line = |what: &str, name: &str, payload: &str, from: &str| {
        let payload = if payload.is_empty() { "" } else { &format!("  {}", printable(payload)) };
        format!("> {}  {what} {}{payload}", quoted(from), quoted(name))
    };
    Some(match event {
        AgentEvent::UserEvent { name, payload, from } => line("event", name, payload, from),
        AgentEvent::Query { name, payload, from } => line("query", name, payload, from),
        AgentEvent::MessagesLost { from } => {
            let from = from.as_deref().map_or("other members".into(), quoted);
            format!("! messages of {from} were lost")
        }
        _ => return None,
    })
}

/// The events about handlers and the log.
fn about_output(event: &AgentEvent) -> Option<String> {
    Some(match event {
        AgentEvent::HandlerFailed { handler, reason } => {
            format!("! handler {}: {reason}", quoted(handler))
        }
        AgentEvent::HandlerEventsDropped { handler, events } => {
            format!("! handler {} is too slow: {events} events were dropped", quoted(handler))
        }
        AgentEvent::Log { level, text } => format!(". {level}  {}", printable(text)),
        AgentEvent::LogLagged { missed } => {
            format!("! {missed} lines of the log were dropped, because they were not read in time")
        }
        _ => return None,
    })
}

fn use_of(ids: &[String], encryption: EncryptionMode) -> String {
    let [primary, others @ ..] = ids else { return "none".to_owned() };
    let also = match others {
        [] => String::new(),
        others => format!(", also accepting {}", others.join(" ")),
    };
    match encryption {
        EncryptionMode::Accept => {
            "sending cleartext, accepting both (--encryption accept)".to_owned()
        }
        EncryptionMode::Send => {
            let cleartext = if others.is_empty() { ", accepting" } else { " and" };
            format!("encrypting with {primary}{also}{cleartext} cleartext (--encryption send)")
        }
        EncryptionMode::Require => format!("encrypting with {primary}{also}, rejecting cleartext"),
    }
}

/// The name of the sender, if it is known, and its address.
fn sender(name: &Option<String>, from: &SocketAddr) -> String {
    match name {
        Some(name) => format!("{} ({from})", quoted(name)),
        None => format!("the node at {from}"),
    }
}

/// The events about the agent itself.
fn about_agent(event: &AgentEvent) -> String {
    match event {
        AgentEvent::Listening { id, name, address, advertised, pid, .. } => {
            let advertising = match address == advertised {
                true => String::new(),
                false => format!(", advertising {advertised}"),
            };
            format!(
                "= {}  listening on {address}{advertising}, id {id}, process {pid}",
                quoted(name)
            )
        }
        AgentEvent::Lagged { missed } => format!(
            "! {missed} events were dropped, because the output was not read in time. All members \
             follow"
        ),
        AgentEvent::Refuted { incarnation, claimed, by } => {
            let by: Vec<_> = by.iter().map(|name| quoted(name)).collect();
            // After a restart, others may still know the former process.
            let (mark, what) = match claimed {
                Status::Alive => ('=', "an earlier run of this agent as alive"),
                Status::Suspect | Status::Dead => ('!', "this agent as failed"),
                Status::Left => ('=', "this agent as left"),
            };
            format!("{mark} {} reported {what}; refuted (incarnation {incarnation})", by.join(", "))
        }
        AgentEvent::Stalled { ms } => format!(
            "! this agent stood still for {:.1} s: it was stopped, or had no processor time. Other \
             members may have declared it dead",
            *ms as f64 / 1e3
        ),
        AgentEvent::TombstonesExpired { members } => {
            format!("= forgot {members} members that were dead or had left")
        }
        AgentEvent::Reloaded { changed, needs_restart } => {
            let changed = match &changed[..] {
                [] => String::new(),
                changed => format!("; changed since the start: {}", changed.join(", ")),
            };
            match &needs_restart[..] {
                [] => format!("= the settings were read again{changed}"),
                options => format!(
                    "! the settings were read again{changed}. Restart the agent to change {}",
                    options.join(", ")
                ),
            }
        }
        AgentEvent::ReloadError { reason } => {
            format!("! what was read again is invalid, and the former setting stays: {reason}")
        }
        AgentEvent::DataError { reason } => format!("! data directory: {reason}"),
        AgentEvent::TraceEnded { reason } => {
            format!("! the trace has ended, the agent continues: {reason}")
        }
        AgentEvent::Notice { text } => format!("* {}", printable(text)),
        AgentEvent::NoWitness => "! no member answers, so failures cannot be detected: check the \
                                  network, the firewall and the keys of this machine"
            .to_owned(),
        AgentEvent::Isolated => "! this agent is isolated: either its network or all other \
                                 members have failed"
            .to_owned(),
        AgentEvent::IsolationEnded => "= this agent is no longer isolated".to_owned(),
        AgentEvent::TableFull => "! the member table is full: some members are not listed".into(),
        AgentEvent::Leaving => "= leaving the cluster".to_owned(),
        AgentEvent::Left => "= left the cluster".to_owned(),
        // All others have been handled by now.
        other => format!("! {other:?}"),
    }
}

/// Text on one line, without characters that change the terminal or the look of other text.
pub fn printable(text: &str) -> String {
    let escaped = |letter: char| match is_hidden(letter) {
        true => letter.escape_default().to_string(),
        false => letter.to_string(),
    };
    text.chars().map(escaped).collect()
}

/// Adds quotation marks where the end of the text would not be clear without.
pub fn quoted(text: &str) -> Cow<'_, str> {
    let is_separator =
        |letter: char| letter.is_whitespace() || is_hidden(letter) || matches!(letter, '"' | '=');
    match text.is_empty() || text.contains(is_separator) {
        true => format!("{text:?}").into(),
        false => text.into(),
    }
}

#[cfg(test)]
mod tests;
