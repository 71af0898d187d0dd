//! Sends requests to an instance. Each is numbered and tracked until it is answered, up to a limit per link.

use crate::base::model::Address;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::Action;
use crate::sentinel::ledger::Group;
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::{Instance, PendingRequest};
use crate::sentinel::monitor::request::Request;
use crate::sentinel::monitor::servers::stored_list;

/// Limit on unanswered requests per link.
const PENDING_MAX: usize = 64;
/// The same interval as Redis Sentinel's INFO.
const WHOLE_INFO_EVERY: Duration = Duration::from_secs(10);

/// Whether [`send`] would accept this request after `queued` others.
pub(crate) fn can_send(instance: &Instance, request: &Request, queued: usize) -> bool {
    instance.up()
        && instance.asked.len() + queued < PENDING_MAX
        && (request.is_probe() || instance.ownership.is_ours())
        && !(request.is_vedette_command() && is_loading_unsupervised(instance))
}

/// Such a server may turn out to be foreign, and an order that arrives just after loading would make it a member.
fn is_loading_unsupervised(instance: &Instance) -> bool {
    instance.current_info().is_some_and(|facts| facts.loading && facts.supervised().is_none())
}

/// Writes one request to an instance whose link is up. Every request passes here, so this is where foreign
/// and observed servers are protected from commands.
pub(crate) fn send(
    instance: &mut Instance,
    address: &Address,
    now: Instant,
    request: Request,
    group: &Group,
    next_request: &mut u64,
    actions: &mut Vec<Action>,
) -> bool {
    if !can_send(instance, &request, 0) || (instance.read_only && !request.is_probe()) {
        return false;
    }
    let id = *next_request;
    *next_request += 1;
    instance.probe.asked += 1;
    let mut argv = if request == Request::Info { info_args(instance, id, now) } else { request.words() };
    if request.is_vedette_command() {
        let bundled = instance.current_info().and_then(|facts| facts.bundled.as_ref());
        let has_settings =
            matches!(request, Request::Lease { .. } | Request::RelayedLease { .. } | Request::Follow { .. });
        let servers =
            bundled.filter(|_| has_settings).and_then(|b| stored_list::option_value(group, address, b));
        argv.extend(servers.into_iter().flat_map(|list| [b"SERVERS".to_vec(), list.into_bytes()]));
        if has_settings && bundled.is_some() {
            argv.extend([b"DOWNAFTER".to_vec(), group.settings.down_after_ms.to_string().into_bytes()]);
        }
        // Until the ledger has an id, the server's own is sent back, because the server accepts no command
        // without it.
        let id = bundled.and_then(|b| group.id.as_ref().or(b.group_id.as_ref()));
        argv.extend(id.into_iter().flat_map(|id| [b"GROUPID".to_vec(), id.as_str().into()]));
    }
    group.settings.renames.apply(&mut argv);
    actions.push(Action::Send { instance: address.clone(), request: id, argv });
    instance.asked.push_back(PendingRequest { id, request, at: now });
    true
}

/// Requests only the sections that health checks need, which costs a third as much to send and parse. The
/// full INFO is requested periodically for SENTINEL INFO-CACHE, and from servers that are not known yet.
fn info_args(instance: &mut Instance, id: u64, now: Instant) -> Vec<Vec<u8>> {
    let sections = instance.possibly_foreign_info().and_then(InstanceInfo::sections);
    let recent = instance.whole_info.is_some_and(|(_, at)| now.since(at) < WHOLE_INFO_EVERY);
    if let Some(sections) = sections.filter(|_| recent) {
        return std::iter::once("INFO").chain(sections.iter().copied()).map(Vec::from).collect();
    }
    instance.whole_info = Some((id, now));
    Request::Info.words()
}
