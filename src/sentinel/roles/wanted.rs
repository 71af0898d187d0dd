//! The states that the leader can want a server in, and the commands that lead to each.
//!
//! A bundled server gets `VEDETTE` commands, and refuses those of an earlier epoch. A stock server knows no epochs, and
//! gets `SLAVEOF` and `CLIENT PAUSE`.
//!
//! A stock master that becomes a replica answers its clients with `UNBLOCKED` and `READONLY`. Job workers exit on an error
//! but reconnect after a close, so `CLIENT KILL` follows in the same pipeline. The server runs both commands before it
//! writes any reply. MULTI would add nothing, and a denied or renamed `CLIENT` would abort the demotion with it.

use super::table::switched_failover;
use crate::base::model::{Address, Epoch};
use crate::base::stdx::time::Duration;
use crate::sentinel::monitor::durability::DurabilityLimit;
use crate::sentinel::monitor::info::{BundledRole, InstanceInfo};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::servers::stored_list;
use crate::sentinel::replicas::refusals::servers_refusing;
use crate::sentinel::rule::GroupView;

/// The write pause of a stock sync source. Every repetition renews it, so it expires if the leader fails.
const SOURCE_PAUSE_MS: u64 = 2000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Wanted {
    Master {
        epoch: Epoch,
    },
    /// Of the committed master, in the committed epoch. A stock server records that in its file.
    Replica,
    /// Of a server that is not the committed master process, or not yet. No file records that.
    TemporaryReplica {
        of: Address,
        epoch: Epoch,
    },
    /// A bundled server that neither takes writes nor replicates. Its reply has its final offset.
    Fenced {
        epoch: Epoch,
    },
    /// A stock server that neither takes writes nor replicates, because it follows a closed port.
    Frozen,
    /// A master whose writes wait. The pause ends by itself.
    Paused {
        length: Duration,
    },
    /// A stopped replica that lets another one copy its data, but serves no client.
    SyncSource {
        epoch: Epoch,
    },
}

impl Wanted {
    /// Whether the server's INFO shows this state.
    pub(crate) fn is_shown_by(&self, view: &GroupView, address: &Address, info: &InstanceInfo) -> bool {
        match self {
            Wanted::Master { epoch } => match &info.bundled {
                Some(bundled) => bundled.role == BundledRole::Master && bundled.epoch == *epoch,
                None => info.is_master(),
            },
            // Repeating the command gives a replica the group ID, the current down-after and the list of servers.
            Wanted::Replica => follows_master(view, info) && !lacks_group_settings(view, address, info),
            Wanted::TemporaryReplica { of, .. } => info.follows(of),
            Wanted::Fenced { epoch } => {
                info.awaiting() && info.supervised().is_some_and(|it| it.epoch >= *epoch)
            }
            Wanted::Frozen => info.is_frozen(),
            Wanted::Paused { .. } | Wanted::SyncSource { .. } => false,
        }
    }

    /// The commands that put the server at this address into this state. A state whose commands depend on the kind of
    /// server has none until the server's INFO has been read.
    pub(super) fn commands(&self, view: &GroupView, address: &Address) -> Vec<Request> {
        let group = || view.group.name.clone();
        let info = view.info(address);
        let demote = |command| match info.is_some_and(|info| self.disconnects(view, address, info)) {
            true => std::iter::once(command).chain(disconnect_clients(view)).collect(),
            false => vec![command],
        };
        match (self, info, info.and_then(|info| info.bundled.as_ref())) {
            (&Wanted::Fenced { epoch }, ..) => vec![Request::Fence { group: group(), epoch }],
            (Wanted::Frozen, ..) => demote(Request::Freeze),
            (Wanted::Paused { length }, ..) => vec![Request::PauseWrites { ms: length.as_millis() as u64 }],
            (_, None, _) => Vec::new(),
            (Wanted::TemporaryReplica { of, .. }, Some(info), _) if info.follows(of) => Vec::new(),
            // A replica waits 1 s before it retries a refused sync, so a stock source must be a master first.
            (Wanted::TemporaryReplica { of, .. }, ..)
                if view.info(of).is_some_and(|source| source.bundled.is_none() && !source.is_master()) =>
            {
                Vec::new()
            }

            // Bundled servers.
            (&Wanted::Master { epoch }, Some(info), Some(_)) => vec![promote(view, info, epoch)],
            (Wanted::Replica, Some(info), Some(_)) => vec![follow_master(view, address, info)],
            (Wanted::TemporaryReplica { of, epoch }, _, Some(_)) => {
                let stock_master = view.info(of).is_some_and(|source| source.bundled.is_none());
                vec![Request::Follow {
                    group: group(),
                    epoch: *epoch,
                    master: of.clone(),
                    stock_master,
                    fork: None,
                }]
            }
            (&Wanted::SyncSource { epoch }, _, Some(_)) => vec![Request::Supply { group: group(), epoch }],

            // Stock servers.
            (Wanted::Master { .. }, _, None) => vec![Request::ReplicaOfNoOne],
            (Wanted::Replica, _, None) => demote(Request::ReplicaOf { master: view.group.master.clone() }),
            (Wanted::TemporaryReplica { of, .. }, _, None) => {
                demote(Request::ReplicaOf { master: of.clone() })
            }
            // A frozen server serves no sync, so it is a master for that time.
            (Wanted::SyncSource { .. }, Some(info), None) => {
                let pause = Request::PauseWrites { ms: SOURCE_PAUSE_MS };
                if info.is_master() { vec![pause] } else { vec![pause, Request::ReplicaOfNoOne] }
            }
        }
    }

