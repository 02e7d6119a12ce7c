//! Encodes events for handlers as environment variables and standard input, in Serf's format.

use std::sync::Arc;

use swim_tokio::{DisplayName, MemberInfo, Tags};

use super::event_filter::EventType;
use super::query_response::PendingQueryResponse;
use crate::agent_event::MessageTime;
use crate::print::{local_agent_name, member_name};

/// The maximum length of an environment variable's value, in bytes. Agents never send longer names,
/// but library users can, and the OS refuses to start a command with a 128 KiB variable.
pub const MAX_ENV_VAR_LEN: usize = 1 << 10;

/// An event that triggers a handler command.
#[derive(Clone)]
pub enum HandlerEvent {
    /// A batch of members with the same kind of change, with one [`format_member_line`] per member.
    Members { change: EventType, lines: String },
    /// A change to a state entry. `value` is `None` if the entry was removed.
    State { member: String, key: Arc<str>, value: Option<Arc<[u8]>> },
    /// Signals that the handler has caught up with the state that existed when the handler started.
    Complete,
    /// A user event or a query.
    Message(UserEventOrQuery),
}

/// A user event or a query. Its name and payload are shared between handlers.
#[derive(Clone)]
pub struct UserEventOrQuery {
    pub name: Arc<str>,
    pub payload: Arc<[u8]>,
    pub time: MessageTime,
    /// The pending response for a query, or `None` for a user event.
    pub response: Option<Arc<PendingQueryResponse>>,
}

impl UserEventOrQuery {
    pub fn new(name: &Arc<str>, payload: &Arc<[u8]>, time: MessageTime) -> Self {
        Self { name: Arc::clone(name), payload: Arc::clone(payload), time, response: None }
    }

    pub const fn event_type(&self) -> EventType {
        if self.response.is_some() { EventType::Query } else { EventType::User }
    }
}

impl HandlerEvent {
    pub const fn event_type(&self) -> EventType {
        match self {
            Self::Members { change, .. } => *change,
            Self::State { .. } => EventType::State,
            Self::Complete => EventType::Complete,
            Self::Message(message) => message.event_type(),
        }
    }

    /// Returns the name of a user event or query, or the key of a state entry. Returns an empty
    /// string for other events.
    pub fn name(&self) -> &str {
        match self {
            Self::Members { .. } | Self::Complete => "",
            Self::State { key, .. } => key,
            Self::Message(message) => &message.name,
        }
    }

    /// Returns the bytes to write to the command's standard input.
    pub fn stdin_bytes(&self) -> Vec<u8> {
        let payload = match self {
            Self::Members { lines, .. } => lines.as_bytes(),
            Self::State { value, .. } => value.as_deref().unwrap_or_default(),
            Self::Complete => &[],
            Self::Message(message) => &message.payload,
        };
        let newline = payload.last().is_some_and(|last| *last != b'\n').then_some(b'\n');
        payload.iter().copied().chain(newline).collect()
    }

    /// Returns the environment variables that describe this event and the local agent, including
    /// its tags.
    pub fn environment(&self, local: &MemberInfo) -> Vec<(String, String)> {
        let mut variables = vec![
            env_var("SERF_EVENT", &self.event_type().name()),
            env_var("SERF_SELF_NAME", &shell_safe_name(&member_name(local))),
            env_var("SERF_SELF_ROLE", local.tag("role").unwrap_or_default()),
            // Tells commands such as `swim members` which agent to contact.
            env_var("SWIM_AGENT", &local_agent_name(local)),
        ];
        let tags = local.tags().into_iter().flat_map(Tags::iter);
        variables.extend(tags.map(|(key, value)| env_var(&tag_env_name(key), value)));
        match self {
            Self::Members { .. } | Self::Complete => {}
            Self::State { member, key, value } => variables.extend([
                env_var("SWIM_STATE_MEMBER", &shell_safe_name(member)),
                env_var("SWIM_STATE_KEY", key),
                env_var("SWIM_STATE_REMOVED", if value.is_none() { "1" } else { "" }),
            ]),
            Self::Message(UserEventOrQuery { name, time, response, .. }) => {
                let [name_variable, time_variable] = match response {
                    None => ["SERF_USER_EVENT", "SERF_USER_LTIME"],
                    Some(_) => ["SERF_QUERY_NAME", "SERF_QUERY_LTIME"],
                };
                variables.extend([
                    env_var(name_variable, name),
                    env_var(time_variable, &time.ltime.to_string()),
                    env_var("SWIM_ORDER", &time.order),
                ]);
            }
        }
        variables
    }
}

