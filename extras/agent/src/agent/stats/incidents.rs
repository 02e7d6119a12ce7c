//! The suspicions and deaths that this agent has seen, and whether they turned out to be false.

use std::collections::VecDeque;

use swim_tokio::{Event, Incarnation, MemberInfo, NodeId, Status, Update};

use super::query::{Incident, MAX_NAME_LEN, MAX_RESPONSE_INCIDENTS, Outcome, StatsRequest};
use crate::print::{name_of, unnamed};

/// The capacity of the log. When it is full, a new incident replaces the oldest.
const MAX_INCIDENTS: usize = 4_096;

/// The latest incidents, oldest first.
#[derive(Default)]
pub struct IncidentLog {
    records: VecDeque<Record>,
    /// The log is incomplete up to this time, because it has dropped a record or missed events.
    lost_until_ms: Option<u64>,
    false_positives: FalsePositives,
}

/// How many suspicions and deaths were refuted by the process that they were about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FalsePositives {
    pub suspicions: u64,
    pub deaths: u64,
}

struct Record {
    id: NodeId,
    name: String,
    generation: u16,
    incarnation: Incarnation,
    suspect_at_ms: Option<u64>,
    dead_at_ms: Option<u64>,
    outcome: Outcome,
}

impl IncidentLog {
    pub fn note(&mut self, update: &Update, now_ms: u64) {
        match update {
            Update::Event { event: Event::MemberSuspected(_), member: Some(member) } => {
                self.record_of(member).suspect_at_ms.get_or_insert(now_ms);
            }
            Update::Event { event: Event::MemberDead(_), member: Some(member) } => {
                self.record_of(member).dead_at_ms.get_or_insert(now_ms);
            }
            Update::Event { member: Some(member), .. } => self.resolve(member),
            Update::Lagged { members, .. } => {
                self.lost_until_ms = Some(now_ms);
                for member in members {
                    self.resolve(member);
                }
            }
            _ => {}
        }
    }

    pub fn false_positives(&self) -> FalsePositives {
        self.false_positives
    }

    /// The incidents that `request` asks for, and whether some may be missing.
    pub fn recent(&self, request: &StatsRequest, now_ms: u64) -> (Vec<Incident>, bool) {
        let start_ms = now_ms.saturating_sub(request.incident_window_ms);
        let newest_first = self.records.iter().rev();
        let mut records: Vec<_> = newest_first.filter(|it| it.latest_ms() >= start_ms).collect();
        // The suspicions of a flapping member must not displace the deaths.
        records.sort_by_key(|record| record.dead_at_ms.is_none());
        let limit = request.max_incidents.min(MAX_RESPONSE_INCIDENTS);
        let has_lost = self.lost_until_ms.is_some_and(|until_ms| until_ms >= start_ms);
        let is_truncated = has_lost || records.len() > limit;
        let incidents = records.iter().take(limit).map(|record| record.report(now_ms)).collect();
        (incidents, is_truncated)
    }

    /// Finds or adds the record for the current process and incarnation of `member`.
    fn record_of(&mut self, member: &MemberInfo) -> &mut Record {
        let key = (member.id, member.generation, member.incarnation);
        let known =
            self.records.iter().rposition(|it| (it.id, it.generation, it.incarnation) == key);
        if let Some(index) = known {
            return &mut self.records[index];
        }
        if self.records.len() == MAX_INCIDENTS {
            let dropped = self.records.pop_front();
            self.lost_until_ms = self.lost_until_ms.max(dropped.map(|it| it.latest_ms()));
        }
        let index = self.records.len();
        self.records.push_back(Record::new(member));
        &mut self.records[index]
    }

    /// Closes the open incidents of `member` that its current state decides.
    fn resolve(&mut self, member: &MemberInfo) {
        for record in &mut self.records {
            if record.id != member.id || record.outcome != Outcome::Open {
                continue;
            }
            record.outcome = record.outcome_given(member);
            if record.outcome == Outcome::Refuted {
                self.false_positives.suspicions += u64::from(record.suspect_at_ms.is_some());
                self.false_positives.deaths += u64::from(record.dead_at_ms.is_some());
            }
        }
    }
}

