//! Events as a handler gets them: in its environment and on its standard input, as in Serf.

use std::sync::Arc;

use swim_tokio::{DisplayName, MemberInfo, Tags};

use super::answer::PendingAnswer;
use super::filter::EventType;
use crate::print::{name_of, own_name};

/// Maximum length of an environment variable, in bytes. Agents send no longer names. Programs can,
/// but the system refuses to start a command with a variable of 128 KiB.
pub const VARIABLE_LEN_MAX: usize = 1 << 10;

/// What a command is run for.
#[derive(Clone)]
pub enum HandlerEvent {
    /// Members with the same change, each with its [`member_line`].
    Members { change: EventType, lines: String },
    /// An entry. One that was removed has no value.
    State { member: String, key: Arc<str>, value: Option<Arc<[u8]>> },
    /// A value of the cluster. One that was removed has no bytes, and one that the agent has
    /// dropped has no writer either.
    Value { key: Arc<str>, value: Option<Arc<[u8]>>, writer: Option<String> },
    /// The handler has got everything that was there when it began.
    Complete,
    /// A user event or a query.
    Message(HandlerMessage),
}

/// A user event or a query, for several handlers that share its text.
#[derive(Clone)]
pub struct HandlerMessage {
    pub name: Arc<str>,
    pub payload: Arc<[u8]>,
    /// Grows with each message.
    pub time: u64,
    /// `None` for a user event.
    pub answer: Option<Arc<PendingAnswer>>,
}

impl HandlerMessage {
    pub const fn event_type(&self) -> EventType {
        if self.answer.is_some() { EventType::Query } else { EventType::User }
    }
}

impl HandlerEvent {
    pub const fn event_type(&self) -> EventType {
        match self {
            Self::Members { change, .. } => *change,
            Self::State { .. } => EventType::State,
            Self::Value { .. } => EventType::Value,
            Self::Complete => EventType::Complete,
            Self::Message(message) => message.event_type(),
        }
    }

    /// The name of a user event or of a query, the key of an entry or a value, or empty.
    pub fn name(&self) -> &str {
        match self {
            Self::Members { .. } | Self::Complete => "",
            Self::State { key, .. } | Self::Value { key, .. } => key,
            Self::Message(message) => &message.name,
        }
    }

    /// The standard input of the command.
    pub fn stdin(&self) -> Vec<u8> {
        let payload = match self {
            Self::Members { lines, .. } => lines.as_bytes(),
            Self::State { value, .. } | Self::Value { value, .. } => {
                value.as_deref().unwrap_or_default()
            }
            Self::Complete => &[],
            Self::Message(message) => &message.payload,
        };
        let newline = payload.last().is_some_and(|last| *last != b'\n').then_some(b'\n');
        payload.iter().copied().chain(newline).collect()
    }

    /// The environment variables for this event, and for the agent with its tags.
    pub fn environment(&self, local: &MemberInfo) -> Vec<(String, String)> {
        let mut variables = vec![
            variable("SERF_EVENT", &self.event_type().name()),
            variable("SERF_SELF_NAME", &one_word(&name_of(local))),
            variable("SERF_SELF_ROLE", local.tag("role").unwrap_or_default()),
            // The agent for commands such as `swim members`.
            variable("SWIM_AGENT", &own_name(local)),
        ];
        let tags = local.tags().into_iter().flat_map(Tags::iter);
        variables.extend(tags.map(|(key, value)| variable(&tag_variable(key), value)));
        match self {
            Self::Members { .. } | Self::Complete => {}
            Self::State { member, key, value } => variables.extend([
                variable("SWIM_STATE_MEMBER", &one_word(member)),
                variable("SWIM_STATE_KEY", key),
                variable("SWIM_STATE_REMOVED", if value.is_none() { "1" } else { "" }),
            ]),
            Self::Value { key, value, writer } => variables.extend([
                variable("SWIM_VALUE_WRITER", &one_word(writer.as_deref().unwrap_or_default())),
                variable("SWIM_VALUE_KEY", key),
                variable("SWIM_VALUE_REMOVED", if value.is_none() { "1" } else { "" }),
            ]),
            Self::Message(HandlerMessage { name, time, answer, .. }) => {
                let [name_variable, time_variable] = match answer {
                    None => ["SERF_USER_EVENT", "SERF_USER_LTIME"],
                    Some(_) => ["SERF_QUERY_NAME", "SERF_QUERY_LTIME"],
                };
                let time = time.to_string();
                variables.extend([variable(name_variable, name), variable(time_variable, &time)]);
            }
        }
        variables
    }
}

