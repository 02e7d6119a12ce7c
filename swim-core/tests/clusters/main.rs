//! Simulated clusters in virtual time, with network faults, host faults and faulty members. Every
//! run is determined by its seed.

mod support;

mod accuracy;
mod admission;
mod attacks;
mod commands;
mod constrained_paths;
mod decisions;
mod declared_dead;
mod detection;
mod dissemination;
mod encrypted_port_unreachable;
mod endurance;
mod epochs;
mod exhaustive_faults;
mod experiments;
mod fault_injection;
mod faults;
mod fill_tables;
mod flapping;
mod guide;
mod id_conflicts;
mod invariants;
mod isolation;
mod join;
mod layers;
mod merge;
mod missed_departures;
mod mixed_limits;
mod monitors;
mod operations;
mod partial_views;
mod paused;
mod radio;
mod recovery;
mod restarts;
mod schedules;
mod seeds;
mod sleep;
mod snapshots;
mod wan;
