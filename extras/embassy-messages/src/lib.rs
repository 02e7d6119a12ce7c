//! Broadcasts, direct messages and query responses for microcontrollers that run [`swim_embassy`].
//! The crate is `no_std` and needs no allocator.
//!
//! [`swim_messages`] implements the protocol; this crate runs it as a layer of the node. On
//! servers, use `swim-cluster`.
//!
//! Put [`MessageResources`] in a static, create a [`Messenger`], and pass a copy of it to
//! [`Runner::run_with`](swim_embassy::Runner::run_with):
//!
//! ```no_run
//! use embassy_futures::join::join;
//! use static_cell::ConstStaticCell;
//! use swim_embassy::{Runner, Swim, demux::Socket};
//! use swim_embassy_messages::{
//!     Message, MessageMemory, MessageResources, MessagesConfig, Messenger,
//! };
//!
//! /// The latest 72 bytes from each of 16 members, plus 256 bytes each for outgoing broadcasts and
//! /// outgoing direct messages.
//! type Memory = MessageMemory<16, 72, 256>;
//! static MESSAGES: ConstStaticCell<MessageResources<Memory>> =
//!     ConstStaticCell::new(MessageResources::new());
//!
//! async fn member(swim: Swim<'static, 32, 16>, runner: Runner<'static, Socket<'static>, 32, 16>) {
//!     let messenger = Messenger::new(MESSAGES.take(), swim, MessagesConfig::embedded());
//!     join(runner.run_with(messenger), thermostat(messenger)).await; // or spawn a task for each
//! }
//!
//! async fn thermostat(messenger: Messenger<'_, 32, 16, Memory>) {
//!     messenger.broadcast_event("temperature", [21]).unwrap();
//!     let mut buffer = [0; 72];
//!     loop {
//!         match messenger.receive(&mut buffer).await {
//!             Message::Event { name: "heating", payload: [1], .. } => println!("on"),
//!             Message::Direct { from, name: "echo", payload } => {
//!                 _ = messenger.send(from, "echo", payload).await;
//!             }
//!             Message::Query(query) => _ = messenger.reply(&query, "21 °C").await,
//!             Message::Missed { from, .. } => println!("missed messages from {from}"),
//!             _ => {}
//!         }
//!     }
//! }
//! ```
//!
//! To run [a layer of your own](swim_embassy::LayerHandle) as well, pass a pair:
//! `runner.run_with((messenger, own))`.
//!
//! # Fleets larger than the member table
//!
//! Broadcasts reach every device of such a fleet. A device confirms direct messages and can `reply`
//! to queries from members that it does not list, but it can `send` only to listed members.
//!
//! # Leaving and sleeping
//!
//! After a broadcast, [`Swim::leave`](swim_embassy::Swim::leave) and
//! [`Swim::sleep_until`](swim_embassy::Swim::sleep_until) wait for other members to fetch it, which
//! usually takes one [`linger`](MessagesConfig::linger) of a second. If no member confirms it
//! within ten seconds, they fail with `Unconfirmed`. Without a recent message, they do not wait.
//!
//! # Features
//!
//! - `defmt`: implements `defmt::Format` for messages and errors.
#![no_std]
#![forbid(unsafe_code)]
#![warn(unreachable_pub)]
#![deny(
    clippy::arithmetic_side_effects,
    clippy::expect_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::unwrap_used
)]

mod layer;
mod message;
mod messenger;
mod resources;

pub use message::{IncomingQuery, Message};
pub use messenger::{Messenger, SEND_TIMEOUT, SendError};
pub use resources::{MessageMemory, MessageResources};
pub use swim_messages::{self, LamportTime, MessagesConfig};

/// Compiles the example in this crate's README as a doctest.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
