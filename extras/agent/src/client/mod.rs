//! Requests to the control interface of an agent.

pub mod directories;
pub mod place;
pub mod sockets;
pub mod token;

use std::fmt::{self, Display};
use std::io::ErrorKind;
use std::time::Duration;

use axum::body::{Body, Bytes};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::client::conn::http1::handshake;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HOST};
use hyper::http::request::Builder;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::failure::Failure;
use place::Place;

/// How long the agent can take to begin its answer. A join takes some seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a response that arrives piece by piece can be silent. The agent sends something every
/// ten seconds.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// A client of one agent.
#[derive(Clone)]
pub struct Client(Place);

/// The events of a response that arrives piece by piece.
pub struct Stream {
    client: Client,
    body: Incoming,
    received: Vec<u8>,
}

/// The body of an error.
#[derive(Serialize, Deserialize)]
pub struct Problem {
    pub error: String,
}

/// The process of an agent.
#[derive(Deserialize)]
pub struct Process {
    pub name: String,
    pub pid: u32,
}

impl Client {
    /// Does not connect yet.
    pub fn new(place: Place) -> Self {
        Self(place)
    }

    /// # Errors
    ///
    /// The agent does not answer, or refuses the request.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.read(self.request(Request::get(path), Body::empty()).await?).await
    }

    /// # Errors
    ///
    /// As [`get`](Self::get).
    pub async fn process(&self) -> Result<Process, Failure> {
        self.get("/v1/info").await
    }

    /// # Errors
    ///
    /// As [`get`](Self::get).
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        input: &impl Serialize,
    ) -> Result<T, Failure> {
        self.read(self.request(post_json(path), json(input)).await?).await
    }

    /// Gets a response that can have any bytes.
    ///
    /// # Errors
    ///
    /// As [`get`](Self::get).
    pub async fn get_content(&self, path: &str) -> Result<Bytes, Failure> {
        self.content(self.request(Request::get(path), Body::empty()).await?).await
    }

    /// Sends any bytes.
    ///
    /// # Errors
    ///
    /// As [`get`](Self::get).
    pub async fn post_content<T: DeserializeOwned>(
        &self,
        path: &str,
        content: Vec<u8>,
    ) -> Result<T, Failure> {
        self.read(self.request(Request::post(path), content.into()).await?).await
    }

    /// # Errors
    ///
    /// As [`get`](Self::get).
    pub async fn get_stream(self, path: &str) -> Result<Stream, Failure> {
        let response = self.request(Request::get(path), Body::empty()).await?;
        Ok(Stream { client: self, body: response.into_body(), received: Vec::new() })
    }

    /// # Errors
    ///
    /// As [`get`](Self::get).
    pub async fn post_stream(self, path: &str, input: &impl Serialize) -> Result<Stream, Failure> {
        let response = self.request(post_json(path), json(input)).await?;
        Ok(Stream { client: self, body: response.into_body(), received: Vec::new() })
    }

    /// A response without an error.
    async fn request(&self, head: Builder, body: Body) -> Result<Response<Incoming>, Failure> {
        let response = timeout(RESPONSE_TIMEOUT, self.send(head, body)).await;
        let response = response.map_err(|_| {
            let seconds = RESPONSE_TIMEOUT.as_secs();
            self.failure(format!("no answer in {seconds} s; is its process stopped?"))
        })??;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let Problem { error } = self.read(response).await?;
        let reports = if status.is_server_error() { "reports" } else { "refuses this" };
        Err(Failure::Runtime(format!("the agent {reports}: {error}")))
    }

    async fn send(&self, head: Builder, body: Body) -> Result<Response<Incoming>, Failure> {
        let connection = self.0.connect().await.map_err(|error| match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
                self.failure("no agent runs there; start one with `swim agent`")
            }
            _ => self.failure(error),
        })?;
        let connected = handshake(TokioIo::new(connection)).await;
        let (mut sender, connection) = connected.map_err(|error| self.failure(error))?;
        tokio::spawn(connection);
        let mut head = head.header(HOST, self.0.host());
        if let Some(token) = self.0.token() {
            head = head.header(AUTHORIZATION, token.header());
        }
        let request = head.body(body).map_err(|error| self.failure(error))?;
        sender.send_request(request).await.map_err(|error| self.failure(error))
    }

    async fn read<T: DeserializeOwned>(&self, response: Response<Incoming>) -> Result<T, Failure> {
        let body = self.content(response).await?;
        serde_json::from_slice(&body).map_err(|error| self.unknown_answer(&error))
    }

    async fn content(&self, response: Response<Incoming>) -> Result<Bytes, Failure> {
        let body = response.into_body().collect().await.map_err(|error| self.failure(error))?;
        Ok(body.to_bytes())
    }

    fn unknown_answer(&self, error: &serde_json::Error) -> Failure {
        self.failure(format!("unknown answer ({error}); is its version that of this command?"))
    }

    fn failure(&self, reason: impl Display) -> Failure {
        Failure::Runtime(format!("cannot ask the agent at {}: {reason}", self.0))
    }
}

/// The place of the agent.
impl Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Stream {
    /// The next event. `None` at the end of the response, or of the agent.
    ///
    /// # Errors
    ///
    /// The event has an unknown form, or the agent has stopped without a word.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Failure> {
        loop {
            if let Some(end) = self.received.iter().position(|&byte| byte == b'\n') {
                let line: Vec<u8> = self.received.drain(..=end).collect();
                let Some(event) = line.strip_prefix(b"data: ") else { continue };
                let event = serde_json::from_slice(event);
                return event.map(Some).map_err(|error| self.client.unknown_answer(&error));
            }
            let frame = timeout(SILENCE_MAX, self.body.frame()).await.map_err(|_| {
                let seconds = SILENCE_MAX.as_secs();
                self.client.failure(format!("it has sent nothing for {seconds} s"))
            })?;
            let Some(Ok(frame)) = frame else { return Ok(None) };
            self.received.extend(frame.into_data().unwrap_or_default());
        }
    }
}

fn post_json(path: &str) -> Builder {
    Request::post(path).header(CONTENT_TYPE, "application/json")
}

/// All inputs can be written as JSON.
fn json(input: &impl Serialize) -> Body {
    Body::from(serde_json::to_vec(input).unwrap_or_default())
}
