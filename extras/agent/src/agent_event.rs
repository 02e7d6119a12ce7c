//! The events that an agent prints, and their JSON format. `swim agent` writes these events, and
//! `swim monitor` parses them.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use swim_cluster::messages::LamportTime;
use swim_tokio::Status;
use swim_tokio::encryption::EncryptionMode;

/// A timestamped event: one line of the output of `swim agent --json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimestampedEvent {
    /// Milliseconds since the agent started.
    pub t_ms: u64,
    /// Unix time in milliseconds, according to the agent's clock.
    pub unix_ms: u64,
    #[serde(flatten)]
    pub event: AgentEvent,
}

/// The Lamport time of a user event or query. A query that was not broadcast has the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct MessageTime {
    /// The counter alone, as in Serf.
    pub ltime: u64,
    /// The counter, sender and generation at fixed widths, so that the text sorts like the time.
    pub order: String,
}

impl From<LamportTime> for MessageTime {
    fn from(LamportTime { counter, sender, generation }: LamportTime) -> Self {
        // Only digits sort the same way in every locale.
        let order = format!("{counter:016}-{:020}-{generation:05}", sender.number());
        Self { ltime: counter, order }
    }
}

/// An event that an agent reports. In JSON, the `event` field holds the variant name in snake case.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum AgentEvent {
    /// The agent has bound its sockets. This is always the first event.
    Listening {
        id: String,
        name: String,
        /// The bound address.
        address: SocketAddr,
        /// The address that the agent advertises to other members.
        advertised: SocketAddr,
        generation: u16,
        pid: u32,
    },
    /// The agent joined the cluster through a seed.
    Joined {
        seed: SocketAddr,
        /// The name of the member that accepted the join.
        by: String,
    },
    /// A seed rejected the agent's join request. The agent retries.
    JoinRejected { seed: SocketAddr, reason: String },
    /// A seed is leaving the cluster, for example for a planned restart. The agent retries.
    SeedLeaving { seed: SocketAddr },
    /// A seed has not responded for a while. The agent retries.
    SeedUnresponsive { seed: String },
    /// Sending to a seed failed on this machine. The agent retries.
    SeedSendFailed { seed: String, reason: String },
    /// A seed's name did not resolve to an address of the right IP family. The agent retries the
    /// lookup.
    SeedUnresolved { seed: String, reason: String },
    /// A seed is the agent's own address, which is normal for the first member of a cluster.
    SeedIsSelf { seed: String },
    /// Packets sent to a seed come back to this agent, as can happen with a load-balanced service
    /// address. The agent retries from other source ports.
    SeedHairpin { seed: String },
    /// The agent does not use this seed.
    SeedSkipped { seed: String, reason: String },
    /// The agent does not use some addresses of this seed, of which `address` is the first.
    SeedAddressSkipped { seed: String, address: SocketAddr, reason: String },
    /// A packet from a public address was dropped, because the agent accepts cleartext and has no
    /// `--allow`. Reported at most once a minute.
    PublicPacketDropped { from: SocketAddr },
    /// A member joined, either for the first time or after it had died or left.
    MemberJoined(MemberRecord),
    /// A member is suspected of having failed. For a killed process, the death follows only after
    /// the pause tolerance, so fail over on this event.
    MemberSuspected(MemberRecord),
    /// A suspected member refuted the suspicion.
    MemberRecovered(MemberRecord),
    /// A member was declared dead.
    MemberDead {
        /// `silence` if this agent's own pings went unanswered, `exit` if the member's port has
        /// stayed closed, `isolation` if this agent reaches no member, or `report` if another
        /// member declared the death.
        cause: String,
        #[serde(flatten)]
        member: MemberRecord,
    },
    /// A member left the cluster.
    MemberLeft(MemberRecord),
    /// A member's process was restarted before any member suspected it.
    MemberRestarted(MemberRecord),
    /// The tags or the address of a member changed.
    MemberUpdated(MemberRecord),
    /// A member was removed from the table, because the table is full or the agent lost its name.
    MemberForgotten(MemberRecord),
    /// The phi-accrual suspicion level of a member watched with `--monitor` reached the threshold.
    /// The member's status is unchanged.
    MemberUnresponsive(MemberRecord),
    /// A member that was reported as unresponsive is responding again.
    MemberResponsive(MemberRecord),
    /// Events were dropped because the agent could not print them in time. A `member_known` event
    /// follows for each member.
    Lagged { missed: u64 },
    /// The current state of one member. Follows a `lagged` event, so that a reader that missed
    /// events can catch up.
    MemberKnown {
        #[serde(with = "StatusDef")]
        status: Status,
        #[serde(flatten)]
        member: MemberRecord,
    },
    /// The agent refuted a claim that it had failed. The claim may have been about the agent's
    /// process from before a restart.
    Refuted {
        /// The epoch of the refutation. It and the next two fields are as in [`MemberRecord`].
        epoch: u32,
        generation: u16,
        incarnation: u16,
        /// The status that the other members claimed.
        #[serde(with = "StatusDef")]
        claimed: Status,
        /// The names of the members that made the claim.
        by: Vec<String>,
    },
    /// Another member had declared this running agent dead, or removed it. The agent has refuted
    /// that, but other members may have taken over its work in the meantime.
    DeclaredDead {
        /// The name of the member that told the agent.
        by: String,
    },
    /// The agent's process stalled for `ms` milliseconds. Other members may have declared it dead.
    Stalled { ms: u64 },
    /// Tombstones have expired, and `members` dead or departed members were removed from the table.
    TombstonesExpired { members: u64 },
    /// Another live node has the same name as this agent. `won` is `true` if this agent keeps the
    /// name. Otherwise the agent serves nothing until it regains the name or exits.
    Conflict {
        other_address: SocketAddr,
        won: bool,
        /// Whether the other node also has this agent's address, as a cloned machine does.
        #[serde(default)]
        same_address: bool,
    },
    /// The node that had won this agent's name is dead or has left, so the agent rejoins.
    NameRegained { other_address: SocketAddr },
    /// Other members cannot reach this agent at its advertised address.
    AddressUnreachable { advertised: SocketAddr, observed: SocketAddr },
    /// A member is reachable only through relays, and sends from another address than it
    /// advertises.
    WrongAddress { name: String, advertised: SocketAddr, observed: SocketAddr },
    /// The agent's advertised address changed.
    AddressChanged { address: SocketAddr, previous: SocketAddr },
    /// The state file in the data directory was ignored at startup, or cannot be written.
    DataError { reason: String },
    /// The agent has become ready, so `/readyz` succeeds.
    Ready,
    /// The agent is no longer ready, or is still not ready a few seconds after its start.
    NotReady { reason: String },
    /// The keys in use. Reported at startup and after each change to the key file.
    Keys {
        /// The IDs of the keys. The first is the primary key, which encrypts outgoing packets.
        ids: Vec<String>,
        /// The encryption mode, which determines whether cleartext is sent or accepted.
        #[serde(with = "EncryptionModeDef")]
        encryption: EncryptionMode,
    },
    /// The key file could not be reloaded. The keys are unchanged.
    KeyFileError { reason: String },
    /// The agent's keys were changed without following the key rotation order (install, use,
    /// remove). The agent is cut off from members that did not make the same change.
    KeyStepSkipped { reason: String },
    /// The configuration and the token were reloaded.
    Reloaded {
        /// The options that have changed since startup and have taken effect.
        changed: Vec<String>,
        /// The options that have changed but only take effect after a restart.
        needs_restart: Vec<String>,
    },
    /// The configuration or the token could not be reloaded, and is unchanged.
    ReloadError { reason: String },
    /// A packet was encrypted with a key that this agent does not have.
    UnknownKey {
        key_id: String,
        from: SocketAddr,
        /// The name of the member at this address, if there is one.
        name: Option<String>,
        /// The IDs of this agent's keys.
        local_keys: Vec<String>,
    },
    /// Another node rejects this agent's packets.
    PacketsRejected {
        /// The ID of the key that the other node encrypts with.
        key_id: String,
        from: SocketAddr,
        name: Option<String>,
        /// The ID of the key that this agent encrypts with, or `null` if it sends cleartext.
        local_key: Option<String>,
    },
    /// All other members reject the key that this agent encrypts with.
    KeyRejected {
        /// A description of the problem and how to fix it.
        reason: String,
    },
    /// Other members accept this agent's key again.
    KeyAccepted,
    /// Another node sent cleartext, but this agent only accepts encrypted packets.
    CleartextRejected { from: SocketAddr, name: Option<String> },
    /// This machine's clock is behind the time in an encrypted packet.
    ClockBehind {
        seconds: u32,
        /// The name of the packet's sender. Its own clock may be correct.
        by: String,
    },
    /// Another member broadcast a user event.
    UserEvent {
        name: String,
        payload: String,
        from: String,
        #[serde(flatten)]
        time: MessageTime,
    },
    /// Another member sent a query that is not one of the agent's built-in queries.
    Query {
        name: String,
        payload: String,
        from: String,
        #[serde(flatten)]
        time: MessageTime,
    },
    /// Messages from one or more members did not arrive, or were not read in time.
    MessagesLost { from: Option<String> },
    /// An event handler (`--on`) failed, or was killed because it timed out. `handler` names its
    /// program, but not the arguments, which can hold credentials.
    HandlerFailed { handler: String, reason: String },
    /// An event handler (`--on`) has been running for `seconds`: 30, 60, 120 and so on.
    /// `event_type` is its `SERF_EVENT`.
    HandlerStillRunning { handler: String, event_type: String, seconds: u64 },
    /// Events were dropped because an event handler (`--on`) could not keep up.
    HandlerEventsDropped { handler: String, events: u64 },
    /// A log line, streamed to `swim monitor --log-level`.
    Log {
        /// `warn`, `info` or `debug`.
        level: String,
        text: String,
    },
    /// The client was too slow and missed some log lines.
    LogLagged { missed: u64 },
    /// Any other event from the SWIM library, formatted with `Display`.
    Notice { text: String },
    /// All direct and indirect probes go unanswered, so the agent cannot detect failures.
    AllProbesFailing,
    /// The network seems congested, so the agent backs off and detects crashes more slowly.
    Congestion,
    /// No other member responds. The agent keeps its list for `--isolation-timeout`.
    Isolated,
    /// The agent is no longer isolated: a member has responded, or all lost members were removed.
    IsolationEnded,
    /// The member table is full. Some members are not listed.
    TableFull,
    /// The agent is leaving the cluster.
    Leaving,
    /// No member has acknowledged the leave, or no seed has responded, so the cluster may report
    /// this agent as failed.
    LeaveUnacknowledged,
    /// No member has confirmed the agent's last state changes or events, so they may be lost.
    LeaveUnconfirmed,
    /// The agent has left the cluster. This is always the last event.
    Left,
}

