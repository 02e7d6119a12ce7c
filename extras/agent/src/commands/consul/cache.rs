//! The last response to each query. After a change, hundreds of clients can have the same query,
//! and its index must stay the same if the change did not affect the response.

use std::collections::BTreeMap;

use axum::body::Bytes;

use super::index::{Version, digest, index_at, time_of};
use super::request::Problem;

/// Beyond this length, all bodies are dropped. Their versions stay.
const BODIES_LEN_MAX: usize = 16 << 20;
/// Beyond this length of the queries, everything is dropped. Indexes can then grow without a
/// change, which Consul permits.
const QUERIES_LEN_MAX: usize = 4 << 20;
/// What each query counts beyond its own length.
const ENTRY_LEN: usize = 128;

#[derive(Default)]
pub struct Cache {
    entries: BTreeMap<String, (Version, Option<Bytes>)>,
    queries_len: usize,
    bodies_len: usize,
}

/// The body of a response, with its version.
pub struct Versioned {
    pub version: Version,
    pub body: Bytes,
}

impl Cache {
    /// The response to a query. `write` makes its JSON, unless the topic of the query has the same
    /// index as last time.
    ///
    /// # Errors
    ///
    /// Those of `write`.
    pub fn get(
        &mut self,
        query: String,
        topic_index: u64,
        write: impl FnOnce() -> Result<Bytes, Problem>,
    ) -> Result<Versioned, Problem> {
        if let Some((version, Some(body))) = self.entries.get(&query)
            && version.topic_index == topic_index
        {
            return Ok(Versioned { version: *version, body: body.clone() });
        }
        self.make_room();
        let body = write()?;
        let digest = digest_of_json(&body);
        let mut index = index_at(time_of(topic_index), digest);
        if let Some((former, former_body)) = self.entries.get(&query) {
            self.bodies_len -= former_body.as_ref().map_or(0, Bytes::len);
            if former.digest == digest {
                index = former.index;
            }
        } else {
            self.queries_len += query.len() + ENTRY_LEN;
        }
        let version = Version { index, digest, topic_index };
        self.bodies_len += body.len();
        self.entries.insert(query, (version, Some(body.clone())));
        Ok(Versioned { version, body })
    }

    fn make_room(&mut self) {
        if self.queries_len > QUERIES_LEN_MAX {
            *self = Self::default();
        }
        if self.bodies_len > BODIES_LEN_MAX {
            self.entries.values_mut().for_each(|(_, body)| *body = None);
            self.bodies_len = 0;
        }
    }
}

/// Leaves out the numbers of `CreateIndex` and `ModifyIndex`, which differ between agents. No
/// string can imitate such a field, because its quotes would be escaped.
fn digest_of_json(json: &[u8]) -> u64 {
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

    fn index(cache: &mut Cache, time: u64, json: &'static str) -> u64 {
        cache.get("query".into(), index_at(time, 0), || Ok(json.into())).unwrap().version.index
    }

    #[test]
    fn a_response_is_written_once_for_each_change() {
        let mut cache = Cache::default();
        let mut writes = 0;
        for topic_index in [1, 1, 1, 2, 2] {
            let response = cache.get("query".into(), topic_index, || {
                writes += 1;
                Ok(Bytes::new())
            });
            assert!(response.is_ok());
        }
        assert_eq!(writes, 2);
    }

    #[test]
    fn an_index_changes_only_with_the_content() {
        let mut cache = Cache::default();
        let first = index(&mut cache, 1, r#"[{"Port":80,"ModifyIndex":1}]"#);
        assert_eq!(index(&mut cache, 2, r#"[{"Port":80,"ModifyIndex":22}]"#), first);
        let second = index(&mut cache, 3, r#"[{"Port":81,"ModifyIndex":22}]"#);
        assert!(second > first);
        let third = index(&mut cache, 4, r#"["Index\":1"]"#);
        assert!(index(&mut cache, 5, r#"["Index\":2"]"#) > third);
    }
}
