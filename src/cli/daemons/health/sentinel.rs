//! Readiness of a sentinel: it counts towards the majority, so another sentinel may be stopped.

use super::Verdict;
use super::connection::{Connection, Endpoint, Login, local_address};
use crate::base::config::sentinel::SentinelConfig;
use crate::base::model::status::Status;

pub(super) fn endpoint(config: &SentinelConfig) -> Result<Endpoint, String> {
    match config.tls_server().filter(|_| config.port == 0) {
        None => Ok(Endpoint::Tcp(local_address(&config.bind.0, config.port))),
        Some(files) => {
            let identity = config.tls_client_cert_file.as_ref().zip(config.tls_client_key_file.as_ref());
            Endpoint::own_tls(local_address(&config.bind.0, config.tls_port), &files, identity)
        }
    }
}

pub(super) fn ready(config: &SentinelConfig, endpoint: &Endpoint) -> Verdict {
    let inline = &config.inline;
    let logins = [
        Login::new(None, config.requirepass_file.as_deref(), inline.requirepass.as_ref())?,
        Login::new(
            config.sentinel_user.as_ref(),
            config.sentinel_pass_file.as_deref(),
            inline.sentinel_pass.as_ref(),
        )?,
        Login::from_variables()?,
    ];
    let logins: Vec<Login> = logins.into_iter().flatten().collect();
    let text = Connection::open(endpoint)?.query(&["SENTINEL", "STATUS"], &logins);
    let status: Status = serde_json::from_str(&text.map_err(|why| format!("not ready: {why}"))?)
        .map_err(|error| format!("not ready: its status cannot be read ({error})"))?;
    let id = status.node;
    if status.removed {
        Err(format!("not ready: sentinel {id} was removed from the fleet"))
    } else if !status.fresh {
        Err(format!("not ready: sentinel {id} has no contact with a majority of the sentinels"))
    } else if status.is_standby_sentinel(id) {
        Ok(format!("ready: sentinel {id} is in the standby site and in contact with the majority"))
    } else if status.peers.iter().any(|peer| peer.id == id && peer.learner) {
        Err(format!("not ready: sentinel {id} is not a voter yet"))
    } else {
        Ok(format!("ready: sentinel {id} is a voter and in contact with the majority"))
    }
}
