//! Summarizes the members in a trace that were suspected, died, restarted or left.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;
use swim_cluster::NodeId;

use super::verify::{PrintableAddress, VerifiedTrace};

/// The kinds of events that put a member in the replay summary. Members are sorted by how often
/// each kind occurred, in this order.
const NOTABLE_EVENTS: [&str; 5] = ["dead", "suspected", "recovered", "restarted", "left"];

#[derive(Serialize)]
struct SummaryRow<'r> {
    id: String,
    name: String,
    address: Option<String>,
    events: &'r BTreeMap<&'static str, u64>,
}

/// Returns one line for each member with notable events. Text output also counts the members that
/// had no such events.
pub fn format_member_summaries<A: PrintableAddress>(
    VerifiedTrace { events, directory, .. }: &VerifiedTrace<A>,
    json: bool,
) -> Vec<String> {
    let is_notable =
        |events: &BTreeMap<_, _>| NOTABLE_EVENTS.iter().any(|kind| events.contains_key(kind));
    let (mut notable, others): (Vec<_>, Vec<_>) =
        events.iter().partition(|(_, events)| is_notable(events));
    let count = |events: &BTreeMap<_, _>, kind| events.get(kind).copied().unwrap_or(0);
    notable.sort_by_key(|(_, events)| Reverse(NOTABLE_EVENTS.map(|kind| count(events, kind))));
    let line = |(id, events): &(&NodeId, &BTreeMap<&'static str, u64>)| {
        let (name, address) = (directory.name(**id), directory.address(**id));
        let (id, address) = (id.to_string(), address.map(|address| address.to_string()));
        if json {
            // Serializing strings and numbers to JSON cannot fail.
            return serde_json::to_string(&SummaryRow { id, name, address, events })
                .unwrap_or_default();
        }
        let counts: Vec<_> =
            events.iter().map(|(event, count)| format!("{event} {count}")).collect();
        let address = address.filter(|address| *address != name).unwrap_or_default();
        format!("  {name:<22} {address:<22} {id:>14}  {}", counts.join(", "))
    };
    let mut lines: Vec<_> = notable.iter().map(line).collect();
    if !json {
        let others = others.len();
        lines.push(format!("{others} other members: no suspicion, death, restart or leave"));
        let first = notable.first().map(|(id, _)| directory.name(**id));
        lines.extend(first.map(|name| format!("for a timeline: --member {name}")));
    }
    lines
}
