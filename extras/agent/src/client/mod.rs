//! The HTTP client that CLI commands use to call an agent's control interface.

pub mod bearer_token;
pub mod endpoint;
pub mod socket_directories;
pub mod socket_discovery;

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

use crate::cli_error::CliError;
use endpoint::Endpoint;

/// How long to wait for the agent to start its response. A join request can take several seconds.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a streaming response may stay idle. The agent sends data at least every ten seconds.
const STREAM_IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// An HTTP client for the control interface of one agent.
#[derive(Clone)]
pub struct Client(Endpoint);

/// A streaming response from the agent, read as a sequence of server-sent events.
pub struct EventStream {
    client: Client,
    body: Incoming,
    buffer: Vec<u8>,
}

/// The JSON body of an error response.
#[derive(Serialize, Deserialize)]
pub struct ErrorBody {
    pub error: String,
}

/// The name and process ID of a running agent.
#[derive(Deserialize)]
pub struct AgentProcessInfo {
    pub name: String,
    pub pid: u32,
}

impl Client {
    /// Creates a client. No connection is opened until a request is sent.
    pub fn new(endpoint: Endpoint) -> Self {
        Self(endpoint)
    }

    /// # Errors
    ///
    /// Returns an error if the agent does not respond, or rejects the request.
    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, CliError> {
        self.read_json(self.send_and_check_status(Request::get(path), Body::empty()).await?).await
    }

    /// # Errors
    ///
    /// Fails in the same cases as [`get`](Self::get).
    pub async fn fetch_process_info(&self) -> Result<AgentProcessInfo, CliError> {
        self.get("/v1/info").await
    }

    /// # Errors
    ///
    /// Fails in the same cases as [`get`](Self::get).
    pub async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        input: &impl Serialize,
    ) -> Result<T, CliError> {
        self.read_json(
            self.send_and_check_status(json_post_builder(path), to_json_body(input)).await?,
        )
        .await
    }

    /// Sends a GET request and returns the response body as raw bytes.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`get`](Self::get).
    pub async fn get_bytes(&self, path: &str) -> Result<Bytes, CliError> {
        self.read_body(self.send_and_check_status(Request::get(path), Body::empty()).await?).await
    }

    /// Sends a POST request whose body is raw bytes, and parses the JSON response.
    ///
    /// # Errors
    ///
    /// Fails in the same cases as [`get`](Self::get).
    pub async fn post_bytes<T: DeserializeOwned>(
        &self,
        path: &str,
        content: Vec<u8>,
    ) -> Result<T, CliError> {
        self.read_json(self.send_and_check_status(Request::post(path), content.into()).await?).await
    }

    /// # Errors
    ///
    /// Fails in the same cases as [`get`](Self::get).
    pub async fn get_stream(self, path: &str) -> Result<EventStream, CliError> {
        let response = self.send_and_check_status(Request::get(path), Body::empty()).await?;
        Ok(EventStream { client: self, body: response.into_body(), buffer: Vec::new() })
    }

    /// # Errors
    ///
    /// Fails in the same cases as [`get`](Self::get).
    pub async fn post_stream(
        self,
        path: &str,
        input: &impl Serialize,
    ) -> Result<EventStream, CliError> {
        let response =
            self.send_and_check_status(json_post_builder(path), to_json_body(input)).await?;
        Ok(EventStream { client: self, body: response.into_body(), buffer: Vec::new() })
    }

    /// Sends a request with a timeout, and converts an HTTP error status into a [`CliError`].
    async fn send_and_check_status(
        &self,
        head: Builder,
        body: Body,
    ) -> Result<Response<Incoming>, CliError> {
        let response = timeout(RESPONSE_TIMEOUT, self.send(head, body)).await;
        let response = response.map_err(|_| {
            let seconds = RESPONSE_TIMEOUT.as_secs();
            self.request_error(format!("no response within {seconds} s; is the process suspended?"))
        })??;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let ErrorBody { error } = self.read_json(response).await?;
        let verb = if status.is_server_error() { "reports" } else { "rejected the request" };
        Err(CliError::Runtime(format!("the agent {verb}: {error}")))
    }

    async fn send(&self, head: Builder, body: Body) -> Result<Response<Incoming>, CliError> {
        let connection = self.0.connect().await.map_err(|error| match error.kind() {
            ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
                self.request_error("no agent is running there; start one with `swim agent`")
            }
            _ => self.request_error(error),
        })?;
        let connected = handshake(TokioIo::new(connection)).await;
        let (mut sender, connection) = connected.map_err(|error| self.request_error(error))?;
        tokio::spawn(connection);
        let mut head = head.header(HOST, self.0.host_header());
        if let Some(token) = self.0.token() {
            head = head.header(AUTHORIZATION, token.authorization_header());
        }
        let request = head.body(body).map_err(|error| self.request_error(error))?;
        sender.send_request(request).await.map_err(|error| self.request_error(error))
    }

    async fn read_json<T: DeserializeOwned>(
        &self,
        response: Response<Incoming>,
    ) -> Result<T, CliError> {
        let body = self.read_body(response).await?;
        serde_json::from_slice(&body).map_err(|error| self.invalid_response_error(&error))
    }

    async fn read_body(&self, response: Response<Incoming>) -> Result<Bytes, CliError> {
        let body =
            response.into_body().collect().await.map_err(|error| self.request_error(error))?;
        Ok(body.to_bytes())
    }

    fn invalid_response_error(&self, error: &serde_json::Error) -> CliError {
        self.request_error(format!("invalid response ({error}); is the agent a different version?"))
    }

    fn request_error(&self, reason: impl Display) -> CliError {
        CliError::Runtime(format!("request to the agent at {} failed: {reason}", self.0))
    }
}

/// Displays the agent's endpoint.
impl Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl EventStream {
    /// Returns the next event, or `None` if the response is complete or the agent has exited.
    ///
    /// # Errors
    ///
    /// Returns an error if the event cannot be parsed, or if the stream has been idle for too long.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, CliError> {
        loop {
            if let Some(end) = self.buffer.iter().position(|&byte| byte == b'\n') {
                let line: Vec<u8> = self.buffer.drain(..=end).collect();
                let Some(event) = line.strip_prefix(b"data: ") else { continue };
                let event = serde_json::from_slice(event);
                return event.map(Some).map_err(|error| self.client.invalid_response_error(&error));
            }
            let frame = timeout(STREAM_IDLE_TIMEOUT, self.body.frame()).await.map_err(|_| {
                let seconds = STREAM_IDLE_TIMEOUT.as_secs();
                self.client.request_error(format!("no data received for {seconds} s"))
            })?;
            let Some(Ok(frame)) = frame else { return Ok(None) };
            self.buffer.extend(frame.into_data().unwrap_or_default());
        }
    }
}

fn json_post_builder(path: &str) -> Builder {
    Request::post(path).header(CONTENT_TYPE, "application/json")
}

/// Serializes a request body as JSON. Serialization cannot fail for any of the request types.
fn to_json_body(input: &impl Serialize) -> Body {
    Body::from(serde_json::to_vec(input).unwrap_or_default())
}
