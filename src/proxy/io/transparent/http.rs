//! `--http`: metrics and health checks. They reveal no names, addresses or data, so they need no login.

use super::{Context, metrics};
use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use std::io;
use std::sync::Arc;
use tokio::net::TcpListener;

pub(super) const CONNECTIONS_MAX: usize = 32;

pub(super) fn start(socket: std::net::TcpListener, context: Arc<Context>) -> io::Result<()> {
    let router = Router::new()
        .route("/metrics", get(metrics))
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(readiness))
        .with_state(context);
    tokio::spawn(crate::io::net::http::serve_router(TcpListener::from_std(socket)?, router, CONNECTIONS_MAX));
    Ok(())
}

async fn metrics(State(context): State<Arc<Context>>) -> Response {
    // Counting the descriptors of many clients would delay discovery, which runs on this thread.
    match tokio::task::spawn_blocking(move || metrics::text(&context)).await {
        Ok(Ok(text)) => ([(header::CONTENT_TYPE, prometheus::TEXT_FORMAT)], text).into_response(),
        Ok(Err(error)) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
        Err(_) => StatusCode::SERVICE_UNAVAILABLE.into_response(),
    }
}

async fn readiness(State(context): State<Arc<Context>>) -> (StatusCode, String) {
    match context.unready_reason() {
        None => (StatusCode::OK, "ready\n".to_owned()),
        Some(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}
