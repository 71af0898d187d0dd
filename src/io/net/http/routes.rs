//! HTTP routes. Every error response is small and contains a readable message.

use super::access::{self, HttpAuth};
use super::checks::{alive, master, ready, replica};
use super::commands::ActionRequest;
use super::snapshots::{Form, Snapshots};
use super::stream::{self, STREAMS_MAX};
use super::{Live, actions, page};
use crate::base::model::status::Status;
use crate::monitoring::status::health::Answer;
use crate::monitoring::status::status_page;
use axum::extract::{FromRef, Path, Query, Request, State};
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodRouter, get};
use axum::{Json, Router};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::{Mutex, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

#[derive(Clone)]
pub(super) struct Shared {
    pub(super) snapshots: Arc<Snapshots>,
    pub(super) live: Option<Live>,
    policy: HeaderValue,
    streams: Arc<Semaphore>,
    stop: CancellationToken,
    pub(super) auth: Arc<HttpAuth>,
    pub(super) action_requests: mpsc::Sender<ActionRequest>,
    /// CSRF token, generated at every start.
    pub(super) token: Arc<str>,
    /// The origin of the times in confirmations.
    pub(super) started: Instant,
    /// Held during a query of the sentinel loop, so that viewers cannot fill the queue of actions.
    pub(super) query_turn: Arc<Mutex<()>>,
}

/// Lets handlers extract an [`access::Operator`].
impl FromRef<Shared> for Arc<HttpAuth> {
    fn from_ref(shared: &Shared) -> Self {
        shared.auth.clone()
    }
}

pub(super) type Parameters = Query<BTreeMap<String, String>>;

pub(super) fn router(
    snapshots: Arc<Snapshots>,
    live: Option<Live>,
    auth: Arc<HttpAuth>,
    asks: mpsc::Sender<ActionRequest>,
    stop: CancellationToken,
) -> Router {
    let policy = HeaderValue::from_str(&status_page::content_security_policy())
        .unwrap_or(HeaderValue::from_static("default-src 'none'"));
    let shared = Shared {
        snapshots,
        live,
        policy,
        streams: Arc::new(Semaphore::new(STREAMS_MAX)),
        stop,
        auth,
        action_requests: asks,
        token: token(),
        started: Instant::now(),
        query_turn: Arc::default(),
    };
    let shown = Router::new()
        .route("/", with_method_fallbacks(get(page::document)))
        .route("/page/content", with_method_fallbacks(get(page::content)))
        .route("/page/confirmation", with_method_fallbacks(get(page::confirmation)))
        .route("/status.json", with_method_fallbacks(get(status)))
        .route("/api/v1/status", with_method_fallbacks(get(status)))
        .route("/api/v1/clusters", with_method_fallbacks(get(clusters)))
        .route("/api/v1/clusters/{name}", with_method_fallbacks(get(cluster)))
        .route("/api/v1/incidents", with_method_fallbacks(get(incidents)))
        .route("/api/v1/incidents/{id}", with_method_fallbacks(get(incident)))
        .route("/api/incidents", with_method_fallbacks(get(incidents)))
        .route("/api/incidents/{id}", with_method_fallbacks(get(incident)))
        .route("/metrics", with_method_fallbacks(get(metrics)))
        .route("/events", with_method_fallbacks(get(events)))
        .layer(middleware::from_fn_with_state(shared.clone(), require_view_access));
    Router::new()
        .merge(shown)
        .merge(actions::router())
        // Load balancers use different methods: HAProxy's httpchk defaults to OPTIONS.
        .route("/healthz", get(alive).options(alive).fallback(wrong_method))
        .route("/readyz", get(ready).options(ready).fallback(wrong_method))
        .route("/master/{group}", get(master).options(master).fallback(wrong_method))
        .route("/replica/{group}", get(replica).options(replica).fallback(wrong_method))
        .fallback(not_found)
        .layer(middleware::from_fn(reject_body))
        .layer(middleware::map_response_with_state(shared.clone(), add_security_headers))
        .with_state(shared)
}

fn with_method_fallbacks(methods: MethodRouter<Shared>) -> MethodRouter<Shared> {
    methods.options(allowed).fallback(wrong_method)
}

async fn status(State(shared): State<Shared>) -> Response {
    let text = shared.snapshots.text(Form::Json).await;
    rendered("status", text.map(|text| ([(header::CONTENT_TYPE, "application/json")], text)))
}

pub(super) fn rendered(what: &str, result: Result<impl IntoResponse, String>) -> Response {
    match result {
        Ok(document) => document.into_response(),
        Err(error) => answer(Answer::new(500, format!("The {what} cannot be rendered: {error}."))),
    }
}

async fn clusters(State(shared): State<Shared>) -> Response {
    rendered("clusters", shared.snapshots.render_with(|status| Json(&status.clusters).into_response()).await)
}

async fn cluster(State(shared): State<Shared>, Path(name): Path<String>) -> Response {
    let find = move |status: &Status| match status.clusters.iter().find(|cluster| cluster.name == name) {
        Some(cluster) => Json(cluster).into_response(),
        None => answer(Answer::new(404, "No cluster has this name; /api/v1/clusters lists them.")),
    };
    rendered("cluster", shared.snapshots.render_with(find).await)
}

/// Lists all incidents, newest first, or those of one group.
async fn incidents(State(shared): State<Shared>, Query(parameters): Parameters) -> Response {
    let list = shared.snapshots.render_with(move |status| incident_list(status, parameters.get("group")));
    rendered("incidents", list.await)
}

fn incident_list(status: &Status, group: Option<&String>) -> Response {
    if let Some(name) = group
        && !status.groups.iter().any(|group| group.name == *name)
    {
        return answer(Answer::new(404, "No group with this name is monitored."));
    }
    let chosen: Vec<_> = status.incidents.iter().filter(|i| group.is_none_or(|g| i.group == *g)).collect();
    Json(chosen).into_response()
}

async fn incident(State(shared): State<Shared>, Path(id): Path<String>) -> Response {
    match shared.snapshots.current().incidents.iter().find(|incident| incident.id == id) {
        Some(incident) => Json(incident).into_response(),
        None => answer(Answer::new(404, "No incident of this id is stored; /api/incidents lists them.")),
    }
}

async fn metrics(State(shared): State<Shared>) -> Response {
    let text = shared.snapshots.text(Form::Metrics).await;
    let content_type = [(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")];
    rendered("metrics", text.map(|text| (content_type, text)))
}

async fn events(State(shared): State<Shared>, Query(parameters): Parameters) -> Response {
    // An open page of an earlier release asks for a view, and reloads when that is refused.
    if parameters.contains_key("view") {
        return answer(Answer::new(400, "'view' is not a parameter of /events."));
    }
    match shared.streams.clone().try_acquire_owned() {
        Ok(permit) => stream::answer(shared.snapshots, shared.stop, permit),
        Err(_) => {
            let full = Answer::new(
                503,
                format!("The limit of {STREAMS_MAX} event streams is reached; try again later."),
            );
            ([(header::RETRY_AFTER, "10")], answer(full)).into_response()
        }
    }
}

async fn allowed() -> Response {
    (StatusCode::NO_CONTENT, [(header::ALLOW, "GET, HEAD, OPTIONS")]).into_response()
}

/// If the system RNG fails, the token is empty and all browser actions are denied.
fn token() -> Arc<str> {
    let mut bytes = [0_u8; 24];
    match getrandom::fill(&mut bytes) {
        Ok(()) => hex::encode(bytes).into(),
        Err(_) => "".into(),
    }
}

async fn wrong_method(method: Method) -> Response {
    let refused = Answer::new(
        405,
        format!(
            "{method} does nothing at this path; use GET. Actions are POSTs to /api/v1/groups/NAME/ACTION."
        ),
    );
    ([(header::ALLOW, "GET, HEAD, OPTIONS")], answer(refused)).into_response()
}

async fn not_found() -> Response {
    answer(Answer::new(
        404,
        "There is nothing here. There are /, /status.json, /metrics, /healthz, /readyz, /api/incidents, /api/v1/clusters, /api/v1/groups/NAME/ACTION, /master/NAME, /replica/NAME and /events.",
    ))
}

pub(super) fn answer(answer: Answer) -> Response {
    let code = StatusCode::from_u16(answer.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    (code, Json(answer.body)).into_response()
}

/// Middleware that requires view access for the routes that show the fleet.
async fn require_view_access(State(shared): State<Shared>, request: Request, next: Next) -> Response {
    let (parts, body) = request.into_parts();
    match shared.auth.may_look(&parts.headers, access::address(&parts)) {
        Ok(()) => next.run(Request::from_parts(parts, body)).await,
        Err(denial) => denial.into_response(),
    }
}

/// No route reads a body, so a request with one is rejected.
async fn reject_body(request: Request, next: Next) -> Response {
    let length = request.headers().get(header::CONTENT_LENGTH).is_some_and(|length| length != "0");
    if length || request.headers().contains_key(header::TRANSFER_ENCODING) {
        let refused = Answer::new(413, "A body is not expected here.");
        return ([(header::CONNECTION, "close")], answer(refused)).into_response();
    }
    next.run(request).await
}

async fn add_security_headers(State(shared): State<Shared>, mut response: Response) -> Response {
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_SECURITY_POLICY, shared.policy);
    for (name, value) in [
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
        (header::CACHE_CONTROL, "no-store"),
        (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    response
}
