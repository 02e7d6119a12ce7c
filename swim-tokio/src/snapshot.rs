//! The core's snapshot, with this crate's addresses.

use std::net::SocketAddr;

/// The state that a member needs after a restart: its epoch, the addresses of its peers, and their
/// [absences](crate::Swim::stop_for).
///
/// [`Builder::state_file`](crate::Builder::state_file) keeps it in a file for you. To keep it
/// elsewhere, take one with [`Swim::snapshot`](crate::Swim::snapshot) after each event,
/// [removal](crate::Swim::force_leave) and leave, store it with serde, and pass it to
/// [`Builder::restore`](crate::Builder::restore) at the next start. The default value is that of a
/// first start.
///
/// ```no_run
/// use swim_tokio::{Snapshot, Swim};
///
/// # async fn load() -> std::io::Result<Option<Snapshot>> { Ok(None) }
/// # async fn store(_: &Snapshot) -> std::io::Result<()> { Ok(()) }
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let builder = Swim::builder("cache-1").restore(load().await?.unwrap_or_default());
/// let swim = builder.label("caches").seed("seed.example.org").start().await?;
/// let mut events = swim.events();
/// loop {
///     store(&swim.snapshot().await?).await?; // must replace the previous one atomically
///     // The removal of a peer that is no longer listed has no event.
///     let _ = tokio::time::timeout(std::time::Duration::from_secs(10), events.next()).await;
/// }
/// # }
/// ```
///
/// A member that has stopped takes no snapshot. So instead of [`stop_for`](crate::Swim::stop_for),
/// call [`sleep`](crate::Swim::sleep), store the last snapshot after
/// [`Event::Asleep`](crate::Event::Asleep), and then [shut down](crate::Swim::shutdown).
///
/// See [`swim_protocol::Snapshot`] for the methods, and for the formats that later releases read.
pub type Snapshot = swim_protocol::Snapshot<SocketAddr>;