/// A member of the cluster, as it appears in an agent's output.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRecord {
    /// The member's ID, in hexadecimal.
    pub id: String,
    /// The member's name. It has the form `NAME@ID` if the ID is not the hash of the name, and
    /// `@ID` if the name is unknown.
    pub name: String,
    /// The member's address, or `null` if it was already dead when this agent learned of it.
    pub address: Option<SocketAddr>,
    /// Usually the Unix time in seconds at which the member's process started. Of two records with
    /// the same ID, the cluster prefers the greater `(epoch, generation, incarnation)`. The parts
    /// are separate because many JSON parsers round 64-bit integers.
    pub epoch: u32,
    /// The incarnation number, which the member increases with each refutation.
    pub incarnation: u16,
    /// A number that changes each time the member's process restarts.
    pub generation: u16,
    /// The protocol level of the member's release, or 0 if it is unknown.
    #[serde(default)]
    pub level: u8,
    /// The pause tolerance that the member announces, or `null` if it is unknown.
    #[serde(default)]
    pub pause_tolerance_ms: Option<u64>,
    /// Whether the member has announced a sleep or a restart, and has neither returned nor died.
    pub asleep: bool,
    /// Whether the member's process appears to be paused: the member was suspected, but its host
    /// still responded.
    #[serde(default)]
    pub paused: bool,
    /// Whether the member has announced that it is flapping. Omitted from JSON if `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub flapping: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
}

