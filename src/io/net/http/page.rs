//! The requests of the status page. They are no part of the API.
//!
//! Before an action, the page gets a confirmation: the risk, a hash of the facts behind it, and the time. The action
//! carries the hash that the operator saw and a new time. It is refused if those facts have changed, or if it was delayed.

use super::access::{Operator, Peer};
use super::commands::{self, Failure};
use super::outcome;
use super::routes::{Parameters, Shared, answer, rendered};
use super::snapshots::Form;
use crate::base::model::explain::Explanation;
use crate::base::model::message::Message;
use crate::base::model::status::{GroupStatus, Status};
use crate::base::resp::redis_error;
use crate::monitoring::status::health::Answer;
use crate::monitoring::status::status_page::{self, Action, Confirmation, Viewer};
use crate::monitoring::status::usage::with_sizes;
use axum::Json;
use axum::extract::{Query, Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use serde_json::json;
use sha2::{Digest, Sha256};
use std::time::{Duration, Instant};

const STATE_HEADER: &str = "x-vedette-state";
const TIME_HEADER: &str = "x-vedette-time";
/// The page sends an action as soon as it has the time, so this covers one round trip.
const DELAY_MAX: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const CHANGED: &str =
    "The situation has changed, so nothing was done. Read the dialog again before you confirm.";

/// An action and its group. `None` stands for acknowledging the hold of the fleet.
type Target<'a> = Option<(Action, &'a str)>;

pub(super) async fn document(State(shared): State<Shared>, request: Request) -> Response {
    let from = request.extensions().get::<Peer>().map_or([0, 0, 0, 0].into(), |peer| peer.0.ip());
    let user = shared.auth.may_act(request.headers(), from).ok().map(|person| person.name);
    let viewer = Viewer { can_act: shared.auth.anybody_may_act(), user };
    let page = shared.snapshots.render_with(move |status| Html(status_page::html(status, &viewer))).await;
    rendered("page", page)
}

/// The dynamic part of the page, unless the browser has it already.
pub(super) async fn content(State(shared): State<Shared>, headers: HeaderMap) -> Response {
    let text = shared.snapshots.text(Form::PageTree).await;
    let response = text.map(|text| {
        let tag = format!("\"{}\"", hex::encode(&Sha256::digest(&text)[..12]));
        if headers.get(header::IF_NONE_MATCH).is_some_and(|known| known.as_bytes() == tag.as_bytes()) {
            return StatusCode::NOT_MODIFIED.into_response();
        }
        ([(header::CONTENT_TYPE, "application/json".to_owned()), (header::ETAG, tag)], text).into_response()
    });
    rendered("page", response)
}

pub(super) async fn confirmation(State(shared): State<Shared>, Query(parameters): Parameters) -> Response {
    let action = parameters.get("action").and_then(|name| Action::named(name));
    let target = match (action, parameters.get("group")) {
        (Some(action), Some(group)) => Some((action, group.as_str())),
        (Some(Action::Acknowledge), None) => None,
        _ => return answer(Answer::new(400, "Give an 'action' and its 'group'.")),
    };
    match assess(&shared, &shared.snapshots.current(), target).await {
        Ok((confirmation, _)) => {
            let time = shared.started.elapsed().as_millis() as u64;
            Json(json!({ "confirmation": confirmation, "time": time, "token": &*shared.token }))
                .into_response()
        }
        Err(failure) => failure.into_response(),
    }
}

async fn assess<'a>(
    shared: &Shared,
    status: &'a Status,
    target: Target<'_>,
) -> Result<(Confirmation, Option<(&'a GroupStatus, Explanation)>), Failure> {
    let Some((action, name)) = target else { return Ok((Confirmation::of_fleet(status), None)) };
    let group = outcome::find_group(status, name)?;
    let explanation = commands::explain(shared, name).await.ok_or_else(|| {
        Failure::Other(Answer::new(
            503,
            "This sentinel cannot assess the group now, so nothing was done; try again.",
        ))
    })?;
    Ok((Confirmation::of_group(action, group, &explanation), Some((group, explanation))))
}

/// What the operator has confirmed.
pub(super) struct Confirmed {
    state: Vec<u8>,
    deadline: Instant,
}

impl Confirmed {
    /// `None` for a request of the API. A time that is missing or malformed counts as expired.
    pub(super) fn of(shared: &Shared, headers: &HeaderMap) -> Option<Self> {
        let state = headers.get(STATE_HEADER)?.as_bytes().to_vec();
        let time = headers.get(TIME_HEADER).and_then(|time| time.to_str().ok()?.parse().ok());
        let time = time.map(Duration::from_millis).filter(|time| *time <= shared.started.elapsed());
        Some(Confirmed {
            state,
            deadline: shared.started + time.map_or(Duration::ZERO, |time| time + DELAY_MAX),
        })
    }
}

/// Runs the command `words` if the confirmation still holds, and answers with its outcome.
pub(super) async fn act(
    shared: &Shared,
    confirmed: Confirmed,
    target: Target<'_>,
    who: Operator,
    words: Vec<String>,
) -> Response {
    let result = loop {
        match run(shared, &confirmed, target, who.clone(), words.clone()).await {
            // Nothing was changed, and a leadership transfer is brief. The deadline ends the retries.
            Err(Failure::Refused(error))
                if Message::parse(&error) == Some(Message::LeaderBusy)
                    && Instant::now() + RETRY_INTERVAL < confirmed.deadline =>
            {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
            result => break result,
        }
    };
    match result {
        Ok(text) => Json(json!({ "ok": true, "outcome": with_sizes(&text) })).into_response(),
        Err(Failure::Refused(error)) => Failure::Refused(with_sizes(without_code(&error))).into_response(),
        Err(failure) => failure.into_response(),
    }
}

async fn run(
    shared: &Shared,
    confirmed: &Confirmed,
    target: Target<'_>,
    who: Operator,
    mut words: Vec<String>,
) -> Result<String, Failure> {
    let changed = || Failure::Other(Answer::new(412, CHANGED));
    let before = shared.snapshots.current();
    let (confirmation, assessed) = assess(shared, &before, target).await?;
    if confirmation.state.as_bytes() != confirmed.state {
        return Err(changed());
    }
    let action = target.map(|(action, _)| action);
    // The operator was promised a handover. The leader may know better than this sentinel whether one is possible.
    if action == Some(Action::Switchover) && assessed.as_ref().is_some_and(|(_, it)| !it.master_lost) {
        words.push("COORDINATED".to_owned());
    }
    match commands::run(shared, who, words, Some(confirmed.deadline)).await {
        Err(Failure::Refused(error)) if error.starts_with("NOGOODPRIMARY ") => return Err(changed()),
        // The events have the same reason, and show which server is the master now.
        Err(Failure::Refused(error))
            if matches!(Message::parse(&error), Some(Message::FailoverAborted { .. })) => {}
        reply => _ = reply?,
    }
    match action.zip(assessed) {
        Some((action, (group, _))) => outcome::of_group(shared, action, &before, group).await,
        None => Ok(outcome::of_fleet(shared).await),
    }
}

/// A code such as `NOGOODSLAVE` is for programs.
fn without_code(error: &str) -> &str {
    let has_code = error
        .split_once(' ')
        .is_some_and(|(word, _)| word.len() > 1 && word.bytes().all(|b| b.is_ascii_uppercase()));
    if has_code { redis_error::without_code(error) } else { error }
}
