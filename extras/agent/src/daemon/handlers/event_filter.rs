//! Parses and matches the event filters of `--on TYPES=COMMAND`, which use Serf's event names.

use std::str::FromStr;

use clap::ValueEnum;
use swim_cluster::services::ServiceEntry;

/// The type of event that triggers a handler. The order matters: departures sort before joins, and
/// Serf's types sort before the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum EventType {
    MemberLeave,
    MemberFailed,
    MemberReap,
    MemberJoin,
    MemberUpdate,
    User,
    Query,
    State,
    Complete,
    MemberSuspected,
    MemberRecovered,
    MemberUnresponsive,
    MemberResponsive,
}

impl EventType {
    /// Returns the name of the event type as used in `--on` and `SERF_EVENT`.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    fn is_serf_event(self) -> bool {
        self < Self::State
    }

    const fn is_member_event(self) -> bool {
        !matches!(self, Self::User | Self::Query | Self::State | Self::Complete)
    }

    /// Returns `true` if a handler can filter these events by name or key.
    const fn supports_name_filter(self) -> bool {
        matches!(self, Self::User | Self::Query | Self::State)
    }
}

/// A handler command and the filters that select its events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandlerSpec {
    filters: Vec<EventFilter>,
    /// The filters as the user wrote them.
    pub types: String,
    pub command: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum EventFilter {
    All,
    Type(EventType),
    /// Matches user events or queries with this name, or state entries with this key prefix.
    Named(EventType, String),
}

impl HandlerSpec {
    /// Returns `true` if the handler subscribes to this event. `name` is the name of a user event
    /// or query, the key of a state entry, or empty.
    pub fn matches(&self, event: EventType, name: &str) -> bool {
        self.filters.iter().any(|filter| match filter {
            // `*` matches only Serf's event types, because Serf has no state entries and they can
            // change often.
            EventFilter::All => event.is_serf_event(),
            EventFilter::Type(wanted) => *wanted == event,
            EventFilter::Named(..) => filter.matches_name(event, name),
        })
    }

    /// Returns `true` if the handler subscribes to any membership event.
    pub fn wants_member_events(&self) -> bool {
        (EventType::value_variants().iter())
            .any(|event| event.is_member_event() && self.matches(*event, ""))
    }

    /// Returns the key prefixes that the handler subscribes to for state entries.
    pub fn subscribed_prefixes(&self) -> Vec<&str> {
        let prefixes = self.filters.iter().filter_map(|filter| match filter {
            EventFilter::Type(EventType::State) => Some(""),
            EventFilter::Named(EventType::State, prefix) => Some(prefix),
            _ => None,
        });
        prefixes.collect()
    }

    /// Returns `true` if the handler subscribes to this query by name, rather than only to all
    /// queries.
    pub fn handles_query_by_name(&self, name: &str) -> bool {
        self.filters.iter().any(|filter| filter.matches_name(EventType::Query, name))
    }
}

impl EventFilter {
    fn matches_name(&self, event: EventType, name: &str) -> bool {
        let Self::Named(wanted, wanted_name) = self else { return false };
        if *wanted != event {
            return false;
        }
        if event != EventType::State {
            return wanted_name == name;
        }
        // Service names are case-insensitive, as in DNS.
        let Some(prefix_of_name) = name.get(..wanted_name.len()) else { return false };
        let is_service_key =
            name.starts_with(ServiceEntry::PREFIX) && wanted_name.starts_with(ServiceEntry::PREFIX);
        prefix_of_name == wanted_name
            || (is_service_key && prefix_of_name.eq_ignore_ascii_case(wanted_name))
    }
}

impl FromStr for HandlerSpec {
    type Err = String;

    /// Parses `[TYPES=]COMMAND`, splitting at the first `=`. Without an `=`, the whole string is
    /// the command and the filter is `*`.
    fn from_str(text: &str) -> Result<Self, String> {
        let (types, command) = text.split_once('=').unwrap_or(("*", text));
        if command.trim().is_empty() {
            return Err("the command is empty".to_owned());
        }
        let filters = types.split(',').map(str::parse).collect::<Result<_, _>>()?;
        Ok(Self { filters, types: types.to_owned(), command: command.to_owned() })
    }
}

