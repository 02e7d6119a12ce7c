//! Consul's key-value store: the values of the cluster. The latest change wins, so there is no
//! check-and-set and no lock.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use axum::body::Bytes;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use base64ct::{Base64, Encoding};
use serde::Serialize;
use swim_tokio::{Swim, Value, ValueError, ValueWatch, Values};

use super::Api;
use super::cache::Versioned;
use super::index::{Indexed, Indexes, Topic, Version, digest, index_at, time_of};
use super::memory::bounded_json;
use super::request::{Parameters, Problem};
use super::shapes::{json_response, to_json, with_index};
use crate::agent::lock;
use crate::control::input::Refusal;

/// The parameters for reading, setting and deleting.
pub const READ: &[&str] = &["raw", "recurse", "keys", "separator"];
pub const SET: &[&str] = &["flags", "cas", "acquire", "release"];
pub const DELETE: &[&str] = &["recurse", "cas"];

/// The time in the index of a key that has never existed. Clients take the index 0 for none.
const START_MS: u64 = 1;
/// The digest of a key that does not exist.
const ABSENT: u64 = 0;

/// A copy of the values with their indexes. It is refreshed only for readers, so that writes do not
/// pay for it.
pub struct Store {
    values: Values,
    watch: ValueWatch,
    pairs: BTreeMap<Arc<str>, Pair>,
    indexes: Indexes,
}

struct Pair {
    value: Arc<[u8]>,
    /// Made of the value and its time, so it is the same at all agents and after a restart. It
    /// stays when the same bytes are written again.
    index: u64,
}

/// What a client reads. Equal queries have the same response.
#[derive(Clone, Copy, Debug)]
enum Query<'q> {
    One { key: &'q str, is_raw: bool },
    Pairs { prefix: &'q str },
    Keys { prefix: &'q str, separator: Option<&'q str> },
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
        let values = swim.values();
        let watch = values.watch("");
        Self { values, watch, pairs: BTreeMap::new(), indexes: Indexes::new(START_MS) }
    }

    /// The JSON for a query. An empty body stands for "not found".
    fn write(&self, query: Query<'_>) -> Result<Bytes, Problem> {
        match query {
            Query::One { key, .. } => match self.pairs.get(key) {
                Some(pair) => bounded_json(&[PairJson::new(key, pair)]),
                None => Ok(Bytes::new()),
            },
            Query::Pairs { prefix } => {
                let pairs = self.below(prefix).map(|(key, pair)| PairJson::new(key, pair));
                let pairs: Vec<_> = pairs.collect();
                if pairs.is_empty() { Ok(Bytes::new()) } else { bounded_json(&pairs) }
            }
            Query::Keys { prefix, separator } => {
                let keys = keys(self.below(prefix).map(|(key, _)| key), prefix, separator);
                // As in Consul, only the list of all keys exists while it is empty.
                let is_missing = keys.is_empty() && !prefix.is_empty();
                if is_missing { Ok(Bytes::new()) } else { bounded_json(&keys) }
            }
        }
    }

    fn below<'s>(&'s self, prefix: &'s str) -> impl Iterator<Item = (&'s str, &'s Pair)> {
        let later = self.pairs.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        later.map(|(key, pair)| (&**key, pair)).take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// A single key has its `ModifyIndex` as its index, as in Consul.
    fn version_of(&self, key: &str, topic_index: u64) -> Version {
        if let Some(Pair { index, .. }) = self.pairs.get(key) {
            return Version { index: *index, digest: *index, topic_index };
        }
        let removed_at = self.values.removal(key).map_or(START_MS, |removal| removal.time);
        Version { index: index_at(removed_at, ABSENT), digest: ABSENT, topic_index }
    }
}

impl Indexed for Store {
    const IS_VALUES: bool = true;

    fn refresh(&mut self) {
        let changes = self.watch.take_changes();
        if changes.is_empty() {
            return;
        }
        let last_time = time_of(self.indexes.last());
        let next = self.indexes.next();
        for Value { key, value, time, .. } in changes.added.into_iter().chain(changes.changed) {
            let former = self.pairs.get(&key);
            if former.is_some_and(|former| former.value == value) {
                continue;
            }
            // Two writers can use the same millisecond.
            let time = time.max(former.map_or(START_MS, |former| time_of(former.index)) + 1);
            let index = index_at(time, digest([&*value]));
            // A change from behind a partition can be older than that of another key. The index of
            // their prefix must grow nevertheless.
            self.indexes.set(Topic::Name(&key), if time > last_time { index } else { next });
            self.pairs.insert(key, Pair { value, index });
        }
        for Value { key, .. } in changes.removed {
            self.pairs.remove(&key);
            self.indexes.set(Topic::Name(&key), next);
        }
        self.indexes.announce(self.pairs.len());
    }

    fn indexes(&mut self) -> &mut Indexes {
        &mut self.indexes
    }
}

