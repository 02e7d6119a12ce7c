//! Bodies of requests, and the reasons for refused ones.

use std::time::Duration;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, FromRequest, Request};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use hyper::body::Body as _;
use serde::de::DeserializeOwned;
use swim_tokio::{Closed, SendError, ValueError, ValueUpdateError};
use tokio::time::timeout;

use crate::agent::ChangeError;
use crate::client::Problem;

/// Maximum length of a request.
pub const BODY_LEN_MAX: usize = 1 << 20;
/// How long a client may take to send the body of a request.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The JSON body of a request.
pub struct Input<T>(pub T);

/// The body of a request, which can have any bytes.
pub struct Content(pub Bytes);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for Input<T> {
    type Rejection = Refusal;

    async fn from_request(request: Request, state: &S) -> Result<Self, Refusal> {
        let (head, body) = request.into_parts();
        let request = Request::from_parts(head.clone(), body);
        let Content(body) = Content::from_request(request, state).await?;
        match Json::from_request(Request::from_parts(head, body.into()), state).await {
            Ok(Json(input)) => Ok(Self(input)),
            Err(error) => Err(Refusal::new(error.status(), error.body_text())),
        }
    }
}

impl<S: Send + Sync> FromRequest<S> for Content {
    type Rejection = Refusal;

    async fn from_request(mut request: Request, state: &S) -> Result<Self, Refusal> {
        // The limit below counts what arrives. This refuses a body before it is sent.
        if request.body().size_hint().lower() > BODY_LEN_MAX as u64 {
            let reason = format!("the request is longer than {BODY_LEN_MAX} bytes");
            return Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, reason));
        }
        DefaultBodyLimit::max(BODY_LEN_MAX).apply(&mut request);
        match timeout(REQUEST_TIMEOUT, Bytes::from_request(request, state)).await {
            Ok(Ok(body)) => Ok(Self(body)),
            Ok(Err(error)) => Err(Refusal::new(error.status(), error.body_text())),
            Err(_) => Err(Refusal::new(StatusCode::REQUEST_TIMEOUT, "the request took too long")),
        }
    }
}

/// The reason for a refused request.
pub struct Refusal(StatusCode, Problem);

impl Refusal {
    pub fn new(status: StatusCode, error: impl ToString) -> Self {
        Self(status, Problem { error: error.to_string() })
    }

    pub fn invalid(error: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, error)
    }

    /// There is nothing with this name.
    pub fn unknown(error: impl ToString) -> Self {
        Self::new(StatusCode::NOT_FOUND, error)
    }

    /// The state of the agent does not allow it.
    pub fn conflict(error: impl ToString) -> Self {
        Self::new(StatusCode::CONFLICT, error)
    }

    /// The agent is about to end.
    pub fn ended() -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, "the agent is about to end")
    }
}

/// Its status and its reason, for an interface whose errors have another form.
impl From<Refusal> for (StatusCode, String) {
    fn from(Refusal(status, problem): Refusal) -> Self {
        (status, problem.error)
    }
}

impl From<SendError> for Refusal {
    fn from(error: SendError) -> Self {
        let status = match error {
            SendError::TooLong { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            SendError::Full | SendError::TooManyOpen => StatusCode::TOO_MANY_REQUESTS,
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error)
    }
}

impl From<ValueError> for Refusal {
    fn from(error: ValueError) -> Self {
        let status = match error {
            ValueError::Update(ValueUpdateError::KeyLength { .. }) => StatusCode::BAD_REQUEST,
            ValueError::Update(ValueUpdateError::TooLong { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
            ValueError::Update(ValueUpdateError::Busy | ValueUpdateError::TooManyTombstones) => {
                StatusCode::TOO_MANY_REQUESTS
            }
            ValueError::Update(_) => StatusCode::CONFLICT,
            ValueError::NotAcknowledged => {
                let advice = "Try again, or run `swim bootstrap` if the other agents are gone";
                return Self::new(StatusCode::SERVICE_UNAVAILABLE, format!("{error}. {advice}"));
            }
            _ => StatusCode::SERVICE_UNAVAILABLE,
        };
        Self::new(status, error)
    }
}

impl From<Closed> for Refusal {
    fn from(_: Closed) -> Self {
        Self::ended()
    }
}

impl From<ChangeError> for Refusal {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::Unknown(reason) => Self::unknown(reason),
            ChangeError::Refused(reason) => Self::conflict(reason),
            ChangeError::Busy(reason) => Self::new(StatusCode::TOO_MANY_REQUESTS, reason),
            ChangeError::NotSaved(reason) => Self::new(StatusCode::INTERNAL_SERVER_ERROR, reason),
        }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.0, Json(self.1)).into_response()
    }
}
