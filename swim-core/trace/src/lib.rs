//! Records a node's inputs and replays them deterministically.
//!
//! A [`Node`](swim_protocol::Node) is deterministic, because time and randomness are passed in as
//! arguments: the same calls produce the same packets, byte for byte. A [`Traced`] node records
//! every call in a [`Trace`]. A [`Reader`] returns the recorded entries one at a time, and a
//! [`Replay`] repeats the calls and compares the outputs with the recording.
//!
//! ```
//! use std::io::Cursor;
//! use std::sync::{Arc, Mutex};
//! use swim_protocol::storage::Growable;
//! use swim_trace::{AddressKind, Reader, NodeRecorder, Replay, ReplayOptions, Trace, Traced};
//! use swim_protocol::{Config, Identity, Instant, NodeId};
//!
//! # #[derive(Clone, Default)]
//! # struct Memory(Arc<Mutex<Vec<u8>>>);
//! # impl std::io::Write for Memory {
//! #     fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
//! #         self.0.lock().unwrap().extend(bytes);
//! #         Ok(bytes.len())
//! #     }
//! #     fn flush(&mut self) -> std::io::Result<()> { Ok(()) }
//! # }
//! # let file = Memory::default();
//! let trace = Trace::new(file.clone(), AddressKind::Other, 1 << 20)?;
//! let (start, later) = (Instant::ZERO, Instant::from_secs(5));
//! let recording = Some(NodeRecorder::new(trace, 0));
//! let identity = Identity::new(NodeId::new(1), 1u16);
//! let table = Growable::new(8, 0);
//! let mut node = Traced::new(identity, Config::lan(), table, 42, start, recording)?;
//! node.join(2, start)?;
//! node.handle_timeout(later);
//! while node.poll_transmit(later, &mut [0; 1_400]).is_some() {}
//!
//! let mut reader = Reader::new(Cursor::new(file.0.lock().unwrap().clone()))?;
//! let options = ReplayOptions { storage: Growable::new, keys: vec![], address_filter: |_| None };
//! let mut replay = Replay::<u16, Growable>::new(options);
//! while let Some(entry) = reader.next()? {
//!     replay.step(&entry)?;
//! }
//! assert!(replay.counts().packets > 0);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! [`Replay::poll_decision`] returns the decisions that a node made after an entry, with their
//! reasons: which members reported what, and why a member was suspected, refuted a suspicion, or
//! was declared dead.
//!
//! # Trace format
//!
//! A trace starts with the eight bytes `swimtrac`, followed by entries of at most 128 KiB each.
//! Every entry is encoded with postcard and prefixed with its length as a little-endian `u32`. The
//! first entry contains the format version, the release, and the [`AddressKind`]. A trace can only
//! be replayed by the release that recorded it, because another release may make different
//! decisions. Every later entry contains a node number, the time on that node's clock, and one of
//! the following:
//!
//! - **start**: the node's identity, configuration, table size, and secret;
//! - **input**: a call that changes the node, with its arguments; packets are stored as they were
//!   received;
//! - **packet**: a result of [`poll_transmit`](swim_protocol::Node::poll_transmit): the
//!   destination, the length, and a hash of the bytes;
//! - **layer packet**: a result of [`write_layer_packet`](swim_protocol::Node::write_layer_packet),
//!   with the frames that the layer wrote, such as messages. If the packet is encrypted, only the
//!   length of the frames is recorded;
//! - **event**: a result of [`poll_event`](swim_protocol::Node::poll_event);
//! - **clock**: the time on a clock shared by all nodes, if each node also has its own clock;
//! - **exit**: the node's process has exited;
//! - **full**: the trace has reached its maximum length.
//!
//! If the recording process is killed, the last entry may be truncated, but all earlier entries
//! remain readable. Traces have no checksums, so a corrupt length prefix looks like the end of the
//! trace.
//!
//! Every trace has a maximum length. Recording stops for good when that length is reached or a
//! write fails, because a trace with a gap could not be replayed. [`Trace::progress`] reports why
//! recording stopped and how many entries were lost.
//!
//! **A trace contains no encryption keys**, only their IDs. To replay encrypted packets, pass the
//! keys in [`ReplayOptions::keys`]. A trace does contain the node's secret and any packets that
//! arrived unencrypted. While the node is running, anyone who can read its trace can forge
//! responses from other members; see [`Node::new`](swim_protocol::Node::new).

#![cfg_attr(not(test), warn(unreachable_pub))]

mod call;
mod entry;
mod format;
mod recorder;
mod replay;
mod traced;

pub use entry::{Entry, SentPacket};
#[doc(hidden)]
pub use format::encode_header;
pub use format::{AddressKind, ReadError, Reader};
pub use recorder::{NodeRecorder, RecordingProgress, StopReason, Trace};
pub use replay::{MAX_NODES, Replay, ReplayCounts, ReplayError, ReplayOptions, StepOutput};
pub use traced::Traced;

/// Checks that the example in the README compiles.
#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
