//! Chooses how to restore, from the versions of the fleet and the user's permissions.

use super::RestoreOptions;
use crate::base::model::status::Status;
use crate::base::resp::RedisError;
use crate::client::data::connection::{Access, Connection};
use crate::client::dataset::Dataset;
use crate::client::fleet::FleetClient;
use crate::client::sentinel::client::Client;
use std::sync::Arc;

#[derive(Default)]
pub(super) struct Method {
    /// The servers stage the data and switch to it. Otherwise the command writes the keys.
    pub(super) is_atomic: bool,
    /// The sentinels know about the restore.
    pub(super) is_recorded: bool,
    /// The current data is saved for a rollback.
    pub(super) saves: bool,
    /// The protections that the user could have, but lacks.
    pub(super) warnings: Vec<String>,
}

impl Method {
    pub(super) fn choose(
        session: &FleetClient,
        status: &Status,
        dataset: &Dataset,
        access: &Arc<Access>,
        options: &RestoreOptions,
    ) -> Result<Self, String> {
        let wants_save = !options.no_save;
        let unrecorded = why_not_recorded(session, status, &dataset.name)?;
        let is_recorded = unrecorded.is_none();
        let unrecorded_warning = unrecorded
            .as_ref()
            .map(|reason| format!("the status will not show this restore, because {reason}"));
        // A switch or a saved copy would cost as much as the whole data set, however few keys are restored.
        if !options.replaces_all() {
            return Ok(Method {
                is_recorded,
                warnings: Vec::from_iter(unrecorded_warning),
                ..Method::default()
            });
        }
        let (mut is_bundled, mut may_save, mut obstacle) = (true, true, unrecorded);
        for shard in &dataset.shards {
            shard.check_serving()?;
            for instance in shard.reachable_servers() {
                let (address, mut server) = (&instance.address, Connection::new(&instance.address, access));
                if server.info()?.text("vedette_version").is_empty() {
                    is_bundled = false;
                    obstacle = Some(format!("{address} is a stock server"));
                } else if is_denied(&mut server, &["VEDETTE", "RESTORE", "STATUS"])? {
                    obstacle = Some(format!("the user lacks +vedette|restore on {address}"));
                }
            }
        }
        let Some(obstacle) = obstacle else {
            return Ok(Method { is_atomic: true, is_recorded: true, ..Method::default() });
        };
        for instance in dataset.shards.iter().flat_map(|shard| shard.reachable_servers()) {
            let mut server = Connection::new(&instance.address, access);
            may_save &= !wants_save || !is_denied(&mut server, &["REPLCONF", "capa", "eof"])?;
        }
        let warnings = [
            is_bundled.then(|| format!("the restore is not atomic, because {obstacle}")),
            unrecorded_warning,
            (!may_save)
                .then(|| "the current data is not saved, because the user lacks +replconf +psync".into()),
        ];
        Ok(Method {
            is_atomic: false,
            is_recorded,
            saves: wants_save && may_save,
            warnings: warnings.into_iter().flatten().collect(),
        })
    }
}

fn is_denied(server: &mut Connection, command: &[&str]) -> Result<bool, String> {
    Ok(server.exchange(command)?.error_kind() == Some(RedisError::NoPerm))
}

fn why_not_recorded(session: &FleetClient, status: &Status, name: &str) -> Result<Option<String>, String> {
    if status.observing {
        return Ok(Some("the sentinels only observe".to_owned()));
    }
    // No restore has the id 0, so this tests only the permission.
    let reply = Client::connect_to(session.target(), session.address())
        .and_then(|mut client| client.call_raw(&["SENTINEL", "RESTORE", "RENEW", name, "0"]))
        .map_err(|failure| failure.message)?;
    Ok((reply.error_kind() == Some(RedisError::NoPerm))
        .then(|| "the user lacks +sentinel|restore".to_owned()))
}
