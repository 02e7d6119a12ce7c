//! Failure detection: its speed, its accuracy, and what it reports.

mod accuracy;
mod flapping;
mod lasting_faults;
mod latency;
mod monitors;
mod paused;
mod reports;
mod tolerances;
