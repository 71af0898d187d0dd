//! Waits for a committed durability mode to take effect, because writes are not protected before that.

use crate::base::model::durability::Durability;
use crate::base::model::message::Message;
use crate::base::model::settings::Scope;
use crate::base::model::status::{GroupStatus, Status};
use crate::client::Failure;
use crate::client::fleet::FleetClient;
use crate::monitoring::status::durability::problems;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Fails with the reason if the group, or a shard of the cluster, does not use `mode`.
pub(crate) fn wait_until_in_force(
    session: &mut FleetClient,
    scope: Scope,
    name: &str,
    mode: Durability,
) -> Result<(), Failure> {
    wait_while_pending(session, |status| pending(status, scope, name, mode).collect())
}

/// Fails with the reason if one of the selected groups uses a weaker mode than its setting.
pub(crate) fn wait_for_groups(
    session: &mut FleetClient,
    is_selected: impl Fn(&str) -> bool,
) -> Result<(), Failure> {
    let is_pending =
        |group: &&GroupStatus| group.durability.mode < group.durability.wanted && is_selected(&group.name);
    wait_while_pending(session, |status| status.groups.iter().filter(is_pending).collect())
}

fn wait_while_pending(
    session: &mut FleetClient,
    pending: impl Fn(&Status) -> Vec<&GroupStatus>,
) -> Result<(), Failure> {
    let is_refused = |group: &GroupStatus| {
        // The refusal of an earlier setting stays for a moment after the change.
        let wanted = group.durability.wanted.to_string();
        let refusal = group.durability.refusal.as_deref().and_then(Message::parse);
        matches!(refusal, Some(Message::DurabilityNotInForce { mode, .. }) if mode == wanted)
    };
    let (status, _) = session.poll(TIMEOUT, |status| pending(status).into_iter().all(is_refused))?;
    let reasons: Vec<String> = pending(&status)
        .into_iter()
        .map(|group| match problems(&group.durability).pop() {
            Some(problem) => format!("{}: {problem}", group.name),
            None => {
                format!("{}: Durability is still {}. {}", group.name, group.durability.mode, group.summary)
            }
        })
        .collect();
    if reasons.is_empty() {
        return Ok(());
    }
    Err(Failure::new(format!(
        "the setting is committed, and takes effect once this is resolved:\n  {}",
        reasons.join("\n  ")
    )))
}

/// The affected groups in which `mode` is not in force.
fn pending<'a>(
    status: &'a Status,
    scope: Scope,
    name: &str,
    mode: Durability,
) -> impl Iterator<Item = &'a GroupStatus> {
    let cluster = status.clusters.iter().find(|cluster| cluster.name == name);
    let is_affected = move |group: &&GroupStatus| match scope {
        Scope::Cluster => {
            cluster.is_some_and(|cluster| cluster.shards.iter().any(|shard| shard.name == group.name))
        }
        _ => group.name == name,
    };
    let is_pending =
        move |group: &&GroupStatus| (group.durability.mode, group.durability.wanted) != (mode, mode);
    status.groups.iter().filter(is_affected).filter(is_pending)
}
