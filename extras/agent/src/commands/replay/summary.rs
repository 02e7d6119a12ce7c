//! The members in a trace with events other than joins.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use serde::Serialize;
use swim_tokio::NodeId;

use super::pass::{Place, Recorded};

/// Events for which a member is listed. Members are sorted by the first ones.
const NOTABLE: [&str; 5] = ["dead", "suspected", "recovered", "restarted", "left"];

#[derive(Serialize)]
struct Row<'r> {
    id: String,
    name: String,
    address: Option<String>,
    events: &'r BTreeMap<&'static str, u64>,
}

/// A line for each member with notable events, and in words the number of the others.
pub fn lines<A: Place>(
    Recorded { events, directory, .. }: &Recorded<A>,
    json: bool,
) -> Vec<String> {
    let is_notable = |events: &BTreeMap<_, _>| NOTABLE.iter().any(|kind| events.contains_key(kind));
    let (mut notable, others): (Vec<_>, Vec<_>) =
        events.iter().partition(|(_, events)| is_notable(events));
    let count = |events: &BTreeMap<_, _>, kind| events.get(kind).copied().unwrap_or(0);
    notable.sort_by_key(|(_, events)| Reverse(NOTABLE.map(|kind| count(events, kind))));
    let line = |(id, events): &(&NodeId, &BTreeMap<&'static str, u64>)| {
        let (name, address) = (directory.name(**id), directory.address(**id));
        let (id, address) = (id.to_string(), address.map(|address| address.to_string()));
        if json {
            // Texts and numbers can be written as JSON.
            return serde_json::to_string(&Row { id, name, address, events }).unwrap_or_default();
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
