//! A log of the suspicions and deaths that this agent has observed, and of which ones were false
//! positives.

use std::collections::VecDeque;

use swim_tokio::{Event, Incarnation, MemberInfo, NodeId, Status, Update};

use super::query_types::{
    Incident, IncidentOutcome, MAX_NAME_LEN, MAX_RESPONSE_INCIDENTS, StatsRequest,
};
use crate::print::{fallback_name, member_name};

/// The capacity of the log. When it is full, a new incident replaces the oldest.
const MAX_INCIDENTS: usize = 4_096;

/// The most recent incidents (suspicions and deaths), oldest first.
#[derive(Default)]
pub struct IncidentLog {
    records: VecDeque<IncidentRecord>,
    /// The log is incomplete up to this time, because it evicted a record or missed events.
    lost_until_ms: Option<u64>,
    false_positives: FalsePositives,
}

/// The numbers of suspicions and deaths that the accused process refuted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FalsePositives {
    pub suspicions: u64,
    pub deaths: u64,
}

struct IncidentRecord {
    id: NodeId,
    name: String,
    incarnation: Incarnation,
    suspect_at_ms: Option<u64>,
    dead_at_ms: Option<u64>,
    outcome: IncidentOutcome,
}

impl IncidentLog {
    pub fn record_update(&mut self, update: &Update, now_ms: u64) {
        match update {
            Update::Event { event: Event::MemberSuspected(_), member: Some(member) } => {
                self.find_or_insert(member).suspect_at_ms.get_or_insert(now_ms);
            }
            Update::Event { event: Event::MemberDead { .. }, member: Some(member) } => {
                self.find_or_insert(member).dead_at_ms.get_or_insert(now_ms);
            }
            Update::Event { member: Some(member), .. } => self.resolve_member_incidents(member),
            Update::Lagged { members, .. } => {
                self.lost_until_ms = Some(now_ms);
                for member in members {
                    self.resolve_member_incidents(member);
                }
            }
            _ => {}
        }
    }

    pub fn false_positives(&self) -> FalsePositives {
        self.false_positives
    }

    /// Returns the incidents selected by `request`, and whether any may be missing.
    pub fn recent_incidents(&self, request: &StatsRequest, now_ms: u64) -> (Vec<Incident>, bool) {
        let start_ms = now_ms.saturating_sub(request.incident_window_ms);
        let newest_first = self.records.iter().rev();
        let mut records: Vec<_> =
            newest_first.filter(|it| it.last_accused_at_ms() >= start_ms).collect();
        // Sort deaths first, so that a flapping member's suspicions cannot displace them.
        records.sort_by_key(|record| record.dead_at_ms.is_none());
        let limit = request.max_incidents.min(MAX_RESPONSE_INCIDENTS);
        let has_lost = self.lost_until_ms.is_some_and(|until_ms| until_ms >= start_ms);
        let is_truncated = has_lost || records.len() > limit;
        let incidents =
            records.iter().take(limit).map(|record| record.to_incident(now_ms)).collect();
        (incidents, is_truncated)
    }

    /// Finds or creates the record for the current incarnation of `member`.
    fn find_or_insert(&mut self, member: &MemberInfo) -> &mut IncidentRecord {
        let key = (member.id, member.incarnation);
        let known = self.records.iter().rposition(|it| (it.id, it.incarnation) == key);
        if let Some(index) = known {
            return &mut self.records[index];
        }
        if self.records.len() == MAX_INCIDENTS {
            let dropped = self.records.pop_front();
            self.lost_until_ms = self.lost_until_ms.max(dropped.map(|it| it.last_accused_at_ms()));
        }
        let index = self.records.len();
        self.records.push_back(IncidentRecord::new(member));
        &mut self.records[index]
    }

    /// Records the outcome of each unresolved suspicion or death of `member`, if the member's
    /// current status shows how it ended.
    fn resolve_member_incidents(&mut self, member: &MemberInfo) {
        for record in &mut self.records {
            if record.id != member.id || record.outcome != IncidentOutcome::Open {
                continue;
            }
            record.outcome = record.outcome_for(member);
            if record.outcome == IncidentOutcome::Refuted {
                self.false_positives.suspicions += u64::from(record.suspect_at_ms.is_some());
                self.false_positives.deaths += u64::from(record.dead_at_ms.is_some());
            }
        }
    }
}

impl IncidentRecord {
    fn new(member: &MemberInfo) -> Self {
        let name = member_name(member);
        Self {
            id: member.id,
            // A longer name would make the whole response invalid.
            name: if name.len() <= MAX_NAME_LEN { name } else { fallback_name(member.id) },
            incarnation: member.incarnation,
            suspect_at_ms: None,
            dead_at_ms: None,
            outcome: IncidentOutcome::Open,
        }
    }

