//! Consul's `/v1/kv` endpoints, backed by the cluster's KV store. The store is last-writer-wins, so
//! check-and-set and locks are not supported.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use axum::body::Bytes;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use base64ct::{Base64, Encoding};
use serde::Serialize;
use swim_cluster::Swim;
use swim_cluster::state::{KvError, KvStore, KvWatch, Value};

use super::ApiState;
use super::change_index::{
    BlockingQuerySource, ResponseVersion, TopicIndexes, WatchTopic, digest, make_consul_index,
    timestamp_of_index,
};
use super::json_types::{json_response, to_json, with_index_headers};
use super::request::{ConsulError, QueryParameters};
use super::response_cache::VersionedBody;
use super::response_memory_limit::to_json_within_memory_limit;
use crate::control::extractors::ApiError;
use crate::daemon::lock;

/// The query parameters accepted by `GET`, `PUT` and `DELETE` requests.
pub const GET_PARAMETERS: &[&str] = &["raw", "recurse", "keys", "separator"];
pub const PUT_PARAMETERS: &[&str] = &["flags", "cas", "acquire", "release"];
pub const DELETE_PARAMETERS: &[&str] = &["recurse", "cas"];

/// The timestamp used to build the Consul index of a key that has never existed. It is not 0,
/// because clients treat index 0 as "no index".
const INITIAL_TIMESTAMP_MS: u64 = 1;
/// The digest used for a key that does not exist.
const ABSENT_DIGEST: u64 = 0;

/// A copy of the KV store that adds a Consul index to each key. The copy is refreshed only when a
/// reader needs it, so it does not slow down writes.
pub struct KvMirror {
    values: KvStore,
    watch: KvWatch,
    pairs: BTreeMap<Arc<str>, IndexedValue>,
    indexes: TopicIndexes,
}

struct IndexedValue {
    value: Arc<[u8]>,
    /// The key's Consul index. It is derived from the value and its timestamp, so it is the same on
    /// all agents and after a restart. Writing the same bytes again does not change the index.
    index: u64,
}

/// A KV read request. Equal queries produce the same response.
#[derive(Clone, Copy, Debug)]
enum KvQuery<'q> {
    One { key: &'q str, is_raw: bool },
    Pairs { prefix: &'q str },
    Keys { prefix: &'q str, separator: Option<&'q str> },
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct KvPairJson<'a> {
    lock_index: u8,
    key: &'a str,
    flags: u8,
    /// The value in Base64, or `None` if the value is empty.
    value: Option<String>,
    create_index: u64,
    modify_index: u64,
}

impl KvMirror {
    pub fn new(swim: &Swim) -> Self {
        let values = swim.kv();
        let watch = values.watch("");
        Self {
            values,
            watch,
            pairs: BTreeMap::new(),
            indexes: TopicIndexes::new(INITIAL_TIMESTAMP_MS),
        }
    }

    /// Renders the JSON response to a query. An empty body means "not found".
    fn render_json(&self, query: KvQuery<'_>) -> Result<Bytes, ConsulError> {
        match query {
            KvQuery::One { key, .. } => match self.pairs.get(key) {
                Some(pair) => to_json_within_memory_limit(&[KvPairJson::new(key, pair)]),
                None => Ok(Bytes::new()),
            },
            KvQuery::Pairs { prefix } => {
                let pairs =
                    self.pairs_with_prefix(prefix).map(|(key, pair)| KvPairJson::new(key, pair));
                let pairs: Vec<_> = pairs.collect();
                if pairs.is_empty() {
                    Ok(Bytes::new())
                } else {
                    to_json_within_memory_limit(&pairs)
                }
            }
            KvQuery::Keys { prefix, separator } => {
                let keys = list_keys_up_to_separator(
                    self.pairs_with_prefix(prefix).map(|(key, _)| key),
                    prefix,
                    separator,
                );
                // As in Consul, an empty key list is a 404 unless the prefix is empty.
                let is_missing = keys.is_empty() && !prefix.is_empty();
                if is_missing { Ok(Bytes::new()) } else { to_json_within_memory_limit(&keys) }
            }
        }
    }

    fn pairs_with_prefix<'s>(
        &'s self,
        prefix: &'s str,
    ) -> impl Iterator<Item = (&'s str, &'s IndexedValue)> {
        let later = self.pairs.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        later.map(|(key, pair)| (&**key, pair)).take_while(move |(key, _)| key.starts_with(prefix))
    }

    /// Returns the version of a single key. As in Consul, the index of a key is its `ModifyIndex`.
    fn key_version(&self, key: &str, topic_index: u64) -> ResponseVersion {
        if let Some(IndexedValue { index, .. }) = self.pairs.get(key) {
            return ResponseVersion { index: *index, digest: *index, topic_index };
        }
        let removed_at =
            self.values.tombstone(key).map_or(INITIAL_TIMESTAMP_MS, |tombstone| tombstone.time);
        ResponseVersion {
            index: make_consul_index(removed_at, ABSENT_DIGEST),
            digest: ABSENT_DIGEST,
            topic_index,
        }
    }
}