/// Builds an environment variable. Truncates an overlong value and removes NUL bytes, which
/// variables cannot contain.
fn env_var(name: &str, value: &str) -> (String, String) {
    let mut len = value.len().min(MAX_ENV_VAR_LEN);
    while !value.is_char_boundary(len) {
        len -= 1;
    }
    if len < value.len() {
        let full_len = value.len();
        tracing::warn!("handlers get only the first {len} of {full_len} bytes of {name}");
    }
    (name.to_owned(), value[..len].replace('\0', ""))
}

/// Returns the variable name for a tag. For example, `zone-1` becomes `SERF_TAG_ZONE_1`.
fn tag_env_name(key: &str) -> String {
    let sanitized = |c: char| match c.to_ascii_uppercase() {
        c @ ('A'..='Z' | '0'..='9') => c,
        _ => '_',
    };
    std::iter::once("SERF_TAG_").flat_map(str::chars).chain(key.chars().map(sanitized)).collect()
}

/// Formats a member as one line with its name, IP address, role and tags, separated by tabs. Names
/// and tags never contain control characters.
pub fn format_member_line(member: &MemberInfo) -> String {
    let address = member.address.map(|address| address.ip().to_canonical().to_string());
    let tags = member.tags().into_iter().flat_map(Tags::iter);
    let tags: Vec<_> = tags.map(|(key, value)| format!("{key}={value}")).collect();
    let (name, address) = (shell_safe_name(&member_name(member)), address.unwrap_or_default());
    let role = member.tag("role").unwrap_or_default();
    format!("{name}\t{address}\t{role}\t{}\n", tags.join(","))
}

/// Makes a member name safe for the shell's `read`, which splits at spaces and strips backslashes.
/// Otherwise a script would mistake `db x` for `db`. Such a name becomes `db_x@ID`, which `swim`
/// commands also accept.
fn shell_safe_name(name: &str) -> String {
    let escaped = name.replace(|c: char| c.is_whitespace() || c == '\\', "_");
    if escaped == name {
        return escaped;
    }
    format!("{escaped}{}", DisplayName::unnamed(DisplayName::parse_id(name)))
}

#[cfg(test)]
mod tests {
    use swim_cluster::messages::LamportTime;
    use swim_tokio::NodeId;

    use super::*;

    fn member() -> MemberInfo {
        let mut member = MemberInfo::named("db-1", &[("role", "db"), ("zone-1", "a=b")]).unwrap();
        member.address = "[::ffff:10.0.0.1]:7946".parse().ok();
        member
    }

    fn user_event(name: &str, payload: &str) -> HandlerEvent {
        let (name, payload) = (name.into(), payload.as_bytes().into());
        let time = LamportTime { counter: 7, sender: NodeId::new(20), generation: 3 };
        HandlerEvent::Message(UserEventOrQuery::new(&name, &payload, time.into()))
    }

    #[test]
    fn a_member_is_a_line_with_tabs_as_in_serf() {
        assert_eq!(format_member_line(&member()), "db-1\t10.0.0.1\tdb\trole=db,zone-1=a=b\n");
    }

    #[test]
    fn a_name_with_a_space_is_one_word_but_selects_its_agent() {
        let address = member().address;
        let mut member = MemberInfo::named("db 1", &[]).unwrap();
        member.address = address;
        let id = member.id;
        assert_eq!(format_member_line(&member), format!("db_1@{id}\t10.0.0.1\t\t\n"));
        let environment = HandlerEvent::Complete.environment(&member);
        assert!(environment.contains(&env_var("SWIM_AGENT", "db 1")));
    }

    #[test]
    fn the_environment_uses_serf_names_and_has_no_nul_bytes() {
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
            ("SWIM_ORDER", "0000000000000007-00000000000000000020-00003"),
        ];
        let expected = expected.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(event.environment(&member()), expected);
    }

    #[test]
    fn a_long_name_is_truncated_so_that_the_command_can_start() {
        let name = format!("{}ü{}", "x".repeat(MAX_ENV_VAR_LEN - 1), "y".repeat(4 << 20));
        let environment = user_event(&name, "").environment(&member());
        let name = environment.iter().find(|(key, _)| key == "SERF_USER_EVENT");
        assert_eq!(name.unwrap().1, "x".repeat(MAX_ENV_VAR_LEN - 1));
    }

    #[test]
    fn a_payload_ends_with_one_newline_unless_it_is_empty() {
        for (payload, stdin) in [("", ""), ("v2", "v2\n"), ("v2\n", "v2\n"), ("\n", "\n")] {
            assert_eq!(user_event("x", payload).stdin_bytes(), stdin.as_bytes());
        }
    }
}