/// Returns the length in bytes of the JSON encoding of `value`.
pub fn json_len(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

/// The serde remote definition for [`Status`].
#[derive(Serialize, Deserialize)]
#[serde(remote = "Status", rename_all = "snake_case")]
pub enum StatusDef {
    Alive,
    Suspect,
    Dead,
    Left,
}

/// The serde remote definition for [`EncryptionMode`], using the same names as the command line.
#[derive(Serialize, Deserialize)]
#[serde(remote = "EncryptionMode", rename_all = "snake_case")]
enum EncryptionModeDef {
    Accept,
    Send,
    Require,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn db_1() -> MemberRecord {
        MemberRecord {
            id: "c0ffee".into(),
            name: "db-1".into(),
            address: Some("10.0.0.1:7946".parse().unwrap()),
            epoch: 9,
            incarnation: 2,
            generation: 7,
            level: 1,
            pause_tolerance_ms: Some(5_000),
            asleep: false,
            paused: false,
            flapping: false,
            tags: BTreeMap::new(),
        }
    }

    #[test]
    fn a_report_is_one_flat_json_object() {
        let event = AgentEvent::MemberDead { cause: "exit".into(), member: db_1() };
        let report = TimestampedEvent { t_ms: 42, unix_ms: 1_000, event };
        let member = r#""id":"c0ffee","name":"db-1","address":"10.0.0.1:7946""#;
        let head = r#""t_ms":42,"unix_ms":1000,"event":"member_dead","cause":"exit""#;
        let version = r#""epoch":9,"incarnation":2,"generation":7,"level":1"#;
        let state = r#""pause_tolerance_ms":5000,"asleep":false,"paused":false"#;
        let expected = format!("{{{head},{member},{version},{state}}}");
        assert_eq!(serde_json::to_string(&report).unwrap(), expected);
    }

    #[test]
    fn a_report_survives_a_round_trip_through_json() {
        let known = AgentEvent::MemberKnown { status: Status::Suspect, member: db_1() };
        let no_response = AgentEvent::SeedUnresponsive { seed: "db-2:7946".into() };
        let lagged = AgentEvent::Lagged { missed: 3 };
        let keys =
            AgentEvent::Keys { ids: vec!["c0ffee00".into()], encryption: EncryptionMode::Send };
        let joined = AgentEvent::MemberJoined(db_1());
        for event in [joined, known, no_response, lagged, keys, AgentEvent::Left] {
            let report = TimestampedEvent { t_ms: 1, unix_ms: 2, event };
            let text = serde_json::to_string(&report).unwrap();
            assert_eq!(serde_json::from_str::<TimestampedEvent>(&text).unwrap(), report, "{text}");
        }
    }
}
