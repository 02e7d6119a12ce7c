//! The parameters of a request, and the reason for a refused one.

use std::time::Duration;

use axum::extract::Query;
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};

use crate::agent::ChangeError;
use crate::control::input::Refusal;

/// How long a blocking query waits if its client does not say it, and at most: as in Consul.
const WAIT: Duration = Duration::from_secs(300);
const WAIT_MAX: Duration = Duration::from_secs(600);
/// Parameters of all paths. Clients in Go send `wait` with each request, also if it cannot block.
const COMMON: [&str; 3] = ["index", "token", "wait"];
/// Parameters that change no answer: each agent has one copy, and answers with it at once.
const IGNORED: [&str; 5] = ["cached", "consistent", "merge-central-config", "pretty", "stale"];
/// Parameters of what swim does not have. Some clients always send them, without a value.
const UNUSED_IF_EMPTY: [&str; 5] = ["filter", "hash", "near", "peer", "segment"];

/// The parameters of a request, in their order. One can be there several times.
pub struct Parameters(Vec<(String, String)>);

/// The reason for a refused request, as plain text. Clients of Consul show it as it is.
#[derive(Debug)]
pub struct Problem(StatusCode, String);

impl Parameters {
    /// # Errors
    ///
    /// The query is malformed.
    pub fn of(uri: &Uri) -> Result<Self, Problem> {
        let pairs =
            Query::try_from_uri(uri).map_err(|error| Problem::invalid(error.body_text()))?;
        Ok(Self(pairs.0))
    }

    /// # Errors
    ///
    /// A parameter is not one of the `known` ones, or names another datacenter. To ignore it would
    /// make the answer a wrong one.
    pub fn check(&self, known: &[&str], datacenter: &str) -> Result<(), Problem> {
        for (name, value) in &self.0 {
            match (&**name, &**value) {
                (name, _) if known.contains(&name) || IGNORED.contains(&name) => {}
                (name, _) if COMMON.contains(&name) => {}
                ("connect", "false") => {}
                (name, "") if UNUSED_IF_EMPTY.contains(&name) => {}
                ("ns" | "partition", "" | "default") | ("segment", "_all") | ("dc", "") => {}
                ("dc", value) if value == datacenter => {}
                ("dc", value) => {
                    let reason = format!(
                        "No path to datacenter {value:?}: this cluster is {datacenter:?}; see \
                         --consul-datacenter"
                    );
                    return Err(Problem::new(StatusCode::INTERNAL_SERVER_ERROR, reason));
                }
                ("filter", _) => {
                    let reason = "swim has no parameter \"filter\": select with tag, node-meta \
                                  and passing, or in the client";
                    return Err(Problem::invalid(reason));
                }
                (name, value) => {
                    let reason = format!("swim has no parameter {name:?} = {value:?} at this path");
                    return Err(Problem::invalid(reason));
                }
            }
        }
        Ok(())
    }

    /// The first value of a parameter.
    pub fn get<'p>(&'p self, name: &'p str) -> Option<&'p str> {
        self.all(name).next()
    }

    pub fn all<'p>(&'p self, name: &'p str) -> impl Iterator<Item = &'p str> {
        self.0.iter().filter(move |(given, _)| given == name).map(|(_, value)| &**value)
    }

    /// Whether a parameter is there, without a value or with one that Go reads as true.
    ///
    /// # Errors
    ///
    /// It has a value that is neither true nor false.
    pub fn is_set(&self, name: &str) -> Result<bool, Problem> {
        match self.get(name) {
            Some("" | "1" | "t" | "T" | "true" | "True" | "TRUE") => Ok(true),
            None | Some("0" | "f" | "F" | "false" | "False" | "FALSE") => Ok(false),
            Some(value) => Err(Problem::invalid(format!("Invalid value for ?{name}: {value:?}"))),
        }
    }

    /// The index of the last answer that the client has, or 0, and how long it wants to wait.
    ///
    /// # Errors
    ///
    /// One of them is malformed.
    pub fn blocking(&self) -> Result<(u64, Duration), Problem> {
        let index = match self.get("index") {
            None | Some("") => 0,
            Some(index) => index.parse().map_err(|_| Problem::invalid("Invalid index"))?,
        };
        let wait = match self.get("wait") {
            None | Some("") => Duration::ZERO,
            Some(wait) => humantime::parse_duration(wait)
                .map_err(|_| Problem::invalid("Invalid wait time"))?,
        };
        Ok((index, if wait.is_zero() { WAIT } else { wait.min(WAIT_MAX) }))
    }
}

impl Problem {
    pub fn new(status: StatusCode, reason: impl Into<String>) -> Self {
        Self(status, reason.into())
    }

    pub fn invalid(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::BAD_REQUEST, reason)
    }

    pub fn unknown(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, reason)
    }

    /// Not 404, which clients take for "there is no such item".
    pub fn unsupported(reason: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, reason)
    }
}

impl From<ChangeError> for Problem {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::Unknown(reason) => Self::unknown(reason),
            ChangeError::Refused(reason) => Self::invalid(reason),
            ChangeError::Busy(reason) => Self::new(StatusCode::TOO_MANY_REQUESTS, reason),
            ChangeError::NotSaved(reason) => Self::new(StatusCode::INTERNAL_SERVER_ERROR, reason),
        }
    }
}

impl From<Refusal> for Problem {
    fn from(refusal: Refusal) -> Self {
        let (status, reason) = refusal.into();
        Self(status, reason)
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}
