//! Single nodes, tested packet by packet in virtual time. Start with `papers`, which has one test
//! for each rule of SWIM and Lifeguard. The other modules follow the chapters of PROTOCOL.md.
//!
//! A comment such as "memberlist: PushPull" names the corresponding test of memberlist or Serf.

mod harness;

mod address_types;
mod api;
mod builder;
mod conflict;
mod congestion;
mod dual_stack;
mod gossip;
mod hostile;
mod isolation;
mod join;
mod layer;
mod limits;
mod monitor;
mod ownership;
mod papers;
mod partial_view;
mod probe;
mod records;
mod sleep;
mod snapshot;
mod suspicion;
mod sync;
mod twins;
mod upgrade;
