//! Network coordinates, which estimate the round-trip time (RTT) between any two members.
//!
//! This is Vivaldi with heights (Dabek et al., SIGCOMM 2004), as a sans-IO
//! [`Layer`](swim_protocol::layer::Layer) that needs no allocator. Once per probe interval, a
//! member measures the RTT to one peer, and moves its [`Coordinate`] so that their distance gets
//! closer to that RTT. Failure detection does not use coordinates, and members that do not run the
//! layer are unaffected.
//!
//! ```
//! use swim_coordinates::Vivaldi;
//! use swim_protocol::storage::Fixed;
//! use swim_protocol::{Config, Identity, Instant, Layered, Node, NodeId};
//!
//! let identity = Identity::new(NodeId::from_name("db-1"), 1u16);
//! let node = Node::new(identity, Config::lan(), Fixed::<32, 16>::new(), 42, Instant::ZERO)?;
//! let mut member = Layered::new(node, Vivaldi::new());
//!
//! // Drive `member` like a node. After each datagram:
//! if let Some((peer, remote)) = member.layers.poll_response()
//!     && let Some((local, remote)) = member.layers.coordinate().zip(remote)
//! {
//!     println!("{peer} is about {:?} away", local.rtt_to(&remote));
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Limits
//!
//! | quantity | maximum | when it is exceeded | counter in [`Stats`] |
//! |---|---|---|---|
//! | samples in flight | 16 | the oldest is abandoned | `samples_lost` |
//! | the RTT of a sample | 10 s | the sample is discarded | `samples_lost` |
//! | each component of a coordinate | 10 s | the frame is ignored | `frames_rejected` |
//! | responses waiting to be sent | 16 | the request is ignored | `requests_dropped` |
#![cfg_attr(not(test), no_std)]
#![forbid(unsafe_code)]

mod coordinate;
mod layer;

pub use coordinate::{Coordinate, DIMENSIONS};
pub use layer::{CAPABILITY, Stats, Vivaldi};
