//! `--on TYPES=COMMAND`, with the names of Serf.

use std::str::FromStr;

use clap::ValueEnum;

use crate::agent::services::SERVICES;

/// What a handler is run for. Members that are gone come before those that join, and the types of
/// Serf before the others.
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
    Value,
    Complete,
    MemberUnresponsive,
    MemberResponsive,
}

impl EventType {
    /// The name in Serf.
    pub fn name(self) -> String {
        self.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
    }

    const fn is_of_serf(self) -> bool {
        !matches!(
            self,
            Self::State
                | Self::Value
                | Self::Complete
                | Self::MemberUnresponsive
                | Self::MemberResponsive
        )
    }

    /// Whether a handler can select these events by their names or keys.
    const fn has_names(self) -> bool {
        matches!(self, Self::User | Self::Query | Self::State | Self::Value)
    }
}

/// A command, and the events that it is run for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handler {
    filters: Vec<Filter>,
    pub command: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Filter {
    All,
    Type(EventType),
    /// User events or queries with this name, or entries or values whose keys begin with it.
    Named(EventType, String),
}

impl Handler {
    /// `name` is that of a user event or of a query, the key of an entry or a value, or empty.
    pub fn matches(&self, event: EventType, name: &str) -> bool {
        self.filters.iter().any(|filter| match filter {
            // Serf has no state, and entries can change often.
            Filter::All => event.is_of_serf(),
            Filter::Type(wanted) => *wanted == event,
            Filter::Named(..) => filter.names(event, name),
        })
    }

    /// Whether the handler is for any change of members.
    pub fn is_for_members(&self) -> bool {
        (EventType::value_variants().iter())
            .any(|event| *event <= EventType::MemberUpdate && self.matches(*event, ""))
    }

    /// The prefixes of the keys of entries, or of values, that the handler is for.
    pub fn prefixes(&self, event: EventType) -> Vec<&str> {
        let prefixes = self.filters.iter().filter_map(|filter| match filter {
            Filter::Type(wanted) if *wanted == event => Some(""),
            Filter::Named(wanted, prefix) if *wanted == event => Some(prefix),
            _ => None,
        });
        prefixes.collect()
    }

    /// Whether the handler is for this query by its name, not only for all queries.
    pub fn names_query(&self, name: &str) -> bool {
        self.filters.iter().any(|filter| filter.names(EventType::Query, name))
    }
}

impl Filter {
    fn names(&self, event: EventType, name: &str) -> bool {
        let Self::Named(wanted, wanted_name) = self else { return false };
        if *wanted != event {
            return false;
        }
        if event == EventType::Value {
            return name.starts_with(wanted_name);
        }
        if event != EventType::State {
            return wanted_name == name;
        }
        // As in DNS, the names of services are equal in upper and lower case.
        let Some(beginning) = name.get(..wanted_name.len()) else { return false };
        let is_of_service = name.starts_with(SERVICES) && wanted_name.starts_with(SERVICES);
        beginning == wanted_name || (is_of_service && beginning.eq_ignore_ascii_case(wanted_name))
    }
}

impl FromStr for Handler {
    type Err = String;

    /// The text before the first `=` has the types. Without one, the whole text is the command, and
    /// it is run for all events.
    fn from_str(text: &str) -> Result<Self, String> {
        let (types, command) = text.split_once('=').unwrap_or(("*", text));
        if command.trim().is_empty() {
            return Err("the command is empty".to_owned());
        }
        let filters = types.split(',').map(str::parse).collect::<Result<_, _>>()?;
        Ok(Self { filters, command: command.to_owned() })
    }
}

impl FromStr for Filter {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let unknown = || {
            format!(
                "{text:?} is no type of event; expected member-join, member-leave, member-failed, \
                 member-update, member-reap, user, user:NAME, query, query:NAME, state, \
                 state:PREFIX, service:NAME, value, value:PREFIX, complete, member-unresponsive, \
                 member-responsive or *. A command that contains = needs a type before it: \
                 *=COMMAND"
            )
        };
        let (kind, name) = match text.split_once(':') {
            Some((kind, name)) => (kind, Some(name)),
            None => (text, None),
        };
        match (EventType::from_str(kind, false), name) {
            (Err(_), None) if text == "*" => Ok(Self::All),
            (Err(_), Some(name)) if kind == "service" && !name.is_empty() => {
                Ok(Self::Named(EventType::State, format!("{SERVICES}{name}/")))
            }
            (Ok(event), None) => Ok(Self::Type(event)),
            (Ok(event), Some(name)) if event.has_names() && !name.is_empty() => {
                Ok(Self::Named(event, name.to_owned()))
            }
            _ => Err(unknown()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn handler(text: &str) -> Handler {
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
        assert!(!handler.names_query("load"));
    }

    #[test]
    fn a_handler_for_a_service_gets_the_entries_of_its_instances() {
        let handler = handler("service:web=./run");
        assert!(handler.matches(EventType::State, "service/web/8080"));
        assert!(handler.matches(EventType::State, "service/WEB/8080"));
        assert!(!handler.matches(EventType::State, "service/web-2/8080"));
        assert_eq!(handler.prefixes(EventType::State), ["service/web/"]);
    }

    #[test]
    fn a_handler_without_types_is_run_for_all_events() {
        for text in ["./log.sh", "*=./log.sh"] {
            let handler = handler(text);
            assert_eq!(handler.command, "./log.sh");
            let of_serf =
                EventType::value_variants().iter().filter(|event| **event < EventType::State);
            let all = of_serf.into_iter().all(|event| handler.matches(*event, "x"));
            assert!(!handler.matches(EventType::Value, "x"), "{text}");
            assert!(all && !handler.names_query("x"), "{text}");
        }
    }

    #[test]
    fn unknown_types_and_empty_commands_are_rejected() {
        for text in ["member-fail=x", "./log.sh --file=x", "user:=x", "member-join:a=x", "=x"] {
            let error = text.parse::<Handler>().unwrap_err();
            assert!(error.contains("is no type of event"), "{text}: {error}");
        }
        for text in ["", " ", "user="] {
            assert_eq!(text.parse::<Handler>().unwrap_err(), "the command is empty", "{text}");
        }
    }
}
