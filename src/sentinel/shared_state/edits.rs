//! Finds the edits of shared users on which the files of all servers agree. A server that has loaded such an edit
//! then offers it like an ACL command, so it passes the same checks.

use super::context::{Context, Member, members};
use super::distribution;
use crate::base::config::Secret;
use crate::base::model::Address;
use crate::base::model::shared_state::{AgreedEdits, ChangedLine, ChangedLines, UserSharing};
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::ledger::shared_state::Scope;
use crate::sentinel::monitor::shared_state::SharedRequest;
use std::collections::{BTreeMap, BTreeSet};

/// Between two comparisons. Servers do not report a change of a file that they have not loaded.
const INTERVAL: Duration = Duration::from_secs(1);
/// Keeps the cost constant if files go on differing in many users.
const PAUSE_PER_LINE: Duration = Duration::from_micros(100);
/// A server that has been silent for this many times down-after is not just restarting, and may never return.
const ABSENT_AFTER_FACTOR: u32 = 10;

/// One comparison of the files of a group or cluster.
#[derive(Default)]
pub(super) struct Comparison {
    not_before: Instant,
    awaited: BTreeSet<Address>,
    /// The edits of all servers that have replied. `None` before the first reply.
    common: Option<BTreeMap<String, Edit>>,
}

struct Edit {
    changed: ChangedLine,
    /// The server that has reported `changed`.
    server: Address,
}

/// Keeps the digests, which depend on passwords, out of logs.
impl std::fmt::Debug for Comparison {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Comparison").field("awaited", &self.awaited).finish_non_exhaustive()
    }
}

impl Comparison {
    /// Asks every server for its changed lines, unless the last comparison is too recent or a server cannot answer.
    /// An absent server is left out if two others remain, or a lost host would keep a revoked login valid.
    pub(super) fn begin(&mut self, context: &mut Context<'_>, scope: &Scope) {
        if context.now < self.not_before {
            return;
        }
        *self = Comparison { not_before: context.now + INTERVAL, ..Comparison::default() };
        let report = |member: Member<'_>| context.instance(member).and_then(|server| server.shared_report());
        let takes_part = |member: &Member<'_>| {
            !context.is_unsupported(*member)
                && !context.instance(*member).is_some_and(|server| server.ownership.is_alias())
                && report(*member).is_none_or(|report| report.sharing != UserSharing::No)
        };
        let can_answer = |member: &Member<'_>| {
            context.is_responsive(*member)
                && context.unknown_revision(*member).is_none()
                && report(*member).is_some()
                && !context.awaits(*member, |sent| *sent == SharedRequest::GetChangedLines)
        };
        let is_absent = |member: &Member<'_>| {
            let limit = member.group.settings.down_after() * ABSENT_AFTER_FACTOR;
            context.instance(*member).is_some_and(|server| server.silence(context.now) > limit)
        };
        let (absent, servers): (Vec<_>, Vec<_>) =
            members(context.ledger, scope).filter(takes_part).partition(is_absent);
        if !servers.iter().all(can_answer) || (!absent.is_empty() && servers.len() < 2) {
            return;
        }
        for member in servers {
            // A command that the server has yet to apply supersedes its edit.
            distribution::send_state(context, member);
            context.send(member, SharedRequest::GetChangedLines);
            self.awaited.insert(member.address.clone());
        }
    }

    pub(super) fn on_reply(&mut self, context: &mut Context<'_>, address: &Address, reply: &[u8]) {
        if !self.awaited.remove(address) {
            return;
        }
        let lines: ChangedLines = serde_json::from_slice(reply).unwrap_or_default();
        self.not_before = self.not_before + PAUSE_PER_LINE * lines.len() as u32;
        self.add(address, lines);
        if !self.awaited.is_empty() {
            return;
        }
        for (address, edits) in self.take_agreed() {
            if let (Some(member), Ok(json)) = (context.member(&address), serde_json::to_string(&edits)) {
                context.send(member, SharedRequest::ShareEdits(Secret::new(json)));
            }
        }
    }

    /// Two servers agree if their lines have the same words, or if both have loaded the same user from them.
    fn add(&mut self, server: &Address, mut lines: ChangedLines) {
        let Some(common) = &mut self.common else {
            let edits =
                lines.into_iter().map(|(name, changed)| (name, Edit { changed, server: server.clone() }));
            self.common = Some(edits.collect());
            return;
        };
        common.retain(|name, edit| {
            let Some(other) = lines.remove(name) else { return false };
            let agrees =
                other.line == edit.changed.line || (other.user.is_some() && other.user == edit.changed.user);
            if edit.changed.user.is_none() {
                *edit = Edit { changed: other, server: server.clone() };
            }
            agrees
        });
    }

    /// By the server that is to offer them. An edit that no server has loaded has no effect, as in Redis.
    fn take_agreed(&mut self) -> BTreeMap<Address, AgreedEdits> {
        let mut agreed = BTreeMap::<Address, AgreedEdits>::new();
        for (name, Edit { changed, server }) in self.common.take().unwrap_or_default() {
            if let Some(user) = changed.user {
                agreed.entry(server).or_default().insert(name, user);
            }
        }
        agreed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_needs_every_file_and_one_server_that_has_loaded_it() {
        let changed = |line, user| Some(ChangedLine { line, user });
        let (on_disk, loaded) = (changed(Some(1), None), changed(Some(1), Some(10)));
        for (case, (files, offered_by)) in [
            ([loaded, loaded, loaded], Some(0)),
            ([on_disk, loaded, on_disk], Some(1)),
            ([loaded, changed(Some(2), Some(10)), on_disk], Some(0)),
            ([changed(None, None), changed(None, None), changed(None, Some(10))], Some(2)),
            ([on_disk, on_disk, on_disk], None),
            ([loaded, loaded, None], None),
            ([None, loaded, loaded], None),
            ([loaded, changed(Some(2), None), loaded], None),
            ([loaded, changed(Some(2), Some(20)), loaded], None),
            ([loaded, loaded, changed(None, Some(30))], None),
        ]
        .into_iter()
        .enumerate()
        {
            let address = |index: usize| format!("127.0.0.1:{}", 7000 + index).parse::<Address>().unwrap();
            let mut comparison = Comparison::default();
            for (index, file) in files.into_iter().enumerate() {
                comparison.add(&address(index), file.map(|it| ("shop".to_owned(), it)).into_iter().collect());
            }
            let expected =
                offered_by.map(|index| (address(index), AgreedEdits::from([("shop".to_owned(), 10)])));
            assert_eq!(comparison.take_agreed(), BTreeMap::from_iter(expected), "case {case}");
        }
    }
}
