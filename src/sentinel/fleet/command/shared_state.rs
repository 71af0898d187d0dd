//! `SENTINEL SHARED SET` and `UNSET`, which change the settings of all servers of a group or cluster.

use crate::base::config::server::group_settings;
use crate::base::model::Durability;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::decision::Decision;
use crate::sentinel::ledger::shared_state::{SharedChange, no_such_scope};
use std::collections::BTreeMap;

const SYNTAX: &str = "ERR syntax error in SENTINEL SHARED; see SENTINEL HELP";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SharedCommand {
    pub(crate) name: String,
    pub(crate) settings: BTreeMap<String, Option<String>>,
    pub(super) words: Vec<String>,
}

impl SharedCommand {
    pub(crate) fn parse(args: &[&str]) -> Result<Self, String> {
        let [verb, name, rest @ ..] = args else { return Err(SYNTAX.to_owned()) };
        let set = |pair: &[&str]| {
            group_settings::validate(pair[0], pair[1]).map(|(name, value)| (name, Some(value)))
        };
        let unset = |name: &&str| group_settings::find(name).map(|row| (row.name, None));
        let changes: Result<Vec<_>, _> = match verb.to_ascii_uppercase().as_str() {
            "SET" if !rest.is_empty() && rest.len() % 2 == 0 => rest.chunks(2).map(set).collect(),
            "UNSET" if !rest.is_empty() => rest.iter().map(unset).collect(),
            _ => return Err(SYNTAX.to_owned()),
        };
        let mut settings = BTreeMap::new();
        for (setting, value) in changes.map_err(|error| format!("ERR {error}"))? {
            if settings.insert(setting.to_owned(), value).is_some() {
                return Err(format!("ERR '{setting}' is given twice; name each setting once"));
            }
        }
        let words = args.iter().map(|word| (*word).to_owned()).collect();
        Ok(SharedCommand { name: (*name).to_owned(), settings, words })
    }

    pub(super) fn decisions(&self, ledger: &Ledger) -> Result<Vec<Decision>, String> {
        let scope = ledger.scope_named(&self.name).ok_or_else(|| no_such_scope(&self.name))?;
        // After UNSET, the servers' files may turn the AOF off.
        if self.settings.get("appendonly").is_some_and(|value| value.as_deref() != Some("yes"))
            && let Some(group) =
                ledger.groups_in(&scope).find(|group| group.settings.durability == Durability::SyncDisk)
        {
            return Err(format!(
                "ERR '{}' has durability sync-disk, which needs appendonly yes; lower the durability first",
                group.name
            ));
        }
        let change = SharedChange::Settings(self.settings.clone());
        ledger.check_shared_change(&scope, &change)?;
        Ok(vec![Decision::Shared { scope, change }])
    }
}
