//! Caches the latest response to each query. After a change, hundreds of clients may repeat the
//! same query. The cache also lets a query keep its index when a change does not affect the
//! response.

use std::collections::BTreeMap;

use axum::body::Bytes;

use super::change_index::{ResponseVersion, digest, make_consul_index, timestamp_of_index};
use super::request::ConsulError;

/// When the cached bodies exceed this many bytes, all bodies are evicted. Their versions are kept.
const MAX_BODIES_LEN: usize = 16 << 20;
/// When the cached queries exceed this many bytes, the whole cache is cleared. An index can then
/// increase although its response has not changed, which Consul permits.
const MAX_QUERIES_LEN: usize = 4 << 20;
/// The estimated memory overhead of each cache entry, in bytes, on top of the query string.
const ENTRY_OVERHEAD: usize = 128;

#[derive(Default)]
pub struct ResponseCache {
    entries: BTreeMap<String, (ResponseVersion, Option<Bytes>)>,
    queries_len: usize,
    bodies_len: usize,
}

/// A response body together with its version.
pub struct VersionedBody {
    pub version: ResponseVersion,
    pub body: Bytes,
}

impl ResponseCache {
    /// Returns the response to `query`. Calls `render` to produce the JSON, unless the response is
    /// cached and the watched data has not changed since.
    ///
    /// # Errors
    ///
    /// Returns any error from `render`.
    pub fn get_or_render(
        &mut self,
        query: String,
        topic_index: u64,
        render: impl FnOnce() -> Result<Bytes, ConsulError>,
    ) -> Result<VersionedBody, ConsulError> {
        if let Some((version, Some(body))) = self.entries.get(&query)
            && version.topic_index == topic_index
        {
            return Ok(VersionedBody { version: *version, body: body.clone() });
        }
        self.evict_if_full();
        let body = render()?;
        let digest = digest_ignoring_indexes(&body);
        let mut index = make_consul_index(timestamp_of_index(topic_index), digest);
        if let Some((previous, previous_body)) = self.entries.get(&query) {
            self.bodies_len -= previous_body.as_ref().map_or(0, Bytes::len);
            if previous.digest == digest {
                index = previous.index;
            }
        } else {
            self.queries_len += query.len() + ENTRY_OVERHEAD;
        }
        let version = ResponseVersion { index, digest, topic_index };
        self.bodies_len += body.len();
        self.entries.insert(query, (version, Some(body.clone())));
        Ok(VersionedBody { version, body })
    }

    fn evict_if_full(&mut self) {
        if self.queries_len > MAX_QUERIES_LEN {
            *self = Self::default();
        }
        if self.bodies_len > MAX_BODIES_LEN {
            self.entries.values_mut().for_each(|(_, body)| *body = None);
            self.bodies_len = 0;
        }
    }
}

/// Hashes a JSON response, skipping the values of `CreateIndex` and `ModifyIndex` because they
/// differ between agents. Text inside a JSON string cannot be mistaken for one of these field
/// names, because quotes inside a string are escaped.
fn digest_ignoring_indexes(json: &[u8]) -> u64 {
    let mut is_after_index = false;
    digest(json.split_inclusive(|byte| *byte == b':').map(|part| {
        let digits = part.iter().take_while(|byte| is_after_index && byte.is_ascii_digit()).count();
        is_after_index = part.ends_with(b"Index\":");
        &part[digits..]
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn index(cache: &mut ResponseCache, time: u64, json: &'static str) -> u64 {
        cache
            .get_or_render("query".into(), make_consul_index(time, 0), || Ok(json.into()))
            .unwrap()
            .version
            .index
    }

    #[test]
    fn a_response_is_rendered_once_per_change() {
        let mut cache = ResponseCache::default();
        let mut writes = 0;
        for topic_index in [1, 1, 1, 2, 2] {
            let response = cache.get_or_render("query".into(), topic_index, || {
                writes += 1;
                Ok(Bytes::new())
            });
            assert!(response.is_ok());
        }
        assert_eq!(writes, 2);
    }

    #[test]
    fn an_index_changes_only_with_the_content() {
        let mut cache = ResponseCache::default();
        let first = index(&mut cache, 1, r#"[{"Port":80,"ModifyIndex":1}]"#);
        assert_eq!(index(&mut cache, 2, r#"[{"Port":80,"ModifyIndex":22}]"#), first);
        let second = index(&mut cache, 3, r#"[{"Port":81,"ModifyIndex":22}]"#);
        assert!(second > first);
        let third = index(&mut cache, 4, r#"["Index\":1"]"#);
        assert!(index(&mut cache, 5, r#"["Index\":2"]"#) > third);
    }
}
