//! End-to-end tests of authentication, TLS, secrets and addresses, with redis-server, redis-cli and per-test
//! certificates.

mod acl;
mod addresses;
mod audit_log;
mod categories;
mod connection_limits;
mod fleet_logins;
mod fresh_login;
mod group_passwords;
mod internal_commands;
mod metadata;
mod moved_name;
mod one;
mod open_lookups;
mod own_settings;
mod rotation;
mod rotation_hosts;
mod rotation_scope;
mod saved_files;
mod secret_warnings;
mod secrets;
mod sentinel_users;
mod server_secrets;
mod shared_users;
mod slow_handshake;
mod tls_agent;
mod tls_fleet;
mod tls_openssl;
mod tls_peers;
mod tls_server;
mod tls_tools;
mod user_files;
mod users_against_redis;

use vedette::base::resp::Reply;

/// Flattens a reply to text, with a space after each array element.
pub fn flat(reply: &Reply) -> String {
    match reply {
        Reply::Array(items) => items.iter().map(|item| flat(item) + " ").collect(),
        Reply::Error(text) => text.clone(),
        Reply::Integer(number) => number.to_string(),
        reply => reply.as_str().unwrap_or_default().to_owned(),
    }
}
