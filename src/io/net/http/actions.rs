//! HTTP actions. Each path maps to one SENTINEL command, which is passed to the sentinel loop and answered
//! once it commits. This module only builds the command's arguments. The status page
//! adds its confirmation, which [`page`] checks.
//!
//! Only a user with the `act` right is allowed. A browser request must also carry the status page's CSRF
//! token. Every action is a POST without a body, so reloading a page never repeats it.

use super::access::{Denial, Operator};
use super::commands;
use super::page::{self, Confirmed};
use super::routes::{Parameters, Shared, answer};
use crate::monitoring::status::health::Answer;
use crate::monitoring::status::status_page::Action;
use axum::Router;
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, Method, header};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use std::collections::BTreeMap;
use subtle::ConstantTimeEq;

const TOKEN_HEADER: &str = "x-vedette-token";

pub(super) fn router() -> Router<Shared> {
    Router::new()
        .route("/api/v1/groups/{group}/{action}", post(on_group).fallback(reject_non_post))
        .route("/api/v1/fleet/acknowledge", post(on_fleet).fallback(reject_non_post))
}

/// Explains the API to a user who opens an action path in a browser.
async fn reject_non_post(method: Method) -> Response {
    let text = format!(
        "{method} does nothing here: an action is a POST by a user who may act. POST /api/v1/groups/NAME/ with \
         switchover (?to=HOST:PORT&force=yes), pause (?seconds=600&reason=TEXT), resume or acknowledge, and \
         POST /api/v1/fleet/acknowledge."
    );
    ([(header::ALLOW, "POST")], answer(Answer::new(405, text))).into_response()
}

/// CSRF check: a request with browser headers must carry the token from our own page.
fn passes_csrf_check(shared: &Shared, headers: &HeaderMap) -> bool {
    let browser = ["origin", "sec-fetch-site", "sec-fetch-mode", "referer"];
    match headers.get(TOKEN_HEADER) {
        Some(_) if shared.token.is_empty() => false,
        Some(shown) => bool::from(shown.as_bytes().ct_eq(shared.token.as_bytes())),
        None => !browser.iter().any(|name| headers.contains_key(*name)),
    }
}

async fn on_group(
    State(shared): State<Shared>,
    Path((group, action)): Path<(String, String)>,
    Query(parameters): Parameters,
    who: Operator,
    headers: HeaderMap,
) -> Response {
    if !passes_csrf_check(&shared, &headers) {
        return Denial::Foreign.into_response();
    }
    let args = match command_args(&group, &action, &parameters, &who.name) {
        Ok(args) => args,
        Err(refused) => return answer(refused),
    };
    match Confirmed::of(&shared, &headers) {
        Some(confirmed) => {
            let target = Action::named(&action).map(|action| (action, group.as_str()));
            page::act(&shared, confirmed, target, who, args).await
        }
        None => submit(&shared, who, args).await,
    }
}

async fn on_fleet(State(shared): State<Shared>, who: Operator, headers: HeaderMap) -> Response {
    if !passes_csrf_check(&shared, &headers) {
        return Denial::Foreign.into_response();
    }
    let args = ["SENTINEL", "ACKNOWLEDGE", "*"].map(str::to_owned).to_vec();
    match Confirmed::of(&shared, &headers) {
        Some(confirmed) => page::act(&shared, confirmed, None, who, args).await,
        None => submit(&shared, who, args).await,
    }
}

/// Builds the command for this action, or the error response.
fn command_args(
    group: &str,
    action: &str,
    parameters: &BTreeMap<String, String>,
    who: &str,
) -> Result<Vec<String>, Answer> {
    let known: &[&str] = match action {
        "switchover" => &["to", "force"],
        "pause" => &["seconds", "reason"],
        "resume" | "acknowledge" => &[],
        _ => {
            let text = "Unknown action. Use switchover, pause, resume or acknowledge.";
            return Err(Answer::new(404, text));
        }
    };
    if let Some(unknown) = parameters.keys().find(|name| !known.contains(&name.as_str())) {
        let name: String = unknown.chars().filter(|c| !c.is_control()).take(40).collect();
        return Err(Answer::new(400, format!("'{action}' has no parameter '{name}'.")));
    }
    let mut args = vec!["SENTINEL".to_owned()];
    let mut push = |more: &[&str]| args.extend(more.iter().map(|word| (*word).to_owned()));
    match action {
        "switchover" => {
            push(&["FAILOVER", group]);
            if let Some(to) = parameters.get("to") {
                let to: crate::base::model::Address =
                    to.parse().map_err(|error| Answer::new(400, format!("'to': {error}.")))?;
                push(&["TO", &to.host, &to.port.to_string()]);
            }
            match parameters.get("force").map(String::as_str) {
                None | Some("no") => {}
                Some("yes") => push(&["FORCE"]),
                Some(_) => return Err(Answer::new(400, "'force' must be 'yes' or 'no'.")),
            }
        }
        "pause" => {
            let seconds: u64 = match parameters.get("seconds") {
                Some(text) => text.parse().map_err(|_| Answer::new(400, "'seconds' must be an integer."))?,
                None => 3600,
            };
            push(&["PAUSE", group, "FOR", &seconds.to_string(), "OWNER", who]);
            if let Some(reason) = parameters.get("reason").filter(|reason| !reason.is_empty()) {
                push(&["REASON", reason]);
            }
        }
        "resume" => push(&["RESUME", group]),
        _ => push(&["ACKNOWLEDGE", group]),
    }
    Ok(args)
}

async fn submit(shared: &Shared, who: Operator, args: Vec<String>) -> Response {
    match commands::run(shared, who, args, None).await {
        Ok(text) => axum::Json(serde_json::json!({ "ok": true, "answer": text })).into_response(),
        Err(failure) => failure.into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command_line(action: &str, parameters: &[(&str, &str)]) -> Result<String, u16> {
        let parameters = parameters.iter().map(|(n, v)| ((*n).to_owned(), (*v).to_owned())).collect();
        command_args("m", action, &parameters, "ann").map(|args| args.join(" ")).map_err(|answer| answer.code)
    }

    #[test]
    fn each_action_is_one_command() {
        for (action, parameters, wanted) in [
            ("switchover", &[][..], Ok("SENTINEL FAILOVER m")),
            ("switchover", &[("to", "[::1]:7"), ("force", "no")], Ok("SENTINEL FAILOVER m TO ::1 7")),
            ("switchover", &[("force", "yes")], Ok("SENTINEL FAILOVER m FORCE")),
            ("switchover", &[("force", "maybe")], Err(400)),
            ("switchover", &[("to", "nowhere")], Err(400)),
            ("switchover", &[("top", "h:1")], Err(400)),
            (
                "pause",
                &[("seconds", "60"), ("reason", "new disk")],
                Ok("SENTINEL PAUSE m FOR 60 OWNER ann REASON new disk"),
            ),
            ("pause", &[("seconds", "soon")], Err(400)),
            ("resume", &[], Ok("SENTINEL RESUME m")),
            ("acknowledge", &[], Ok("SENTINEL ACKNOWLEDGE m")),
            ("remove", &[], Err(404)),
        ] {
            assert_eq!(
                command_line(action, parameters),
                wanted.map(str::to_owned),
                "{action} {parameters:?}"
            );
        }
    }
}