impl Record {
    fn new(member: &MemberInfo) -> Self {
        let name = name_of(member);
        Self {
            id: member.id,
            // A longer name would make the whole response invalid.
            name: if name.len() <= MAX_NAME_LEN { name } else { unnamed(member.id) },
            generation: member.generation,
            incarnation: member.incarnation,
            suspect_at_ms: None,
            dead_at_ms: None,
            outcome: Outcome::Open,
        }
    }

    fn outcome_given(&self, member: &MemberInfo) -> Outcome {
        let is_same_process = member.generation == self.generation;
        let is_newer = member.incarnation.order(self.incarnation).is_gt();
        match member.status {
            Status::Left => Outcome::Left,
            Status::Alive | Status::Suspect if !is_same_process => {
                Outcome::Restarted(member.generation)
            }
            Status::Alive if is_newer => Outcome::Refuted,
            // A suspicion at a higher incarnation proves nothing: it does not carry the generation,
            // so it may be about a new process.
            Status::Alive | Status::Suspect | Status::Dead => Outcome::Open,
        }
    }

    fn latest_ms(&self) -> u64 {
        self.suspect_at_ms.max(self.dead_at_ms).unwrap_or_default()
    }

    fn report(&self, now_ms: u64) -> Incident {
        Incident {
            member: self.name.clone(),
            generation: self.generation,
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

    fn update(status: Status, generation: u16, incarnation: u32) -> Update {
        let mut member = MemberInfo::named("db", &[]).unwrap();
        member.status = status;
        member.generation = generation;
        member.incarnation = Incarnation::new(incarnation);
        let event = match status {
            Alive => Event::MemberJoined(member.id),
            Suspect => Event::MemberSuspected(member.id),
            Dead => Event::MemberDead(member.id),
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
            (update(Alive, 7, 1), Outcome::Refuted),
            (update(Alive, 8, 1), Outcome::Restarted(8)),
            (update(Left, 7, 1), Outcome::Left),
            (update(Alive, 7, 0), Outcome::Open),
        ] {
            let mut log = IncidentLog::default();
            log.note(&update(Suspect, 7, 0), 1_000);
            log.note(&update(Dead, 7, 0), 4_000);
            log.note(&next, 5_000);
            log.note(&next, 6_000);
            let expected = Incident {
                member: "db".to_owned(),
                generation: 7,
                incarnation: 0,
                suspect_age_ms: Some(9_000),
                dead_age_ms: Some(6_000),
                outcome,
            };
            assert_eq!(log.recent(&request(60_000, 16), 10_000), (vec![expected], false));
            let count = u64::from(outcome == Outcome::Refuted);
            assert_eq!(log.false_positives(), FalsePositives { suspicions: count, deaths: count });
        }
    }

    #[test]
    fn a_truncated_response_keeps_deaths_and_then_the_latest_suspicions() {
        let mut log = IncidentLog::default();
        log.note(&update(Dead, 7, 0), 0);
        for incarnation in 1..10 {
            log.note(&update(Suspect, 7, incarnation), incarnation.into());
        }
        let (incidents, is_truncated) = log.recent(&request(100, 3), 10);
        assert_eq!(incidents.iter().map(|it| it.incarnation).collect::<Vec<_>>(), [0, 9, 8]);
        assert!(is_truncated);
    }

    #[test]
    fn lost_incidents_truncate_only_the_windows_that_contain_them() {
        let mut log = IncidentLog::default();
        for incarnation in 0..=MAX_INCIDENTS as u32 {
            log.note(&update(Suspect, 7, incarnation), 1_000);
        }
        assert_eq!(log.records.len(), MAX_INCIDENTS);
        assert_eq!(log.lost_until_ms, Some(1_000));
        assert_eq!(log.recent(&request(u64::MAX, usize::MAX), 0).0.len(), MAX_RESPONSE_INCIDENTS);
        assert_eq!(log.recent(&request(500, 16), 2_000), (vec![], false));
        log.note(&Update::Lagged { missed: 1, members: Vec::new() }, 1_800);
        assert_eq!(log.recent(&request(500, 16), 2_000), (vec![], true));
    }
}
