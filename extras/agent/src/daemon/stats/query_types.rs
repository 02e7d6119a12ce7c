//! The request and response types of the query behind `swim stats`. Both are JSON, and unknown
//! fields are ignored so that later releases can add fields.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::traffic_log::TrafficCounters;

/// The name of the statistics query. Every agent responds to it, and it is never printed or passed
/// to a handler.
pub const STATS_QUERY: &str = "swim:stats";

/// The maximum number of incidents in one response, regardless of the request.
pub(super) const MAX_RESPONSE_INCIDENTS: usize = 512;
/// The maximum length of a member name in a response, which fits the longest agent name with an ID
/// appended. Members with longer names are reported by ID.
pub(super) const MAX_NAME_LEN: usize = 160;
/// The maximum length of an incident as JSON. Escaping can expand each byte of the name to six
/// bytes.
const MAX_INCIDENT_LEN: usize = 6 * MAX_NAME_LEN + 256;
/// The size allowance for the rest of a response, including fields added in later releases.
const MAX_HEADER_LEN: usize = 4_096;
/// The maximum plausible uptime, one century. Times below this limit are exact as `f64`.
const MAX_UPTIME_MS: u64 = 100 * 365 * 24 * 3_600 * 1_000;

/// Selects the statistics to report.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct StatsRequest {
    /// The time window for incidents, in milliseconds before now.
    pub incident_window_ms: u64,
    /// The time window for traffic, in milliseconds before now.
    pub traffic_window_ms: u64,
    /// The maximum number of incidents to report. Deaths take precedence, followed by the most
    /// recent suspicions.
    pub max_incidents: usize,
}

/// The statistics of one agent. They contain no wall-clock times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatsResponse {
    pub uptime_ms: u64,
    pub traffic: TrafficCounters,
    pub incidents: Vec<Incident>,
    /// Whether the response may omit some suspicions or deaths from the requested time window.
    pub is_truncated: bool,
}

/// A suspicion, a death or both, for one incarnation of a member, as observed by one agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Incident {
    /// The member's display name. The receiver derives the member ID from this name, so an
    /// untrusted response cannot pair a name with the wrong ID.
    pub member: String,
    pub epoch: u32,
    pub generation: u16,
    pub incarnation: u16,
    /// How long ago the agent learned of the suspicion.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub suspect_age_ms: Option<u64>,
    /// How long ago the agent learned of the death.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dead_age_ms: Option<u64>,
    pub outcome: IncidentOutcome,
}

/// What the agent has learned about the member since an incident.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum IncidentOutcome {
    /// The member is still suspect or dead.
    Open,
    /// The member was later seen alive at a higher incarnation without having restarted, so the
    /// incident was a false positive.
    Refuted,
    /// The member restarted.
    Restarted,
    /// The member left or was removed.
    Left,
}

/// The reason why a statistics response is ignored.
#[derive(Debug)]
pub enum InvalidStatsResponse {
    TooLong,
    Malformed(serde_json::Error),
    TooManyIncidents,
    NameTooLong,
    ImpossibleTime,
}

impl StatsResponse {
    /// Parses another member's untrusted response to `request`.
    ///
    /// # Errors
    ///
    /// Returns [`InvalidStatsResponse`] if the response is malformed, exceeds a limit or
    /// contradicts itself.
    pub fn parse(payload: &[u8], request: &StatsRequest) -> Result<Self, InvalidStatsResponse> {
        let max_incidents = request.max_incidents.min(MAX_RESPONSE_INCIDENTS);
        if payload.len() > MAX_HEADER_LEN + max_incidents * MAX_INCIDENT_LEN {
            return Err(InvalidStatsResponse::TooLong);
        }
        let response: Self =
            serde_json::from_slice(payload).map_err(InvalidStatsResponse::Malformed)?;
        if response.incidents.len() > max_incidents {
            return Err(InvalidStatsResponse::TooManyIncidents);
        }
        if response.uptime_ms > MAX_UPTIME_MS {
            return Err(InvalidStatsResponse::ImpossibleTime);
        }
        for incident in &response.incidents {
            if incident.member.len() > MAX_NAME_LEN {
                return Err(InvalidStatsResponse::NameTooLong);
            }
            let oldest = incident.suspect_age_ms.max(incident.dead_age_ms);
            if oldest.is_none_or(|age_ms| age_ms > response.uptime_ms) {
                return Err(InvalidStatsResponse::ImpossibleTime);
            }
        }
        Ok(response)
    }
}

impl fmt::Display for InvalidStatsResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLong => f.write_str("it is too long"),
            // Omit the parser's message, because it could quote an unbounded part of the response.
            Self::Malformed(error) => write!(f, "it is malformed at column {}", error.column()),
            Self::TooManyIncidents => f.write_str("it has more incidents than were requested"),
            Self::NameTooLong => f.write_str("a member name is too long"),
            Self::ImpossibleTime => f.write_str("it contains an impossible time"),
        }
    }
}

impl std::error::Error for InvalidStatsResponse {}

#[cfg(test)]
mod tests {
    use super::InvalidStatsResponse::*;
    use super::*;

    const REQUEST: StatsRequest =
        StatsRequest { incident_window_ms: 0, traffic_window_ms: 0, max_incidents: 16 };

    /// The longest response that an honest agent can send.
    fn longest() -> StatsResponse {
        let incident = Incident {
            member: "\u{1}".repeat(MAX_NAME_LEN),
            epoch: u32::MAX,
            generation: u16::MAX,
            incarnation: u16::MAX,
            suspect_age_ms: Some(MAX_UPTIME_MS),
            dead_age_ms: Some(MAX_UPTIME_MS),
            outcome: IncidentOutcome::Restarted,
        };
        assert!(serde_json::to_vec(&incident).unwrap().len() < MAX_INCIDENT_LEN);
        let incidents = vec![incident; REQUEST.max_incidents];
        StatsResponse { uptime_ms: MAX_UPTIME_MS, incidents, ..StatsResponse::default() }
    }

    fn error_after(change: impl FnOnce(&mut StatsResponse)) -> InvalidStatsResponse {
        let mut response = longest();
        change(&mut response);
        StatsResponse::parse(&serde_json::to_vec(&response).unwrap(), &REQUEST).unwrap_err()
    }

    #[test]
    fn the_longest_response_is_valid_unless_it_is_truncated() {
        let payload = serde_json::to_vec(&longest()).unwrap();
        assert_eq!(StatsResponse::parse(&payload, &REQUEST).unwrap(), longest());
        for len in [0, 1, 100, payload.len() - 1] {
            assert!(matches!(StatsResponse::parse(&payload[..len], &REQUEST), Err(Malformed(_))));
        }
    }

    #[test]
    fn responses_beyond_the_limits_are_rejected() {
        let extra = longest().incidents;
        assert!(matches!(error_after(|it| it.incidents.push(extra[0].clone())), TooManyIncidents));
        assert!(matches!(error_after(|it| it.incidents.extend(extra)), TooLong));
        assert!(matches!(error_after(|it| it.incidents[3].member.push('x')), NameTooLong));
        assert!(matches!(error_after(|it| it.uptime_ms = u64::MAX), ImpossibleTime));
        assert!(matches!(error_after(|it| it.uptime_ms -= 1), ImpossibleTime));
    }
}
