//! The events that an agent prints. `swim agent` writes them, `swim demo` reads them.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use serde::{Deserialize, Serialize};
use swim_tokio::{EncryptionMode, Status};

/// One line of `swim agent --json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Milliseconds since the start of the agent.
    pub t_ms: u64,
    /// Unix time in milliseconds, by the clock of the agent's machine.
    pub unix_ms: u64,
    #[serde(flatten)]
    pub event: AgentEvent,
}

/// What happened. In JSON, `event` is the name of the variant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum AgentEvent {
    /// The first event: the agent's sockets are open.
    Listening {
        id: String,
        name: String,
        /// The bound address.
        address: SocketAddr,
        /// The address at which other members are told to reach the agent.
        advertised: SocketAddr,
        generation: u16,
        pid: u32,
    },
    /// A seed admitted this agent.
    Joined {
        seed: SocketAddr,
        /// The name of the member at this address.
        by: String,
    },
    /// A seed rejects this agent, which retries.
    JoinRejected { seed: SocketAddr, reason: String },
    /// A seed is about to end, as in a planned restart. The agent retries.
    SeedLeaving { seed: SocketAddr },
    /// A seed has not answered for a while. The agent retries.
    SeedUnresponsive { seed: String },
    /// This machine cannot send to a seed. The agent retries.
    SeedNotSent { seed: String, reason: String },
    /// A seed has no address, or none of the right family. The agent resolves it again.
    SeedUnresolved { seed: String, reason: String },
    /// This seed is the agent itself, which is correct for the first one of a cluster.
    SeedIsSelf { seed: String },
    /// The packets to a seed come back to this agent, as through the address of a service. The
    /// agent retries from other ports.
    SeedLeadsBack { seed: String },
    /// This seed is not used.
    SeedSkipped { seed: String, reason: String },
    /// A new member, or one that returned after it was dead or had left.
    MemberJoined(MemberRecord),
    /// A member is suspected of having failed.
    MemberSuspected(MemberRecord),
    /// A suspected member refuted the suspicion.
    MemberRecovered(MemberRecord),
    /// A member was declared dead.
    MemberDead(MemberRecord),
    /// A member left the cluster.
    MemberLeft(MemberRecord),
    /// A member's process was restarted before any member suspected it.
    MemberRestarted(MemberRecord),
    /// The tags or the address of a member changed.
    MemberUpdated(MemberRecord),
    /// The member table is full, and this member was replaced by another one.
    MemberForgotten(MemberRecord),
    /// φ of a member of `--monitor` has reached the threshold. Its status is unchanged.
    MemberUnresponsive(MemberRecord),
    /// That member responds again.
    MemberResponsive(MemberRecord),
    /// The agent could not print all events in time. One `member_known` for each member follows.
    Lagged { missed: u64 },
    /// The state of a member after `lagged`.
    MemberKnown {
        #[serde(with = "StatusInJson")]
        status: Status,
        #[serde(flatten)]
        member: MemberRecord,
    },
    /// Other members reported this agent as failed, or confused it with its former process, and the
    /// agent refuted that.
    Refuted {
        /// The incarnation of the refutation.
        incarnation: u32,
        /// The reported status.
        #[serde(with = "StatusInJson")]
        claimed: Status,
        /// The names of the members that reported it.
        by: Vec<String>,
    },
    /// The process of the agent stood still. Other members may have declared it dead.
    Stalled { ms: u64 },
    /// The tombstones of this many members have expired.
    TombstonesExpired { members: u64 },
    /// Another live node has this agent's name.
    Conflict { rival: SocketAddr, won: bool },
    /// Another live node has the name of a member, and is not admitted.
    MemberConflict {
        #[serde(flatten)]
        member: MemberRecord,
        rival: SocketAddr,
    },
    /// A node does not answer at the address that it advertises, and is not admitted.
    MemberUnreachable { id: String, announced: SocketAddr, observed: SocketAddr },
    /// Other members cannot reach this agent at the address that it advertises.
    AddressUnreachable { announced: SocketAddr, observed: SocketAddr },
    /// The agent advertises another address than before.
    AddressChanged { address: SocketAddr, previous: SocketAddr },
    /// The file in the data directory was ignored at the start, or cannot be written.
    DataError { reason: String },
    /// The trace has ended, and the agent continues.
    TraceEnded { reason: String },
    /// The current keys, at the start and after each change of the key file.
    Keys {
        /// The first key encrypts.
        ids: Vec<String>,
        /// Which packets are encrypted.
        #[serde(with = "EncryptionModeInJson")]
        encryption: EncryptionMode,
    },
    /// The key file could not be read again. The keys have not changed.
    KeyFileError { reason: String },
    /// The keys changed in a way that cuts off members without the same change.
    KeyStepSkipped { reason: String },
    /// The settings and the token were read again.
    Reloaded {
        /// Options that have changed since the start, and are in force.
        changed: Vec<String>,
        /// Options that have changed and need a restart.
        needs_restart: Vec<String>,
    },
    /// The settings or the token could not be read again. They have not changed.
    ReloadError { reason: String },
    /// A packet was encrypted with a key that this agent does not have.
    UnknownKey {
        key_id: String,
        from: SocketAddr,
        /// The name of the member at this address, if there is one.
        name: Option<String>,
        /// The keys of this agent.
        own_keys: Vec<String>,
    },
    /// Another node does not accept this agent's packets.
    PacketsRejected {
        /// The key with which the other node encrypts.
        key_id: String,
        from: SocketAddr,
        name: Option<String>,
        /// The key with which this agent encrypts. `null` if it sends cleartext.
        own_key: Option<String>,
    },
    /// No other member accepts the key with which this agent encrypts.
    CutOff {
        /// Also says what to do.
        reason: String,
    },
    /// Other members accept the keys of this agent again.
    CutOffEnded,
    /// Another node sends cleartext, and this agent accepts encrypted packets only.
    CleartextRejected { from: SocketAddr, name: Option<String> },
    /// The clock of this machine is behind the time of the cluster.
    ClockBehind {
        seconds: u32,
        /// The name of the member that sent the time.
        by: String,
    },
    /// Another member sent an event to all members.
    UserEvent { name: String, payload: String, from: String },
    /// Another member sent a query that the agent does not answer by itself.
    Query { name: String, payload: String, from: String },
    /// Messages of a member, or of several, did not arrive or were not read in time.
    MessagesLost { from: Option<String> },
    /// A command of `--on` failed, or was killed after its time.
    HandlerFailed { handler: String, reason: String },
    /// A command of `--on` is too slow, and did not get these events.
    HandlerEventsDropped { handler: String, events: u64 },
    /// A line of the log, for `swim monitor --log-level`.
    Log {
        /// `warn`, `info` or `debug`.
        level: String,
        text: String,
    },
    /// The client was too slow, and missed lines of the log.
    LogLagged { missed: u64 },
    /// An event of the library that has no fields here, in the words of the library.
    Notice { text: String },
    /// Neither the probed members nor any relay answers. The agent cannot detect failures.
    NoWitness,
    /// The agent hears no other member, and withholds their deaths.
    Isolated,
    /// The agent has contact again, or lists no other member.
    IsolationEnded,
    /// The member table is full. Some members are not listed.
    TableFull,
    /// The agent is leaving the cluster.
    Leaving,
    /// The agent has left the cluster. The last event.
    Left,
}

