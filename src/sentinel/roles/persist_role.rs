//! Completes a role change on a stock server by rewriting its configuration file, as Redis Sentinel does.
//!
//! A server starts in the role that its file gives. With a stale role there, a power cut after a failover
//! would make every server sync from the old master and lose the writes since. Invariant: no file records a
//! switchover's ping period or the managed `min-replicas-to-write`. A refusal is not fatal, since a server without a
//! file has nothing to persist.

use super::min_replicas::set_min_replicas;
use crate::base::model::Address;
use crate::sentinel::ledger::Managed;
use crate::sentinel::monitor::request::Request;
use crate::sentinel::rule::{GroupView, Output};

/// Sends CONFIG REWRITE. Call it right after a role command on the same connection, or when the server
/// already shows its role. Returns false if it must be called again.
pub(crate) fn persist_role(view: &GroupView, out: &mut Output, address: &Address) -> bool {
    // During a migration, a group has both kinds. A bundled server stores its role itself, and cannot write its file.
    if view.is_bundled(address) {
        return true;
    }
    let overridden = view.group.managed.get(address).filter(|managed| managed.own != managed.value).cloned();
    if let Some(managed) = &overridden {
        set_min_replicas(view, out, address, managed.own);
    }
    // A server that was unreachable at the end of a switchover still has its PINGs suspended.
    let was_master = view.group.may_restart_as_master(address) || view.group.managed.contains_key(address);
    if was_master && view.group.settings.manage_min_replicas {
        out.send(view, address, Request::SetPingPeriod);
    }
    let sent = out.send(view, address, Request::RewriteConfig);
    // A restarted master may have no replica yet.
    let is_same_process =
        |it: &Managed| view.info(address).is_some_and(|info| info.run_id.as_ref() == Some(&it.run_id));
    let is_master = *address == view.group.master && !view.group.failing_over();
    if let Some(managed) = overridden.filter(|it| is_master && is_same_process(it)) {
        set_min_replicas(view, out, address, managed.value);
    }
    sent
}
