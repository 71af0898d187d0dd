//! SENTINEL PEERS, PEER and UPGRADE: list and change the committed membership and its feature level.

use super::family::Call;
use super::{Outcome, quoted};
use crate::base::model::{Address, NodeId};
use crate::sentinel::fleet::command::Command;
use crate::sentinel::fleet::membership::PeerCommand;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::Job;
use crate::sentinel::ledger::decision::LOG_VERSION;

/// One member of the fleet, possibly this sentinel.
#[derive(Clone, Debug, Default)]
pub struct MemberFacts {
    pub id: NodeId,
    pub address: Option<Address>,
    /// One of `voter`, `non-voter` (joined automatically), `learner` (votes once it has caught up), `joining`
    /// (being added, but not yet a member), `standby` and `leaving`.
    pub state: &'static str,
    pub leader: bool,
    pub own: bool,
    pub connected: bool,
    pub uuid: String,
    pub run_id: String,
    /// The newest log format version that this member can read, or 0 if unknown.
    pub log_version: u16,
}

/// The committed members, plus a sentinel that the running membership change is about to add.
pub(super) fn member_facts(node: &NodeView<'_>) -> Vec<MemberFacts> {
    let membership = &node.ledger.membership;
    let leader = node.consensus.leader().filter(|_| !node.local.is_removed());
    let fact = |id: NodeId, address: Option<Address>, state| {
        let (own, peer) = (id == node.config.id, node.peers.get(&id));
        let bound = node.ledger.voters.get(&id);
        let (uuid, run_id) = match (own, bound) {
            (true, _) => (node.local.identity().uuid.clone(), node.local.identity().run_id.clone()),
            (_, Some(voter)) => (voter.uuid.clone(), voter.run_id.clone()),
            _ => Default::default(),
        };
        let connected = own || peer.is_some_and(|peer| peer.connected && !peer.rejected);
        let log_version = match own {
            true => LOG_VERSION,
            false => peer.filter(|_| connected).map_or(0, |peer| peer.log_version),
        };
        let leader = leader == Some(id);
        MemberFacts { id, address, state, leader, own, connected, uuid, run_id, log_version }
    };
    let leaving = match &membership.job {
        Some(Job::Remove { id }) => Some(*id),
        Some(Job::Add { replaces, .. }) => *replaces,
        None => None,
    };
    let mut all: Vec<MemberFacts> = membership
        .members
        .iter()
        .map(|(id, member)| {
            let state = match member.learner {
                _ if leaving == Some(*id) => "leaving",
                true if node.ledger.admissions.non_voters.contains(id) => "non-voter",
                true if node.ledger.admissions.standby.contains(id) => "standby",
                true => "learner",
                false => "voter",
            };
            fact(*id, Some(member.address.clone()), state)
        })
        .collect();
    if let Some(Job::Add { id, address, .. }) = &membership.job
        && !membership.members.contains_key(id)
    {
        all.push(fact(*id, Some(address.clone()), "joining"));
    }
    all
}

/// Writes one map per member, sorted by ID. Every value is a bulk string.
pub(super) fn list(call: &mut Call<'_, '_>) -> Outcome {
    let yes = |flag: bool| if flag { "yes" } else { "no" };
    call.reply.array(call.facts.members.len());
    for member in &call.facts.members {
        let address = member.address.as_ref().map(Address::to_string).unwrap_or_default();
        let id = member.id.to_string();
        let log_version = member.log_version.to_string();
        let fields: [(&str, &str); 9] = [
            ("id", &id),
            ("address", &address),
            ("state", member.state),
            ("leader", yes(member.leader)),
            ("myself", yes(member.own)),
            ("connected", yes(member.connected)),
            ("uuid", &member.uuid),
            ("runid", &member.run_id),
            ("log-version", &log_version),
        ];
        call.reply.map(fields.len());
        for (name, value) in fields {
            call.reply.bulk(name.as_bytes());
            call.reply.bulk(value.as_bytes());
        }
    }
    Outcome::Replied
}

const USAGE: &str = "ERR use: SENTINEL PEER ADD id host:port | REMOVE id | REPLACE old-id new-id host:port; SENTINEL PEERS lists them";

/// `PEER ADD id host:port`, `PEER REMOVE id`, `PEER REPLACE old new host:port`. Host and port may also be
/// separate arguments.
pub(super) fn change(call: &mut Call<'_, '_>) -> Outcome {
    let args: Result<Vec<&str>, _> = call.argv[2..].iter().map(|word| std::str::from_utf8(word)).collect();
    let Ok(mut args) = args else { return call.error(USAGE) };
    let joined;
    if let [.., host, port] = *args
        && port.bytes().all(|b| b.is_ascii_digit())
        && args.len() == if args[0].eq_ignore_ascii_case("ADD") { 4 } else { 5 }
    {
        joined = Address::new(host, port.parse().unwrap_or(0)).to_string();
        args.truncate(args.len() - 2);
        args.push(&joined);
    }
    let known = ["ADD", "REMOVE", "REPLACE"].iter().any(|name| args[0].eq_ignore_ascii_case(name));
    match PeerCommand::parse(&args).filter(|_| known) {
        Some(command) => Outcome::Submit { command: Command::Peer(command), count: None },
        None if known && args.len() > 1 => {
            let shown: Vec<String> = args[1..].iter().map(|word| quoted(word.as_bytes())).collect();
            call.error(&format!("ERR '{}' is not a valid id and address. {}", shown.join(" "), &USAGE[4..]))
        }
        None => call.error(USAGE),
    }
}

pub(super) fn upgrade(call: &mut Call<'_, '_>) -> Outcome {
    match Command::from_client(call.argv) {
        Some(command) => Outcome::Submit { command, count: None },
        None => call.error("ERR syntax error: expected SENTINEL UPGRADE HOLD or SENTINEL UPGRADE CONFIRM"),
    }
}