/// Cuts a value that is too long, and removes zero bytes, which a variable cannot contain.
fn variable(name: &str, value: &str) -> (String, String) {
    let mut len = value.len().min(VARIABLE_LEN_MAX);
    while !value.is_char_boundary(len) {
        len -= 1;
    }
    if len < value.len() {
        let all = value.len();
        tracing::warn!("handlers get only the first {len} of {all} bytes of {name}");
    }
    (name.to_owned(), value[..len].replace('\0', ""))
}

/// `zone-1` becomes `SERF_TAG_ZONE_1`.
fn tag_variable(key: &str) -> String {
    let sanitized = |letter: char| match letter.to_ascii_uppercase() {
        letter @ ('A'..='Z' | '0'..='9') => letter,
        _ => '_',
    };
    std::iter::once("SERF_TAG_").flat_map(str::chars).chain(key.chars().map(sanitized)).collect()
}

/// A line with the name, the IP address, the role and all tags, separated by tabs. Names and tags
/// have no control characters.
pub fn member_line(member: &MemberInfo) -> String {
    let address = member.address.map(|address| address.ip().to_canonical().to_string());
    let tags = member.tags().into_iter().flat_map(Tags::iter);
    let tags: Vec<_> = tags.map(|(key, value)| format!("{key}={value}")).collect();
    let (name, address) = (one_word(&name_of(member)), address.unwrap_or_default());
    let role = member.tag("role").unwrap_or_default();
    format!("{name}\t{address}\t{role}\t{}\n", tags.join(","))
}

/// `read name rest` ends a name at a space and removes backslashes, so a script would take `db x`
/// for `db`. Such a name becomes `db_x@ID`, which commands accept too.
fn one_word(name: &str) -> String {
    let word = name.replace(|letter: char| letter.is_whitespace() || letter == '\\', "_");
    if word == name {
        return word;
    }
    format!("{word}{}", DisplayName::unnamed(DisplayName::id_of(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member() -> MemberInfo {
        let mut member = MemberInfo::named("db-1", &[("role", "db"), ("zone-1", "a=b")]).unwrap();
        member.address = "[::ffff:10.0.0.1]:7946".parse().ok();
        member
    }

    fn user_event(name: &str, payload: &str) -> HandlerEvent {
        let (name, payload) = (name.into(), payload.as_bytes().into());
        HandlerEvent::Message(HandlerMessage { name, payload, time: 7, answer: None })
    }

    #[test]
    fn a_member_is_a_line_with_tabs_as_in_serf() {
        assert_eq!(member_line(&member()), "db-1\t10.0.0.1\tdb\trole=db,zone-1=a=b\n");
    }

    #[test]
    fn a_name_with_a_space_is_one_word_but_selects_its_agent() {
        let address = member().address;
        let mut member = MemberInfo::named("db 1", &[]).unwrap();
        member.address = address;
        let id = member.id;
        assert_eq!(member_line(&member), format!("db_1@{id}\t10.0.0.1\t\t\n"));
        let environment = HandlerEvent::Complete.environment(&member);
        assert!(environment.contains(&variable("SWIM_AGENT", "db 1")));
    }

    #[test]
    fn the_environment_has_the_names_of_serf_and_no_zero_bytes() {
        let event = user_event("deploy\0", "x");
        let expected = [
            ("SERF_EVENT", "user"),
            ("SERF_SELF_NAME", "db-1"),
            ("SERF_SELF_ROLE", "db"),
            ("SWIM_AGENT", "db-1"),
            ("SERF_TAG_ROLE", "db"),
            ("SERF_TAG_ZONE_1", "a=b"),
            ("SERF_USER_EVENT", "deploy"),
            ("SERF_USER_LTIME", "7"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(event.environment(&member()), expected);
    }

    #[test]
    fn a_long_name_is_cut_so_that_the_command_can_start() {
        let name = format!("{}ü{}", "x".repeat(VARIABLE_LEN_MAX - 1), "y".repeat(4 << 20));
        let environment = user_event(&name, "").environment(&member());
        let name = environment.iter().find(|(key, _)| key == "SERF_USER_EVENT");
        assert_eq!(name.unwrap().1, "x".repeat(VARIABLE_LEN_MAX - 1));
    }

    #[test]
    fn a_payload_ends_with_one_newline_unless_it_is_empty() {
        for (payload, stdin) in [("", ""), ("v2", "v2\n"), ("v2\n", "v2\n"), ("\n", "\n")] {
            assert_eq!(user_event("x", payload).stdin(), stdin.as_bytes());
        }
    }
}
