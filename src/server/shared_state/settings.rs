//! Tracks which group settings are in effect. Each change is applied once, so a later CONFIG SET lasts until the
//! group sets that directive again or the server restarts.

use crate::base::config::server::{ServerConfig, group_settings};
use crate::base::model::shared_state::{Revision, SharedState};
use crate::base::stdx::time::{Duration, Instant};
use crate::server::Level;
use crate::server::context::Context;
use std::collections::BTreeMap;

const RETRY_PERIOD: Duration = Duration::from_secs(1);

pub(super) struct Settings {
    /// The configuration from files, variables and flags.
    files: Box<ServerConfig>,
    applied: BTreeMap<String, Revision>,
    errors: BTreeMap<String, String>,
    due_at: Option<Instant>,
}

impl Settings {
    pub(super) fn new(files: &ServerConfig) -> Self {
        Settings {
            files: Box::new(files.clone()),
            applied: BTreeMap::new(),
            errors: BTreeMap::new(),
            due_at: None,
        }
    }

    pub(super) fn files(&self) -> &ServerConfig {
        &self.files
    }

    pub(super) fn set_files(&mut self, files: ServerConfig) {
        *self.files = files;
    }

    pub(super) fn mark_due(&mut self) {
        self.due_at = Some(Instant::ZERO);
    }

    pub(super) fn error(&self) -> Option<&str> {
        self.errors.values().next().map(String::as_str)
    }

    pub(super) fn enables_aof(&self, state: &SharedState) -> bool {
        shared(state, "appendonly").map_or(self.files.aof.enabled, |(_, value)| value == "yes")
    }

    /// The group's values that are not applied yet, and the server's own values of settings that were unset.
    pub(super) fn take_due(&mut self, state: &SharedState, now: Instant) -> Vec<(String, String)> {
        if self.due_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        let changed =
            state.settings.iter().filter(|(name, entry)| self.applied.get(*name) != Some(&entry.revision));
        let unset = self.applied.keys().filter(|name| shared(state, name).is_none());
        let due: Vec<(String, String)> = changed
            .filter_map(|(name, entry)| Some((name.clone(), entry.value.clone()?)))
            .chain(unset.filter_map(|name| Some((name.clone(), value_in(&self.files, name)?))))
            .collect();
        self.errors.retain(|failed, _| due.iter().any(|(name, _)| name == failed));
        self.due_at = (!due.is_empty()).then(|| now + RETRY_PERIOD);
        due
    }

    pub(super) fn record(
        &mut self,
        cx: &mut Context,
        state: &SharedState,
        name: &str,
        result: Result<(), String>,
    ) {
        if let Err(reason) = result {
            let error = format!("cannot apply the group setting '{name}': {reason}");
            if self.errors.insert(name.to_owned(), error.clone()).is_none() {
                cx.log(Level::Error, error);
            }
            return;
        }
        self.errors.remove(name);
        if let Some((revision, value)) = shared(state, name) {
            self.applied.insert(name.to_owned(), revision);
            cx.log(
                Level::Info,
                format!("the group sets {name} to '{value}', which overrides the configuration file"),
            );
        } else {
            self.applied.remove(name);
            cx.log(Level::Info, format!("the group no longer sets {name}; using this server's own value"));
        }
    }

    /// Replaces each value that comes from the group with the server's own.
    pub(super) fn without_shared(&self, mut config: ServerConfig, state: &SharedState) -> ServerConfig {
        for (name, value) in state.setting_values() {
            if value_in(&config, name).as_deref() == Some(value)
                && let Some(own) = value_in(&self.files, name)
            {
                // A directive accepts every value that it shows.
                let _ = group_settings::apply(&mut config, name, &own);
            }
        }
        config
    }
}

fn shared<'a>(state: &'a SharedState, name: &str) -> Option<(Revision, &'a str)> {
    let entry = state.settings.get(name)?;
    Some((entry.revision, entry.value.as_deref()?))
}

fn value_in(config: &ServerConfig, name: &str) -> Option<String> {
    group_settings::find(name).ok().map(|row| (row.get)(config))
}
