//! `GET /v1/recent-events`: the agent's latest events, which the web UI polls.
//!
//! The UI cannot stream events. A browser opens only six connections to a server, so the streams of
//! six tabs would block every other request. A stream also loses the events of an outage.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use axum::{Extension, Json};
use serde::Serialize;
use serde_json::{Map, Value, json};
use swim_cluster::services::ServiceEntry;

use crate::agent_event::AgentEvent;
use crate::control::extractors::ApiError;
use crate::daemon::{Agent, lock};
use crate::unix_time::now_unix_ms;

/// The number of events that are kept. A further one replaces the oldest.
const MAX_EVENTS: usize = 200;
/// Longer texts are cut to this many characters, because a payload can be megabytes long.
const MAX_TEXT_CHARS: usize = 400;

/// The events that only this list has. A service with many instances must not displace all others.
const INSTANCE_EVENTS: [&str; 2] = ["instance_failing", "instance_recovered"];
const MAX_INSTANCE_EVENTS: usize = MAX_EVENTS / 2;

/// The latest events. Clones share the same list.
#[derive(Clone, Default)]
pub struct RecentEvents(Arc<Mutex<EventList>>);

#[derive(Default)]
struct EventList {
    oldest_first: VecDeque<Map<String, Value>>,
    next_sequence: u64,
}

impl RecentEvents {
    /// Starts to record the events of `agent`, or returns `None` if no web UI can show them.
    pub fn record(agent: &Agent) -> Option<Self> {
        if agent.http.is_none() || agent.token.is_none() {
            return None;
        }
        let recent = Self::default();
        let (recorder, feed) = (recent.clone(), agent.feed.clone());
        agent.health_transitions.set_listener(move |member, key, entry| {
            let [failing, recovered] = INSTANCE_EVENTS;
            let service = ServiceEntry::service_name_from_key(key).unwrap_or_default();
            recorder.add(&json!({
                "event": if entry.failing.is_some() { failing } else { recovered },
                "unix_ms": now_unix_ms(),
                "name": entry.id_or_address(service),
                "reason": entry.failing,
                "service": service,
                "member": feed.name_or_id(member),
            }));
        });
        let (recorder, feed) = (recent.clone(), agent.feed.clone());
        let mut events = feed.subscribe();
        tokio::spawn(async move {
            while let Some(report) = events.next().await {
                let lagged = |missed| feed.to_timestamped_report(AgentEvent::Lagged { missed });
                recorder.add(&*report.unwrap_or_else(|missed| Arc::new(lagged(missed))));
            }
        });
        Some(recent)
    }

    fn add(&self, event: &impl Serialize) {
        // An event is always a JSON object.
        let Ok(Value::Object(mut fields)) = serde_json::to_value(event) else { return };
        fields.remove("tags");
        for value in fields.values_mut() {
            if let Value::String(text) = value
                && let Some((end, _)) = text.char_indices().nth(MAX_TEXT_CHARS)
            {
                *text = format!("{}…", &text[..end]);
            }
        }
        let EventList { oldest_first: events, next_sequence } = &mut *lock(&self.0);
        fields.insert("sequence".to_owned(), (*next_sequence).into());
        *next_sequence += 1;
        events.push_back(fields);
        if events.len() > MAX_EVENTS {
            let is_instance =
                |it: &Map<_, _>| INSTANCE_EVENTS.iter().any(|name| it["event"] == *name);
            let has_many = events.iter().filter(|it| is_instance(it)).count() > MAX_INSTANCE_EVENTS;
            events.remove(events.iter().position(|it| !has_many || is_instance(it)).unwrap_or(0));
        }
    }
}

pub async fn handle_recent_events(
    Extension(recent): Extension<Option<RecentEvents>>,
) -> Result<Json<VecDeque<Map<String, Value>>>, ApiError> {
    let reason = "only an agent with --http and a token keeps its recent events; see /v1/events";
    let recent = recent.ok_or_else(|| ApiError::not_found(reason))?;
    let events = lock(&recent.0).oldest_first.clone();
    Ok(Json(events))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agent_event::TimestampedEvent;

    #[test]
    fn only_the_latest_events_and_the_start_of_their_texts_are_kept() {
        let recent = RecentEvents::default();
        let event = AgentEvent::Notice { text: "é".repeat(MAX_TEXT_CHARS + 1) };
        let report = TimestampedEvent { t_ms: 0, unix_ms: 0, event };
        (0..=MAX_EVENTS as u64).for_each(|_| recent.add(&report));
        let events = &lock(&recent.0).oldest_first;
        assert_eq!((events.len(), &events[0]["sequence"]), (MAX_EVENTS, &Value::from(1)));
        assert_eq!(events[0]["text"], "é".repeat(MAX_TEXT_CHARS) + "…");
    }

    #[test]
    fn instances_do_not_displace_the_events_of_members() {
        let recent = RecentEvents::default();
        recent.add(&json!({ "event": "member_dead" }));
        (0..2 * MAX_EVENTS).for_each(|_| recent.add(&json!({ "event": "instance_failing" })));
        let events = &lock(&recent.0).oldest_first;
        assert_eq!((events.len(), &events[0]["event"]), (MAX_EVENTS, &json!("member_dead")));
    }
}
