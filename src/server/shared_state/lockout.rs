//! Refuses an ACL change that would lock out the sentinels or the other servers. Only access that works now is
//! protected, so a change that repairs a part of it is always allowed.

use super::Peers;
use super::definition::Definition;
use super::users::{Updates, resolve};
use crate::base::config::Secret;
use crate::base::model::shared_state::{SharedUser, UserRequest};
use crate::base::session::SessionId;
use crate::base::session::login::Login;
use crate::server::context::Context;
use crate::server::supervision::state::commands::VEDETTE;
use std::collections::BTreeMap;

const REPLICATION_COMMANDS: [&str; 3] = ["ping", "replconf", "psync"];
/// The cluster bus and slot moves use the login of replication.
const CLUSTER_COMMANDS: [&str; 2] = ["replconf|vedette-bus", "replconf|vedette-import"];
/// Supervision works without these subcommands.
const OPTIONAL: [&str; 7] = [
    "vedette|check",
    "vedette|drill",
    "vedette|proxy",
    "vedette|restore",
    "vedette|shareusers",
    "vedette|takeover",
    "vedette|verify",
];

/// The credentials with which sentinels would log in now, by their links. A link may have used earlier ones.
pub(super) type SentinelLogins = BTreeMap<SessionId, Login>;

/// The error is the reply for the client.
pub(super) fn check(
    cx: &Context,
    peers: Peers<'_>,
    current: &SentinelLogins,
    updates: &Updates,
) -> Result<(), String> {
    let orders = VEDETTE.subcommands.iter().map(|row| row.spec.name).filter(|name| !OPTIONAL.contains(name));
    let commands: Vec<&str> = ["ping", "info"].into_iter().chain(orders).collect();
    let loss_of = |id: SessionId| {
        let link = login_of(cx, id)?;
        let loss = lost_access(cx, updates, &link, &commands)?;
        let keeps_access =
            current.get(&id).is_some_and(|next| may_replace(cx, updates, &link, next, &commands));
        (!keeps_access).then_some(loss)
    };
    if let Some(loss) = peers.supervisor.fleet_sessions().find_map(loss_of) {
        return Err(format!(
            "ERR this change would lock out the sentinels: {loss}; first change the group's auth-user or \
             auth-pass, or use `vedette rotate`"
        ));
    }
    check_protected_mode(cx, peers, updates)?;
    check_replication(cx, peers, updates)
}

/// Whether `next` logs in after the updates, and may then run those of the commands that `old` may run now.
fn may_replace(cx: &Context, updates: &Updates, old: &Login, next: &Login, commands: &[&str]) -> bool {
    let (auth, acl) = (&cx.hub.auth, &cx.hub.auth.acl);
    updates.get(&next.user).map_or(acl.user(&next.user), Option::as_ref).is_some_and(|user| {
        auth.accepts_login(user, next)
            && commands.iter().all(|command| acl.may_run(user, command) || !acl.allows(&old.user, command))
    })
}

/// Without a password for `default`, protected mode refuses every user of another machine.
fn check_protected_mode(cx: &Context, peers: Peers<'_>, updates: &Updates) -> Result<(), String> {
    let opens =
        updates.get("default").and_then(Option::as_ref).is_some_and(|it| it.enabled && it.no_password);
    let replicas = peers.replication.replicas().listed().map(|replica| replica.session);
    let mut sessions = peers.supervisor.fleet_sessions().chain(replicas).filter_map(|id| cx.hub.session(id));
    if opens
        && cx.config.protected_mode
        && cx.hub.auth.is_required()
        && sessions.any(|session| !session.peer.ip().to_canonical().is_loopback())
    {
        return Err("ERR this change would lock out the sentinels and replicas of other machines: protected mode \
                    refuses them if the default user has no password; keep one, or first set protected-mode no on \
                    every server, and in its file"
            .to_owned());
    }
    Ok(())
}

/// Checks the change of another server, which does not know this one's `masteruser`, `masterauth` and
/// `protected-mode`.
pub(crate) fn check_request(cx: &Context, peers: Peers<'_>, request: &UserRequest) -> Result<(), String> {
    let logins = replication_logins(cx, peers);
    let updates = logins.iter().map(|login| login.user.as_str()).chain(["default"]).filter_map(|name| {
        let (name, value) = request.users.get_key_value(name)?;
        let user = match value.as_ref()? {
            SharedUser::Rules(text) => Some(resolve(cx, Definition::decode(name, text).ok()?)),
            SharedUser::Deleted { .. } => None,
        };
        Some((name.clone(), user))
    });
    let updates = updates.collect();
    check_protected_mode(cx, peers, &updates).and_then(|()| check_replication(cx, peers, &updates))
}

fn replication_logins(cx: &Context, peers: Peers<'_>) -> Vec<Login> {
    let password = cx.config.masterauth.as_ref().map(Secret::expose_bytes);
    let mut servers =
        vec![Login::new(cx.config.masteruser.as_deref().unwrap_or("default"), password.as_deref())];
    // The servers of a group normally have the same masterauth, which is more current than the login of an old link.
    if password.is_none() {
        let members = &peers.replication.supervision().set;
        let replicas = peers.replication.replicas().listed().filter(|it| members.contains(&it.address));
        servers.extend(replicas.filter_map(|replica| login_of(cx, replica.session)));
    }
    servers
}

fn check_replication(cx: &Context, peers: Peers<'_>, updates: &Updates) -> Result<(), String> {
    let in_cluster = CLUSTER_COMMANDS.into_iter().filter(|_| cx.config.cluster.enabled);
    let commands = Vec::from_iter(REPLICATION_COMMANDS.into_iter().chain(in_cluster));
    match replication_logins(cx, peers).iter().find_map(|login| lost_access(cx, updates, login, &commands)) {
        None => Ok(()),
        Some(loss) => Err(format!(
            "ERR this change would lock out replication: {loss}; first change masteruser or masterauth on every \
             server, or use `vedette rotate`"
        )),
    }
}

fn login_of(cx: &Context, id: SessionId) -> Option<Login> {
    cx.hub.session(id).map(|session| cx.hub.login_of(session))
}

fn lost_access(cx: &Context, updates: &Updates, login: &Login, commands: &[&str]) -> Option<String> {
    let (auth, name) = (&cx.hub.auth, &login.user);
    let old = auth.acl.user(name).filter(|user| auth.accepts_login(user, login))?;
    let Some(new) = updates.get(name)?.as_ref().filter(|user| user.enabled) else {
        return Some(format!("the user '{name}' would be deleted or off"));
    };
    if !auth.accepts_login(new, login) {
        return Some(format!("the user '{name}' would no longer accept the login that is in use"));
    }
    let lost =
        commands.iter().find(|command| auth.acl.may_run(old, command) && !auth.acl.may_run(new, command))?;
    let rule = if CLUSTER_COMMANDS.contains(lost) { "replconf" } else { lost };
    Some(format!("the user '{name}' needs +{rule}"))
}