/// The key or prefix that a path stands for. As in Consul, empty segments, `.` and `..` are
/// resolved, unless a key with the literal spelling exists: `swim values` can create one.
///
/// # Errors
///
/// The request is a recursive deletion of such a path, or the agent lacks the values of the others.
pub async fn resolve(
    api: &Api,
    literal: &str,
    method: &Method,
    parameters: &Parameters,
) -> Result<String, Problem> {
    let cleaned = clean(literal);
    if cleaned == literal {
        return Ok(cleaned);
    }
    let is_list = parameters.get("recurse").is_some() || parameters.get("keys").is_some();
    // With an empty variable, `apps/$NAME/` would delete the keys of all applications.
    if is_list && method == Method::DELETE {
        return Err(Problem::invalid(format!(
            "the prefix {literal:?} has an empty or relative segment; to delete all keys below \
             {cleaned:?}, use that prefix"
        )));
    }
    if is_list {
        return Ok(cleaned);
    }
    let _slot = if method == Method::GET { Some(api.read_slot()?) } else { None };
    api.values_ready().await?;
    Ok(if api.agent.swim.values().get(literal).is_some() { literal.to_owned() } else { cleaned })
}

fn clean(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => {
                segments.pop();
            }
            name => segments.push(name),
        }
    }
    // A trailing slash marks a folder.
    if path.ends_with('/') {
        segments.push("");
    }
    segments.join("/")
}

/// Answers with one value, with all below a prefix, or with their keys. A client can wait for it.
///
/// # Errors
///
/// A parameter is wrong, or the agent lacks the values of the others.
pub async fn read(api: &Api, key: &str, parameters: &Parameters) -> Result<Response, Problem> {
    let query = if parameters.get("keys").is_some() {
        Query::Keys { prefix: key, separator: parameters.get("separator") }
    } else if parameters.get("recurse").is_some() {
        Query::Pairs { prefix: key }
    } else if key.is_empty() {
        return Err(missing_key());
    } else {
        Query::One { key, is_raw: parameters.get("raw").is_some() }
    };
    let is_list = !matches!(query, Query::One { .. });
    let topic = if is_list { Topic::Prefix(key) } else { Topic::Name(key) };
    let respond = |store: &Store, topic_index| {
        if let Query::One { is_raw: true, .. } = query {
            let body = store.pairs.get(key).map(|pair| Bytes::from_owner(Arc::clone(&pair.value)));
            let version = store.version_of(key, topic_index);
            return Ok(Versioned { version, body: body.unwrap_or_default() });
        }
        let write = || store.write(query);
        let mut response = lock(&api.cache).get(format!("{query:?}"), topic_index, write)?;
        if !is_list {
            response.version = store.version_of(key, topic_index);
        }
        Ok(response)
    };
    let (Versioned { version, body }, index) =
        api.blocking_query(&api.store, topic, parameters, respond).await?;
    let response = match query {
        Query::One { is_raw: true, .. } if version.digest != ABSENT => {
            // Any member chooses these bytes. A browser must not run them as a page of the agent.
            let headers = [
                (CONTENT_TYPE, "text/plain"),
                (X_CONTENT_TYPE_OPTIONS, "nosniff"),
                (CONTENT_SECURITY_POLICY, "sandbox"),
            ];
            (headers, body).into_response()
        }
        _ if body.is_empty() => StatusCode::NOT_FOUND.into_response(),
        _ => json_response(body),
    };
    Ok(with_index(response, index))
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
    api.values_ready().await?;
    api.agent.swim.values().set(key, value).await?;
    Ok(json_response(to_json(&true)))
}

/// # Errors
///
/// The client asks for what needs consensus, or the agent lacks the values of the others.
pub async fn delete(api: &Api, key: &str, parameters: &Parameters) -> Result<Response, Problem> {
    refuse_conditions(parameters)?;
    let values = api.agent.swim.values();
    api.values_ready().await?;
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
    fn new(key: &'a str, Pair { value, index }: &Pair) -> Self {
        let index = *index;
        let value = (!value.is_empty()).then(|| Base64::encode_string(value));
        Self { lock_index: 0, key, flags: 0, value, create_index: index, modify_index: index }
    }
}

impl From<ValueError> for Problem {
    fn from(error: ValueError) -> Self {
        Refusal::from(error).into()
    }
}

/// Cuts each key after the first separator that follows the prefix, as a folder does.
fn keys<'v>(
    all: impl Iterator<Item = &'v str>,
    prefix: &str,
    separator: Option<&str>,
) -> Vec<&'v str> {
    let separator = separator.filter(|separator| !separator.is_empty());
    let mut keys = Vec::new();
    for key in all {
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
             change wins; to run one leader, use `swim lead`",
        ));
    }
    Ok(())
}

fn missing_key() -> Problem {
    Problem::invalid("Missing key name")
}