impl AgentEvent {
    /// The member of this event and its status, if the event tells the status.
    pub fn known_state(&self) -> Option<(&MemberRecord, Status)> {
        match self {
            Self::MemberJoined(member)
            | Self::MemberRecovered(member)
            | Self::MemberRestarted(member) => Some((member, Status::Alive)),
            Self::MemberSuspected(member) => Some((member, Status::Suspect)),
            Self::MemberDead(member) => Some((member, Status::Dead)),
            Self::MemberLeft(member) => Some((member, Status::Left)),
            Self::MemberKnown { status, member } => Some((member, *status)),
            _ => None,
        }
    }
}

/// One member in the table of an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberRecord {
    /// In hexadecimal.
    pub id: String,
    /// `NAME@ID` if the id is not the hash of the name, and `@ID` if the name is not known.
    pub name: String,
    /// `null` for a member that was already dead when this agent learned of it.
    pub address: Option<SocketAddr>,
    /// Increased by the member with each refutation.
    pub incarnation: u32,
    /// Differs for each process of the member.
    pub generation: u16,
    /// Whether the member has announced that it will not answer for a while.
    pub asleep: bool,
    /// Whether its host answered when the member was suspected: its process has paused.
    #[serde(default)]
    pub paused: bool,
    /// Whether the member has announced that it is flapping. Absent if it is not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unstable: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tags: BTreeMap<String, String>,
}

/// The length of a value as JSON, in bytes.
pub fn json_len(value: &impl Serialize) -> usize {
    serde_json::to_vec(value).map_or(0, |json| json.len())
}

/// [`Status`] in JSON.
#[derive(Serialize, Deserialize)]
#[serde(remote = "Status", rename_all = "snake_case")]
pub enum StatusInJson {
    Alive,
    Suspect,
    Dead,
    Left,
}

/// [`EncryptionMode`], with the names of the command line.
#[derive(Serialize, Deserialize)]
#[serde(remote = "EncryptionMode", rename_all = "snake_case")]
enum EncryptionModeInJson {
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
            incarnation: 2,
            generation: 7,
            asleep: false,
            paused: false,
            unstable: false,
            tags: BTreeMap::new(),
        }
    }

    #[test]
    fn a_report_is_one_flat_json_object() {
        let report = Report { t_ms: 42, unix_ms: 1_000, event: AgentEvent::MemberDead(db_1()) };
        let member = r#""id":"c0ffee","name":"db-1","address":"10.0.0.1:7946""#;
        let head = r#""t_ms":42,"unix_ms":1000,"event":"member_dead""#;
        let state = r#""incarnation":2,"generation":7,"asleep":false,"paused":false"#;
        let expected = format!("{{{head},{member},{state}}}");
        assert_eq!(serde_json::to_string(&report).unwrap(), expected);
    }

    #[test]
    fn a_report_survives_a_round_trip_through_json() {
        let known = AgentEvent::MemberKnown { status: Status::Suspect, member: db_1() };
        let no_answer = AgentEvent::SeedUnresponsive { seed: "db-2:7946".into() };
        let lagged = AgentEvent::Lagged { missed: 3 };
        let keys =
            AgentEvent::Keys { ids: vec!["c0ffee00".into()], encryption: EncryptionMode::Send };
        let joined = AgentEvent::MemberJoined(db_1());
        for event in [joined, known, no_answer, lagged, keys, AgentEvent::Left] {
            let report = Report { t_ms: 1, unix_ms: 2, event };
            let text = serde_json::to_string(&report).unwrap();
            assert_eq!(serde_json::from_str::<Report>(&text).unwrap(), report, "{text}");
        }
    }
}
