//! End-to-end tests of authentication, TLS, secrets and addresses, with redis-server, redis-cli and per-test
//! certificates.

mod acl;
mod addresses;
mod categories;
pub mod certificates;
mod metadata;
mod moved_name;
mod one;
mod own_settings;
mod rotation;
mod secrets;
mod server_secrets;
mod slow_handshake;
mod tls_agent;
mod tls_fleet;
mod tls_openssl;
mod tls_peers;
mod tls_server;
mod tls_tools;

use std::process::Command;
use vedette::resp::Reply;

/// What redis-cli prints for one command, errors included.
pub fn redis_cli(port: u16, flags: &[String], args: &[&str]) -> String {
    let output = Command::new("redis-cli")
        .args(["-h", "127.0.0.1", "-p", &port.to_string()])
        .args(flags)
        .args(args)
        .output()
        .unwrap_or_else(|error| panic!("redis-cli cannot be run: {error}; install the package redis-tools"));
    let text = [output.stdout, output.stderr].concat();
    String::from_utf8_lossy(&text).trim_end().to_owned()
}

/// Flattens a reply to text, with a space after each array element.
pub fn flat(reply: &Reply) -> String {
    match reply {
        Reply::Array(items) => items.iter().map(|item| flat(item) + " ").collect(),
        Reply::Error(text) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        reply => reply.as_str().unwrap_or_default().to_owned(),
    }
}
