//! SENTINEL VOUCH: reports whether a server is the committed master. Used by the agents that run next to
//! stock servers; see docs/failover.md#fencing-stock-servers.

use super::Outcome;
use super::family::Call;

pub(super) const HELP: &[&str] = &[
    "VOUCH <master-name> <host> <port>",
    "    Whether this server is the committed master. Returns master, other or undecided; epoch; down-after.",
];

/// Replies `master`, `other` or, during a failover, `undecided`. Requires quorum contact in every group mode.
pub(super) fn vouch(call: &mut Call<'_, '_>) -> Outcome {
    let Some(index) = call.known_group() else { return Outcome::Replied };
    if !call.facts.fresh {
        return call.error(super::NO_MAJORITY);
    }
    let group = &call.facts.groups[index];
    let master = &group.master.address;
    let port = std::str::from_utf8(call.argv[4]).ok().and_then(|port| port.parse().ok());
    let is_master = master.host.as_bytes() == call.argv[3] && Some(master.port) == port;
    let verdict: &[u8] = match (&group.failover_state, is_master) {
        (Some(_), _) => b"undecided",
        (None, true) => b"master",
        (None, false) => b"other",
    };
    call.reply.array(3);
    call.reply.bulk(verdict);
    call.reply.integer(group.epoch as i64);
    call.reply.integer(group.down_after_ms as i64);
    Outcome::Replied
}