    /// Whether the `SLAVEOF` that leads to this state also disconnects the server's clients.
    pub(super) fn disconnects(&self, view: &GroupView, address: &Address, info: &InstanceInfo) -> bool {
        let has_clients = info.is_master() || (*self == Wanted::Replica && was_failed_over(view, address));
        // A refused command is repeated, and would disconnect the clients every time.
        let may_refuse = info.loading || servers_refusing(view.group, "slaveof").any(|it| it == address);
        has_clients && !may_refuse && !proxy_needs_errors(view, address)
    }
}

/// Until the switch is committed, subscribers stay: they get no error, and no sentinel can name another master yet.
pub(super) fn disconnect_clients(view: &GroupView) -> impl Iterator<Item = Request> + use<> {
    let subscribers = (!view.group.failing_over()).then_some(Request::Disconnect { subscribers: true });
    std::iter::once(Request::Disconnect { subscribers: false }).chain(subscribers)
}

/// Whether this is the old master of an unplanned failover. Clients were sent to it until the switch, even if it is frozen.
pub(super) fn was_failed_over(view: &GroupView, address: &Address) -> bool {
    switched_failover(view).is_some_and(|it| !it.cause.planned() && it.old_master == *address)
}

/// A transparent proxy hides a switchover by repeating the writes that the old master refuses. A close would leave their
/// outcome unknown, and `CLIENT KILL` cannot tell the proxy's connections from others.
pub(super) fn proxy_needs_errors(view: &GroupView, address: &Address) -> bool {
    view.has_transparent_proxy
        && view.group.failover.as_ref().is_some_and(|it| it.cause.planned() && it.old_master == *address)
}

/// Whether this server is a replica of the committed master, in the committed epoch.
pub(super) fn follows_master(view: &GroupView, info: &InstanceInfo) -> bool {
    info.follows(&view.group.master)
        && info.bundled.as_ref().is_none_or(|b| b.role == BundledRole::Replica && b.epoch == view.group.epoch)
}

fn lacks_group_settings(view: &GroupView, address: &Address, info: &InstanceInfo) -> bool {
    let lacks_id = info.bundled.as_ref().is_some_and(|b| b.group_id.is_none());
    let down_after_ms = info.bundled.as_ref().and_then(|b| b.down_after_ms);
    let outdated = down_after_ms.is_some_and(|ms| ms != view.group.settings.down_after_ms);
    let lacks_list = info.bundled.as_ref().is_some_and(|b| stored_list::is_outdated(view.group, address, b));
    outdated || lacks_list || (lacks_id && view.group.id.is_some())
}

/// An operator can force the role on a server that lacks the group's durability mode, and that server would reject the
/// option.
fn promote(view: &GroupView, info: &InstanceInfo, epoch: Epoch) -> Request {
    let required = view.group.required_durability().max(view.minimum_durability());
    let durability = required.min(DurabilityLimit::strongest_mode(info.durability_limit()));
    Request::Promote { group: view.group.name.clone(), epoch, durability }
}

fn follow_master(view: &GroupView, address: &Address, info: &InstanceInfo) -> Request {
    let (group, master) = (view.group, view.group.master.clone());
    // A master that is known to differ may lack any key of this server, so all its data counts as divergent. After a
    // switchover, the operator has chosen that master's data.
    let is_planned = group.failover.as_ref().is_some_and(|failover| failover.cause.planned());
    let fork = if group.differs(&master) && !group.differs(address) && !is_planned {
        info.history.clone().map(|history| (history, 0))
    } else {
        view.master_info().and_then(|shown| info.fork(group, shown))
    };
    Request::Follow {
        group: group.name.clone(),
        epoch: group.epoch,
        master,
        stock_master: !group.bundled,
        fork,
    }
}