impl FromStr for EventFilter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let unknown = || {
            // This may be the start of a command that contains `=`, with its credentials.
            let is_command = text.trim().contains([' ', '\t', '\n', '/', '@']);
            let shown = if is_command { "before the first =".into() } else { format!("{text:?}") };
            format!(
                "unknown event type {shown}; expected member-join, member-leave, member-failed, \
                 member-update, member-reap, user, user:NAME, query, query:NAME, state, \
                 state:PREFIX, service:NAME, complete, member-suspected, member-recovered, \
                 member-unresponsive, member-responsive or *. A command that contains = needs a \
                 type before it: *=COMMAND"
            )
        };
        let (kind, name) = match text.split_once(':') {
            Some((kind, name)) => (kind, Some(name)),
            None => (text, None),
        };
        match (EventType::from_str(kind, false), name) {
            (Err(_), None) if text == "*" => Ok(Self::All),
            (Err(_), Some(name)) if kind == "service" && !name.is_empty() => {
                Ok(Self::Named(EventType::State, format!("{}{name}/", ServiceEntry::PREFIX)))
            }
            (Ok(event), None) => Ok(Self::Type(event)),
            (Ok(event), Some(name)) if event.supports_name_filter() && !name.is_empty() => {
                Ok(Self::Named(event, name.to_owned()))
            }
            _ => Err(unknown()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handler(text: &str) -> HandlerSpec {
        text.parse().unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    #[test]
    fn a_handler_is_run_for_the_types_before_the_first_equals_sign() {
        let handler = handler("member-join,user:deploy,query=./run --mode=fast");
        assert_eq!(handler.command, "./run --mode=fast");
        for (event, name, matches) in [
            (EventType::MemberJoin, "", true),
            (EventType::MemberFailed, "", false),
            (EventType::User, "deploy", true),
            (EventType::User, "restart", false),
            (EventType::Query, "load", true),
        ] {
            assert_eq!(handler.matches(event, name), matches, "{event:?} {name}");
        }
        assert!(!handler.handles_query_by_name("load"));
    }

    #[test]
    fn a_handler_for_a_service_gets_the_entries_of_its_instances() {
        let handler = handler("service:web=./run");
        assert!(handler.matches(EventType::State, "service/web/8080"));
        assert!(handler.matches(EventType::State, "service/WEB/8080"));
        assert!(!handler.matches(EventType::State, "service/web-2/8080"));
        assert_eq!(handler.subscribed_prefixes(), ["service/web/"]);
    }

    #[test]
    fn a_handler_without_types_is_run_for_all_events() {
        for text in ["./log.sh", "*=./log.sh"] {
            let handler = handler(text);
            assert_eq!(handler.command, "./log.sh");
            let of_serf =
                EventType::value_variants().iter().filter(|event| **event < EventType::State);
            let all = of_serf.into_iter().all(|event| handler.matches(*event, "x"));
            assert!(!handler.matches(EventType::State, "x"), "{text}");
            assert!(all && !handler.handles_query_by_name("x"), "{text}");
        }
    }

    #[test]
    fn unknown_types_and_empty_commands_are_rejected() {
        for text in ["member-fail=x", "./log.sh --file=x", "user:=x", "member-join:a=x", "=x"] {
            let error = text.parse::<HandlerSpec>().unwrap_err();
            assert!(error.contains("unknown event type"), "{text}: {error}");
        }
        for text in ["curl https://hooks.example/secret?a=b", "curl -u a,secret -d a=b"] {
            let error = text.parse::<HandlerSpec>().unwrap_err();
            assert!(error.contains("*=COMMAND") && !error.contains("secret"), "{error}");
        }
        for text in ["", " ", "user="] {
            assert_eq!(text.parse::<HandlerSpec>().unwrap_err(), "the command is empty", "{text}");
        }
    }
}