impl BlockingQuerySource for KvMirror {
    const IS_KV: bool = true;

    fn refresh(&mut self) {
        let changes = self.watch.take_changes();
        if changes.is_empty() {
            return;
        }
        let last_time = timestamp_of_index(self.indexes.last_index());
        let next = self.indexes.next_index();
        for Value { key, value, time, .. } in changes.added.into_iter().chain(changes.changed) {
            let previous = self.pairs.get(&key);
            if previous.is_some_and(|previous| previous.value == value) {
                continue;
            }
            // Two writers can write in the same millisecond, so force the timestamp to increase.
            let time = time.max(
                previous
                    .map_or(INITIAL_TIMESTAMP_MS, |previous| timestamp_of_index(previous.index))
                    + 1,
            );
            let index = make_consul_index(time, digest([&*value]));
            // A write that arrives after a partition heals can be older than the last write to
            // another key. Use a fresh index in that case, so that the index of a prefix covering
            // both keys still increases.
            self.indexes
                .record_change(WatchTopic::Name(&key), if time > last_time { index } else { next });
            self.pairs.insert(key, IndexedValue { value, index });
        }
        for Value { key, .. } in changes.removed {
            self.pairs.remove(&key);
            self.indexes.record_change(WatchTopic::Name(&key), next);
        }
        self.indexes.notify_watchers(self.pairs.len());
    }

    fn indexes(&mut self) -> &mut TopicIndexes {
        &mut self.indexes
    }
}

/// Resolves a request path to a key or prefix. As in Consul, empty, `.` and `..` segments are
/// normalized, unless a key with the literal spelling exists (`swim kv` can create such keys).
///
/// # Errors
///
/// Returns an error if the request is a recursive delete of a path that is not normalized, or if
/// the KV store has not synchronized yet.
pub async fn key_from_path(
    api: &ApiState,
    literal: &str,
    method: &Method,
    parameters: &QueryParameters,
) -> Result<String, ConsulError> {
    let normalized = normalize_path(literal);
    if normalized == literal {
        return Ok(normalized);
    }
    let is_list = parameters.get("recurse").is_some() || parameters.get("keys").is_some();
    // If `$NAME` is empty, deleting `apps/$NAME/` would delete the keys of all applications.
    if is_list && method == Method::DELETE {
        return Err(ConsulError::bad_request(format!(
            "the prefix {literal:?} has an empty or relative segment; to delete all keys below \
             {normalized:?}, use that prefix"
        )));
    }
    if is_list {
        return Ok(normalized);
    }
    let _permit = if method == Method::GET { Some(api.try_acquire_read_permit()?) } else { None };
    api.wait_for_kv().await?;
    Ok(if api.agent.swim.kv().get(literal).is_some() { literal.to_owned() } else { normalized })
}

fn normalize_path(path: &str) -> String {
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
    // Keep a trailing slash, which marks a directory.
    if path.ends_with('/') {
        segments.push("");
    }
    segments.join("/")
}

