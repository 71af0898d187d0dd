//! The `SENTINEL RESTORE` subcommands that change the record of a restore.

use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::restore::{RestoreChange, Step};
use crate::sentinel::ledger::{Group, Ledger};

/// Longer texts are cut, because every shard's record holds them.
const TEXT_CHARS_MAX: usize = 400;
const SYNTAX: &str = "ERR syntax error in SENTINEL RESTORE; see SENTINEL HELP";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreCommand {
    name: String,
    change: RestoreChange,
    pub(super) words: Vec<String>,
}

pub(crate) fn bounded(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(TEXT_CHARS_MAX).collect()
}

impl RestoreCommand {
    pub(crate) fn parse(args: &[impl AsRef<str>]) -> Result<Self, &'static str> {
        let words = Vec::from_iter(args.iter().map(|arg| bounded(arg.as_ref())));
        let [verb, name, subject, rest @ ..] = words.as_slice() else { return Err(SYNTAX) };
        let step = |step| subject.parse().map(|id| RestoreChange::Step { id, step }).map_err(|_| SYNTAX);
        let choice = |word: &str, no_yes: [&str; 2]| {
            no_yes.iter().position(|it| word.eq_ignore_ascii_case(it)).map(|at| at == 1).ok_or(SYNTAX)
        };
        let change = match (verb.to_ascii_uppercase().as_str(), rest) {
            ("BEGIN", [method, scope, source, saved @ ..]) if saved.len() <= 1 => RestoreChange::Begin {
                token: subject.clone(),
                source: source.clone(),
                is_staged: choice(method, ["WRITING", "STAGED"])?,
                merges: choice(scope, ["REPLACE", "MERGE"])?,
                saved: saved.first().cloned(),
            },
            ("RENEW", []) => step(Step::Renew)?,
            ("COMMIT", []) => step(Step::Commit)?,
            ("DISMISS", []) => step(Step::Dismiss)?,
            ("ABORT", [reason]) => step(Step::Abort(reason.clone()))?,
            ("FAIL", [reason]) => step(Step::Fail(reason.clone()))?,
            _ => return Err(SYNTAX),
        };
        Ok(RestoreCommand { name: name.clone(), change, words })
    }

    /// One group of the restore that this command commits.
    pub(crate) fn committed_group<'a>(&self, ledger: &'a Ledger) -> Option<&'a Group> {
        self.group(ledger)
            .ok()
            .filter(|_| matches!(self.change, RestoreChange::Step { step: Step::Commit, .. }))
    }

    fn group<'a>(&self, ledger: &'a Ledger) -> Result<&'a Group, String> {
        let (name, mut groups) = (self.name.as_str(), ledger.groups.values());
        match &self.change {
            RestoreChange::Step { id, .. } => groups
                .find(|group| group.restore_status().is_some_and(|it| it.id == *id && it.name == name))
                .ok_or_else(|| {
                    format!("ERR restore {id} is not the latest one of '{name}'; see `vedette status`")
                }),
            RestoreChange::Begin { .. } => groups
                .find(|group| group.shard_of() == Some(name))
                .or_else(|| ledger.group(name).filter(|group| group.shard_of().is_none()))
                .ok_or_else(|| {
                    format!("ERR '{name}' is neither a cluster nor a group outside one; see `vedette status`")
                }),
        }
    }

    pub(super) fn decisions(&self, ledger: &Ledger) -> Result<Vec<Decision>, String> {
        let group = self.group(ledger)?.name.clone();
        ledger.check_restore(&group, &self.change)?;
        Ok(vec![Decision::Restore { group, change: self.change.clone() }])
    }
}
