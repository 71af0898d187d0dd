//! Alerting and monitoring tests with real Alertmanager, Prometheus, promtool and HAProxy, and with failing
//! webhook receivers.

mod alertmanager;
mod bodies;
mod hanging;
mod haproxy;
mod held;
mod prometheus;
mod receiver;
mod sentinel_problems;
mod servers;
mod settings;
mod tools;
mod unjoined;
mod webhooks;
