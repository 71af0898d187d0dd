//! Queries a sentinel for the master of a group.

use crate::base::model::Address;
use crate::base::model::recovery::REMEDY;
use crate::base::resp::RedisError;
use crate::io::net::client::Client;
use std::time::Duration;

/// Whether the sentinel monitors `group`, or `None` if the query fails.
pub(crate) async fn monitors_group(client: &mut Client, group: &str, deadline: Duration) -> Option<bool> {
    let reply = client.call(&["SENTINEL", "MASTER", group], deadline).await.ok()?;
    match reply.error_kind() {
        Some(kind) => (kind == RedisError::NoSuchMaster).then_some(false),
        None => Some(true),
    }
}

/// Returns the master's address. The error is the sentinel's error reply or a description of the failure.
pub(crate) async fn master_of(
    client: &mut Client,
    group: &str,
    deadline: Duration,
) -> Result<Address, String> {
    let reply = client.call(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", group], deadline).await;
    let reply = reply.map_err(|error| error.to_string())?;
    if let Some(error) = reply.error() {
        return Err(error.to_owned());
    }
    let unknown = || format!("it reports no master for '{group}'");
    let Some([host, port]) = reply.as_array() else {
        // The nil reply is the same for an unknown group and for a group without a known master, but an
        // operator needs to know which applies.
        return Err(match monitors_group(client, group, deadline).await {
            Some(false) => format!("it knows no group named '{group}'"),
            _ => format!(
                "it reports no master for '{group}': it has lost contact with the majority of sentinels, \
                 or there is none yet; {REMEDY}"
            ),
        });
    };
    let host = host.as_str().ok_or_else(unknown)?;
    let port = port.as_integer().and_then(|port| u16::try_from(port).ok()).ok_or_else(unknown)?;
    Ok(Address::new(host, port))
}
