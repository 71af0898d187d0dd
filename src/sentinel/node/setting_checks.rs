//! Lets the servers validate a change of shared settings before the leader decides it.

use super::Sentinel;
use crate::base::stdx::time::Now;
use crate::sentinel::fleet::proposals::ReplyTo;
use crate::sentinel::replicas::setting_checks::Check;
use crate::sentinel::{Action, Command};
use std::collections::BTreeMap;

impl Sentinel {
    /// Returns whether the command was refused or must wait for the servers.
    pub(super) fn defer_for_setting_check(
        &mut self,
        now: Now,
        reply_to: ReplyTo,
        command: &Command,
        actions: &mut Vec<Action>,
    ) -> bool {
        let Command::Shared(change) = command else { return false };
        let values = change.settings.iter().filter_map(|(name, value)| Some((name.as_str(), value.clone()?)));
        let values = BTreeMap::from_iter(values);
        let Some(scope) = self.ledger.scope_named(&change.name).filter(|_| !values.is_empty()) else {
            return false;
        };
        let mut check = Check::new(now.mono, reply_to, command.clone());
        for group in self.ledger.groups_in(&scope) {
            check.ask_servers(
                now.mono,
                group,
                self.ledger.shared_state(group),
                &values,
                &mut self.monitor,
                actions,
            );
        }
        match &check.error {
            Some(error) => reply_to.answer(Some(error), actions),
            None if check.is_finished() => return false,
            None => self.setting_checks.add(check),
        }
        true
    }

    pub(super) fn finish_setting_checks(&mut self, now: Now, actions: &mut Vec<Action>) {
        while let Some(Check { reply_to, command, error, .. }) = self.setting_checks.pop_finished(now.mono) {
            match error.map_or_else(|| command.decisions(&self.ledger), Err) {
                Err(error) => reply_to.answer(Some(&error), actions),
                Ok(decisions) if self.is_active_leader() => {
                    self.propose_for_client(now, reply_to, decisions, actions)
                }
                Ok(_) => self.submit_command(now, reply_to, command, actions),
            }
        }
    }
}