    fn outcome_for(&self, member: &MemberInfo) -> IncidentOutcome {
        let is_same_process = member.incarnation.generation() == self.incarnation.generation();
        let is_newer = member.incarnation > self.incarnation;
        match member.status {
            Status::Left => IncidentOutcome::Left,
            Status::Alive | Status::Suspect if !is_same_process => IncidentOutcome::Restarted,
            Status::Alive | Status::Suspect if is_newer => IncidentOutcome::Refuted,
            Status::Alive | Status::Suspect | Status::Dead => IncidentOutcome::Open,
        }
    }

    fn last_accused_at_ms(&self) -> u64 {
        self.suspect_at_ms.max(self.dead_at_ms).unwrap_or_default()
    }

    fn to_incident(&self, now_ms: u64) -> Incident {
        Incident {
            member: self.name.clone(),
            epoch: self.incarnation.epoch(),
            generation: self.incarnation.generation(),
            incarnation: self.incarnation.number(),
            suspect_age_ms: self.suspect_at_ms.map(|at_ms| now_ms.saturating_sub(at_ms)),
            dead_age_ms: self.dead_at_ms.map(|at_ms| now_ms.saturating_sub(at_ms)),
            outcome: self.outcome,
        }
    }
}

#[cfg(test)]
mod tests {
    use Status::{Alive, Dead, Left, Suspect};

    use super::*;

    fn update(status: Status, generation: u16, number: u16) -> Update {
        let mut member = MemberInfo::named("db", &[]).unwrap();
        member.status = status;
        member.generation = generation;
        member.incarnation = Incarnation::new(5, generation, number);
        let event = match status {
            Alive => Event::MemberJoined(member.id),
            Suspect => Event::MemberSuspected(member.id),
            Dead => Event::MemberDead { id: member.id, cause: swim_tokio::DeathCause::Report },
            Left => Event::MemberLeft(member.id),
        };
        Update::Event { event, member: Some(member) }
    }

    fn request(incident_window_ms: u64, max_incidents: usize) -> StatsRequest {
        StatsRequest { incident_window_ms, max_incidents, traffic_window_ms: 0 }
    }

    #[test]
    fn only_the_same_process_at_a_higher_incarnation_refutes_a_death() {
        for (next, outcome) in [
            (update(Alive, 7, 1), IncidentOutcome::Refuted),
            (update(Alive, 8, 1), IncidentOutcome::Restarted),
            (update(Left, 7, 1), IncidentOutcome::Left),
            (update(Alive, 7, 0), IncidentOutcome::Open),
        ] {
            let mut log = IncidentLog::default();
            log.record_update(&update(Suspect, 7, 0), 1_000);
            log.record_update(&update(Dead, 7, 0), 4_000);
            log.record_update(&next, 5_000);
            log.record_update(&next, 6_000);
            let expected = Incident {
                member: "db".to_owned(),
                epoch: 5,
                generation: 7,
                incarnation: 0,
                suspect_age_ms: Some(9_000),
                dead_age_ms: Some(6_000),
                outcome,
            };
            assert_eq!(log.recent_incidents(&request(60_000, 16), 10_000), (vec![expected], false));
            let count = u64::from(outcome == IncidentOutcome::Refuted);
            assert_eq!(log.false_positives(), FalsePositives { suspicions: count, deaths: count });
        }
    }

    #[test]
    fn a_truncated_response_keeps_deaths_and_then_the_latest_suspicions() {
        let mut log = IncidentLog::default();
        log.record_update(&update(Dead, 7, 0), 0);
        for incarnation in 1..10 {
            log.record_update(&update(Suspect, 7, incarnation), incarnation.into());
        }
        let (incidents, is_truncated) = log.recent_incidents(&request(100, 3), 10);
        assert_eq!(incidents.iter().map(|it| it.incarnation).collect::<Vec<_>>(), [0, 9, 8]);
        assert!(is_truncated);
    }

    #[test]
    fn lost_incidents_truncate_only_the_windows_that_contain_them() {
        let mut log = IncidentLog::default();
        for incarnation in 0..=MAX_INCIDENTS as u16 {
            log.record_update(&update(Suspect, 7, incarnation), 1_000);
        }
        assert_eq!(log.records.len(), MAX_INCIDENTS);
        assert_eq!(log.lost_until_ms, Some(1_000));
        assert_eq!(
            log.recent_incidents(&request(u64::MAX, usize::MAX), 0).0.len(),
            MAX_RESPONSE_INCIDENTS
        );
        assert_eq!(log.recent_incidents(&request(500, 16), 2_000), (vec![], false));
        log.record_update(&Update::Lagged { missed: 1, members: Vec::new() }, 1_800);
        assert_eq!(log.recent_incidents(&request(500, 16), 2_000), (vec![], true));
    }
}
