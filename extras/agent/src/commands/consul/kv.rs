//! Consul's key-value store: the values of the cluster. The latest change wins, so there is no
//! check-and-set and no lock.

use axum::body::Bytes;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::response::{IntoResponse, Response};
use base64ct::{Base64, Encoding};
use serde::Serialize;
use swim_tokio::{Swim, Value, ValueError, ValueWatch};

use super::Api;
use super::index::{Indexed, Indexes, Topic};
use super::request::{Parameters, Problem};
use super::shapes::{json_response, to_json, with_index};
use crate::agent::lock;
use crate::control::input::Refusal;

/// The parameters for reading, setting and deleting.
pub const READ: &[&str] = &["raw", "recurse", "keys", "separator"];
pub const SET: &[&str] = &["flags", "cas", "acquire", "release"];
pub const DELETE: &[&str] = &["recurse", "cas"];

/// The indexes of the keys. The times of values cannot be these: a change from behind a cut can be
/// older than that of another key, and a client that waits would miss it.
pub struct Store {
    values: ValueWatch,
    indexes: Indexes,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct PairJson<'a> {
    lock_index: u8,
    key: &'a str,
    flags: u8,
    /// In Base64. `None` for no bytes.
    value: Option<String>,
    create_index: u64,
    modify_index: u64,
}

impl Store {
    pub fn new(swim: &Swim) -> Self {
        Self { values: swim.values().watch(""), indexes: Indexes::new(swim.id()) }
    }
}

impl Indexed for Store {
    fn refresh(&mut self) {
        let changes = self.values.take_changes();
        if changes.is_empty() {
            return;
        }
        let index = self.indexes.next();
        for value in changes.added.iter().chain(&changes.changed).chain(&changes.removed) {
            self.indexes.set(Topic::Name(&value.key), index);
        }
        self.indexes.announce(self.values.len());
    }

    fn indexes(&mut self) -> &mut Indexes {
        &mut self.indexes
    }
}

/// Answers with one value, with all below a prefix, or with their keys. A client can wait for it.
///
/// # Errors
///
/// A parameter is wrong, or the agent lacks the values of the others.
pub async fn read(api: &Api, key: &str, parameters: &Parameters) -> Result<Response, Problem> {
    let is_raw = parameters.get("raw").is_some();
    let has_keys = parameters.get("keys").is_some();
    let is_list = has_keys || parameters.get("recurse").is_some();
    if key.is_empty() && !is_list {
        return Err(missing_key());
    }
    let topic = if is_list { Topic::Prefix(key) } else { Topic::Name(key) };
    api.wait_for_change(&api.store, topic, parameters).await?;
    let mut store = lock(&api.store);
    store.refresh();
    // After the indexes: the values are then as new, or newer, and no change is missed.
    let values = api.agent.swim.values();
    let found = if is_list { values.list(key) } else { Vec::from_iter(values.get(key)) };
    let response = match &found[..] {
        // As in Consul, only the list of all keys exists while it is empty.
        [] if !(has_keys && key.is_empty()) => StatusCode::NOT_FOUND.into_response(),
        _ if has_keys => json_response(to_json(&keys(&found, key, parameters.get("separator")))),
        [only] if is_raw && !is_list => {
            // Any member chooses these bytes. A browser must not run them as a page of the agent.
            let headers = [
                (CONTENT_TYPE, "text/plain"),
                (X_CONTENT_TYPE_OPTIONS, "nosniff"),
                (CONTENT_SECURITY_POLICY, "sandbox"),
            ];
            (headers, Bytes::from_owner(only.value.clone())).into_response()
        }
        _ => {
            let pairs = found.iter().map(|value| PairJson::new(value, &store.indexes));
            json_response(to_json(&pairs.collect::<Vec<_>>()))
        }
    };
    Ok(with_index(response, store.indexes.of(topic)))
}

/// # Errors
///
/// The client asks for what needs consensus, there is no room for the value, or the agent lacks
/// the values of the others.
pub async fn set(
    api: &Api,
    key: &str,
    parameters: &Parameters,
    value: Bytes,
) -> Result<Response, Problem> {
    refuse_conditions(parameters)?;
    if key.is_empty() {
        return Err(missing_key());
    }
    if parameters.get("flags").is_some_and(|flags| flags != "0") {
        return Err(Problem::invalid("swim has no flags of keys: put the number into the value"));
    }
    // A change must be later than the value that it replaces, which the agent has to know for that.
    api.ready().await?;
    api.agent.swim.values().set(key, value).await?;
    Ok(json_response(to_json(&true)))
}

/// # Errors
///
/// The client asks for what needs consensus, or the agent lacks the values of the others.
pub async fn delete(api: &Api, key: &str, parameters: &Parameters) -> Result<Response, Problem> {
    refuse_conditions(parameters)?;
    let values = api.agent.swim.values();
    api.ready().await?;
    if parameters.get("recurse").is_some() {
        let removals = values.list(key).into_iter().map(|value| (value.key, None::<&[u8]>));
        values.update(removals).await?;
    } else if key.is_empty() {
        return Err(missing_key());
    } else {
        values.remove(key).await?;
    }
    Ok(json_response(to_json(&true)))
}

impl<'a> PairJson<'a> {
    fn new(Value { key, value, .. }: &'a Value, indexes: &Indexes) -> Self {
        // Some clients wait with this index in place of that in the header.
        let index = indexes.of(Topic::Name(key));
        let value = (!value.is_empty()).then(|| Base64::encode_string(value));
        Self { lock_index: 0, key, flags: 0, value, create_index: index, modify_index: index }
    }
}

impl From<ValueError> for Problem {
    fn from(error: ValueError) -> Self {
        Refusal::from(error).into()
    }
}

/// The keys of these values. Each ends with the first separator after the prefix, as a folder does.
fn keys<'v>(values: &'v [Value], prefix: &str, separator: Option<&str>) -> Vec<&'v str> {
    let separator = separator.filter(|separator| !separator.is_empty());
    let mut keys = Vec::new();
    for Value { key, .. } in values {
        let rest = &key[prefix.len()..];
        let rest_len = separator.and_then(|it| Some(rest.find(it)? + it.len()));
        keys.push(&key[..prefix.len() + rest_len.unwrap_or(rest.len())]);
    }
    keys.dedup();
    keys
}

/// Two agents could both say yes.
fn refuse_conditions(parameters: &Parameters) -> Result<(), Problem> {
    if ["cas", "acquire", "release"].iter().any(|name| parameters.get(name).is_some()) {
        return Err(Problem::unsupported(
            "this agent is swim, which has no check-and-set, no sessions and no locks: the latest \
             change wins; they need servers with a quorum",
        ));
    }
    Ok(())
}

fn missing_key() -> Problem {
    Problem::invalid("Missing key name")
}
