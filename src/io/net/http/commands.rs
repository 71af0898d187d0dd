//! Passes SENTINEL commands to the sentinel loop and waits for their replies.

use super::access::Operator;
use super::routes::{Shared, answer};
use crate::base::model::explain::Explanation;
use crate::base::model::message::Message;
use crate::base::resp::RedisError;
use crate::monitoring::status::health::Answer;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// A sentinel command requested by an HTTP user.
#[derive(Debug)]
pub struct ActionRequest {
    pub(crate) who: Operator,
    pub words: Vec<String>,
    /// The command must not begin after this time.
    pub deadline: Option<Instant>,
    /// Receives the success or error text.
    pub answer: oneshot::Sender<Result<String, String>>,
}

/// Maximum number of queued actions. An operator normally sends one at a time.
pub(crate) const ACTION_REQUESTS_MAX: usize = 16;
/// The error of a command that missed its deadline.
pub(crate) const EXPIRED: &str =
    "the request reached the sentinel too late, so nothing was changed; try again";
/// The leader answers within seconds or not at all.
const ANSWER_LIMIT: Duration = Duration::from_secs(10);

pub(super) enum Failure {
    /// The sentinel's error reply.
    Refused(String),
    Other(Answer),
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let text = match self {
            Failure::Refused(text) => text,
            Failure::Other(other) => return answer(other),
        };
        let has_no_majority =
            RedisError::of(&text) == RedisError::NoQuorum || Message::parse(&text) == Some(Message::NoLeader);
        let code = if has_no_majority { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::CONFLICT };
        (code, axum::Json(serde_json::json!({ "ok": false, "error": text }))).into_response()
    }
}

pub(super) async fn run(
    shared: &Shared,
    who: Operator,
    words: Vec<String>,
    deadline: Option<Instant>,
) -> Result<String, Failure> {
    let (sender, receiver) = oneshot::channel();
    if shared.action_requests.try_send(ActionRequest { who, words, deadline, answer: sender }).is_err() {
        return Err(Failure::Other(Answer::new(
            503,
            "This sentinel is busy with other requests; try again.",
        )));
    }
    match tokio::time::timeout(ANSWER_LIMIT, receiver).await {
        Ok(Ok(reply)) => reply.map_err(Failure::Refused),
        _ => Err(Failure::Other(Answer::new(
            504,
            "The request timed out and may still take effect; check the status before you retry.",
        ))),
    }
}

/// `SENTINEL EXPLAIN`. Unlike a snapshot, it shows the group as it is at this moment.
pub(super) async fn explain(shared: &Shared, group: &str) -> Option<Explanation> {
    let _turn = shared.query_turn.lock().await;
    let words = ["SENTINEL", "EXPLAIN", group].map(str::to_owned).to_vec();
    serde_json::from_str(&run(shared, Operator::default(), words, None).await.ok()?).ok()
}
