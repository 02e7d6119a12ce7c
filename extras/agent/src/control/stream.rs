//! Responses that arrive piece by piece: server-sent events, each with one JSON object.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use hyper::body::Frame;
use serde::Serialize;
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};
use tokio::time::sleep;

use crate::report::json_len;

/// Events that wait until the client has read the previous ones.
const WAITING_MAX: usize = 16;
/// Maximum length of a short event, in bytes. [`WAITING_MAX`] of them need little memory.
const SHORT_LEN_MAX: usize = 4 << 10;
/// Bytes of long events that wait until their clients have read them, for all clients together.
/// Further events are dropped, or wait until clients that do not read are disconnected.
const LONG_BYTES_MAX: usize = 32 << 20;

static LONG_BYTES: Semaphore = Semaphore::const_new(LONG_BYTES_MAX);
type Room = SemaphorePermit<'static>;

/// How often a comment shows the client that the agent still runs.
const SIGN_OF_LIFE_INTERVAL: Duration = Duration::from_secs(10);

/// Sends events to one client.
pub struct Lines(mpsc::Sender<Bytes>);

/// The client has closed its connection.
#[derive(Debug)]
pub struct HungUp;

/// A response with everything that `write` sends.
pub fn stream<F: Future<Output = ()> + Send + 'static>(write: impl FnOnce(Lines) -> F) -> Response {
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    tokio::spawn(show_life(sender.downgrade()));
    tokio::spawn(write(Lines(sender)));
    ([(CONTENT_TYPE, "text/event-stream")], Body::new(Events(receiver))).into_response()
}

/// Sends comments until the response ends. A client that vanished without a word is found by them.
async fn show_life(response: mpsc::WeakSender<Bytes>) {
    loop {
        sleep(SIGN_OF_LIFE_INTERVAL).await;
        let Some(sender) = response.upgrade() else { return };
        // Not if events wait: they are a sign as well.
        let _ = sender.try_send(Bytes::from_static(b":\n\n"));
    }
}

impl Lines {
    /// Waits for a slow client, and for room if the event is long.
    pub async fn send(&self, event: &impl Serialize) -> Result<(), HungUp> {
        let room = match room_of(event) {
            0 => None,
            // The semaphore is never closed.
            room => tokio::select! {
                room = LONG_BYTES.acquire_many(room) => room.ok(),
                () = self.closed() => return Err(HungUp),
            },
        };
        self.push(event, room).await
    }

    /// Waits for a slow client. Returns false if the event is dropped, because it is long and other
    /// clients take the room.
    pub async fn offer(&self, event: &impl Serialize) -> Result<bool, HungUp> {
        let room = match room_of(event) {
            0 => None,
            room => match LONG_BYTES.try_acquire_many(room) {
                Ok(room) => Some(room),
                Err(_) => return Ok(false),
            },
        };
        self.push(event, room).await.map(|()| true)
    }

    async fn push(&self, event: &impl Serialize, room: Option<Room>) -> Result<(), HungUp> {
        // All events can be written as JSON, which has no line breaks.
        let json = serde_json::to_string(event).unwrap_or_default();
        let text = format!("data: {json}\n\n");
        self.0.send(Bytes::from_owner(Waiting { text, _room: room })).await.map_err(|_| HungUp)
    }

    /// Returns when the client has hung up.
    pub async fn closed(&self) {
        self.0.closed().await;
    }
}

/// The room that an event needs, in bytes. 0 for a short one.
fn room_of(event: &impl Serialize) -> u32 {
    let len = json_len(event);
    if len <= SHORT_LEN_MAX { 0 } else { len.min(LONG_BYTES_MAX) as u32 }
}

/// An event that takes its room until it has been written to the socket.
struct Waiting {
    text: String,
    _room: Option<Room>,
}

impl AsRef<[u8]> for Waiting {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}

struct Events(mpsc::Receiver<Bytes>);

impl hyper::body::Body for Events {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        self.0.poll_recv(context).map(|event| event.map(|event| Ok(Frame::data(event))))
    }
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_silent_response_shows_that_the_agent_runs_until_it_ends() {
        let mut response = stream(|lines| async move {
            sleep(SIGN_OF_LIFE_INTERVAL * 5 / 2).await;
            lines.send(&7).await.unwrap();
        });
        let mut received = Vec::new();
        while let Some(frame) = response.body_mut().frame().await {
            received.extend(frame.unwrap().into_data().unwrap());
        }
        assert_eq!(String::from_utf8(received).unwrap(), ":\n\n:\n\ndata: 7\n\n");
    }
}
