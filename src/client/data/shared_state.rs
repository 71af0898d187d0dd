//! Reads the shared users and settings of a group or cluster, for a backup or an archive.
//!
//! Only bundled servers give out password hashes, and only the sentinels know the settings of stock servers.

use super::connection::{Access, Connection, NodeInfo, RequestError};
use crate::base::model::shared_state::{REPLCONF_OPTION, Revision, ServerReport, SharedState, SharedStatus};
use crate::base::model::status::GroupStatus;
use crate::base::resp::{RedisError, Reply};
use crate::data::backup::SharedRecord;
use std::collections::BTreeMap;
use std::sync::Arc;

enum Answer {
    State(SharedState),
    Denied,
    /// A stock server, or a release without shared state.
    Unsupported,
}

/// The revision that the status shows, or 0 if nothing is shared.
pub(crate) fn revision(groups: &[&GroupStatus]) -> Revision {
    groups.iter().map(|group| group.differences.revision).max().unwrap_or(0)
}

/// `status` is the reply to `SENTINEL SHARED STATUS`, unless that was refused. A missing permission gives an
/// incomplete record. After an error, another attempt may succeed.
pub(crate) fn read(
    status: Option<&Reply>,
    groups: &[&GroupStatus],
    access: &Arc<Access>,
) -> Result<SharedRecord, String> {
    let status = status.map(parse_status).transpose()?;
    let wanted = status.as_ref().map_or_else(|| revision(groups), |status| status.revision);
    if wanted < revision(groups) {
        return Err("the sentinel does not have the latest shared users and settings yet".to_owned());
    }
    let may_have_users =
        status.as_ref().map_or(wanted > 0, |it| !it.users.is_empty() || !it.deleted_users.is_empty());
    let masters = groups.iter().map(|group| &group.master);
    let replicas = groups.iter().flat_map(|group| &group.replicas).filter(|replica| replica.reachable);
    let (mut is_denied, mut outage) = (false, None);
    for server in masters.chain(replicas) {
        match ask(&mut Connection::new(&server.address, access)) {
            Ok(Answer::State(state)) if state.revision >= wanted => return Ok(SharedRecord::of(&state)),
            Ok(Answer::State(_)) => outage = Some(format!("{} lacks the latest change", server.address)),
            Ok(Answer::Denied) => is_denied = true,
            Ok(Answer::Unsupported) if !may_have_users => break,
            Ok(Answer::Unsupported) => {}
            Err(error) => outage = Some(error),
        }
        if is_denied {
            break;
        }
    }
    let mut record = SharedRecord::empty();
    record.revision = wanted;
    record.settings = status.map(|status| status.settings).or((wanted == 0).then(BTreeMap::new));
    if may_have_users && is_denied {
        record.users = None;
    } else if let Some(error) = outage.filter(|_| may_have_users) {
        return Err(format!("cannot read the shared users: {error}"));
    }
    Ok(record)
}

fn parse_status(reply: &Reply) -> Result<SharedStatus, String> {
    serde_json::from_slice(reply.as_bytes().unwrap_or_default())
        .map_err(|_| "the sentinel's reply to SENTINEL SHARED STATUS is invalid".to_owned())
}

/// `None` if the server has no shared state, as a stock server.
pub(crate) fn server_report(server: &mut Connection) -> Result<Option<ServerReport>, RequestError> {
    Ok(report_in(&server.info_section("vedette")?))
}

fn report_in(info: &NodeInfo) -> Option<ServerReport> {
    serde_json::from_str(info.text("vedette_shared")).ok()
}

fn ask(server: &mut Connection) -> Result<Answer, String> {
    let info = server.info_section("vedette")?;
    let request = match report_in(&info) {
        None => return Ok(Answer::Unsupported),
        // An empty state needs no permission.
        Some(report) if report.revision == 0 => return Ok(Answer::State(SharedState::default())),
        // This form also answers `masteruser`.
        Some(_) => ["REPLCONF", REPLCONF_OPTION, "0"],
    };
    match server.exchange(&request)? {
        Reply::Error(error) if RedisError::of(&error).is_permanent() => Ok(Answer::Denied),
        Reply::Error(error) => Err(server.describe_refusal(&request, &error)),
        reply if reply.is_ok() => Err(format!("{} is not supervised", server.address)),
        reply => SharedState::decode(reply.as_bytes().unwrap_or_default()).map(Answer::State),
    }
}