/// Handles `GET /v1/kv`, which returns one value, all pairs under a prefix, or only their keys.
/// Supports blocking queries.
///
/// # Errors
///
/// Returns an error if a parameter is invalid, or if the KV store has not synchronized yet.
pub async fn handle_get(
    api: &ApiState,
    key: &str,
    parameters: &QueryParameters,
) -> Result<Response, ConsulError> {
    let query = if parameters.get("keys").is_some() {
        KvQuery::Keys { prefix: key, separator: parameters.get("separator") }
    } else if parameters.get("recurse").is_some() {
        KvQuery::Pairs { prefix: key }
    } else if key.is_empty() {
        return Err(missing_key_error());
    } else {
        KvQuery::One { key, is_raw: parameters.get("raw").is_some() }
    };
    let is_list = !matches!(query, KvQuery::One { .. });
    let topic = if is_list { WatchTopic::Prefix(key) } else { WatchTopic::Name(key) };
    let respond = |store: &KvMirror, topic_index| {
        if let KvQuery::One { is_raw: true, .. } = query {
            let body = store.pairs.get(key).map(|pair| Bytes::from_owner(Arc::clone(&pair.value)));
            let version = store.key_version(key, topic_index);
            return Ok(VersionedBody { version, body: body.unwrap_or_default() });
        }
        let render = || store.render_json(query);
        let mut response =
            lock(&api.cache).get_or_render(format!("{query:?}"), topic_index, render)?;
        if !is_list {
            response.version = store.key_version(key, topic_index);
        }
        Ok(response)
    };
    let (VersionedBody { version, body }, index) =
        api.blocking_query(&api.store, topic, parameters, respond).await?;
    let response = match query {
        KvQuery::One { is_raw: true, .. } if version.digest != ABSENT_DIGEST => {
            // Any member can write these bytes, so a browser must not execute them as a page from
            // the agent's origin.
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
    Ok(with_index_headers(response, index))
}

/// Handles `PUT /v1/kv`, which sets the value of a key.
///
/// # Errors
///
/// Returns an error if the request needs consensus (check-and-set or locking), if the value does
/// not fit in the store, or if the store has not synchronized yet.
pub async fn handle_put(
    api: &ApiState,
    key: &str,
    parameters: &QueryParameters,
    value: Bytes,
) -> Result<Response, ConsulError> {
    reject_conditional_write(parameters)?;
    if key.is_empty() {
        return Err(missing_key_error());
    }
    if parameters.get("flags").is_some_and(|flags| flags != "0") {
        return Err(ConsulError::bad_request(
            "swim has no flags on keys; store the number in the value",
        ));
    }
    // A write must have a later timestamp than the value it replaces, so the agent must have
    // received that value first.
    api.wait_for_kv().await?;
    api.agent.swim.kv().set(key, value).await?;
    Ok(json_response(to_json(&true)))
}

/// Handles `DELETE /v1/kv`, which deletes one key or all keys under a prefix.
///
/// # Errors
///
/// Returns an error if the request needs consensus (check-and-set), or if the KV store has not
/// synchronized yet.
pub async fn handle_delete(
    api: &ApiState,
    key: &str,
    parameters: &QueryParameters,
) -> Result<Response, ConsulError> {
    reject_conditional_write(parameters)?;
    let values = api.agent.swim.kv();
    api.wait_for_kv().await?;
    if parameters.get("recurse").is_some() {
        let removals = values.list(key).into_iter().map(|value| (value.key, None::<&[u8]>));
        values.update(removals).await?;
    } else if key.is_empty() {
        return Err(missing_key_error());
    } else {
        values.remove(key).await?;
    }
    Ok(json_response(to_json(&true)))
}

impl<'a> KvPairJson<'a> {
    fn new(key: &'a str, IndexedValue { value, index }: &IndexedValue) -> Self {
        let index = *index;
        let value = (!value.is_empty()).then(|| Base64::encode_string(value));
        Self { lock_index: 0, key, flags: 0, value, create_index: index, modify_index: index }
    }
}

impl From<KvError> for ConsulError {
    fn from(error: KvError) -> Self {
        ApiError::from(error).into()
    }
}

/// Lists keys like a directory: truncates each key after the first separator that follows the
/// prefix, and removes duplicates.
fn list_keys_up_to_separator<'v>(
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

/// Rejects check-and-set and lock operations. Without consensus, two agents could both accept
/// conflicting requests.
fn reject_conditional_write(parameters: &QueryParameters) -> Result<(), ConsulError> {
    if ["cas", "acquire", "release"].iter().any(|name| parameters.get(name).is_some()) {
        return Err(ConsulError::unsupported(
            "this agent is swim, which has no check-and-set, no sessions and no locks: the last \
             write wins; for leader election, use `swim lead`",
        ));
    }
    Ok(())
}

fn missing_key_error() -> ConsulError {
    ConsulError::bad_request("Missing key name")
}
