//! Alerting and monitoring tests with real Alertmanager, Prometheus, promtool and HAProxy, and with failing
//! webhook receivers.

mod prometheus;
mod alertmanager;
mod bodies;
mod hanging;
mod haproxy;
mod held;
mod receiver;
mod settings;
mod tools;
mod webhooks;
