//! Selects the scripts and hooks that an event triggers, and builds their arguments. The leader's daemon runs
//! them.

use crate::base::config::hooks::{HookConfig, HookKind};
use crate::base::config::sentinel::{MasterConfig, SentinelConfig};
use crate::base::model::event::{Event, EventKind, Severity};
pub(crate) use crate::sentinel::ledger::Purpose;
use crate::sentinel::ledger::{Group, Ledger};
use std::path::PathBuf;

/// The 2 script types of Redis Sentinel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Script {
    Notification,
    ClientReconfig,
}

/// A script or hook to run once for an event.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum HookJob {
    /// The path, then the arguments of Redis Sentinel.
    Script {
        script: Script,
        argv: Vec<String>,
    },
    Hook {
        kind: HookKind,
        hook: HookConfig,
    },
}

impl HookJob {
    pub(crate) fn purpose(&self) -> Purpose {
        match self {
            HookJob::Script { script: Script::Notification, .. } => Purpose::Notification,
            HookJob::Script { script: Script::ClientReconfig, .. } => Purpose::ClientReconfig,
            HookJob::Hook { .. } => Purpose::Hook,
        }
    }

    /// The name for events and logs. An HTTP hook is named by its kind, because its URL may contain a
    /// password.
    pub(crate) fn name(&self) -> &str {
        match self {
            HookJob::Script { argv, .. } => argv.first().map_or("", String::as_str),
            HookJob::Hook { kind, hook } => {
                hook.program.as_ref().and_then(|path| path.to_str()).unwrap_or(kind.name())
            }
        }
    }
}

fn configured<'a>(config: &'a SentinelConfig, group: &str) -> Option<&'a MasterConfig> {
    config.masters.iter().find(|master| master.name == group)
}

/// A group's script path: the run-time setting if this sentinel's file allows it, or else the path in the
/// file. A sentinel therefore never runs a program that its own file does not name or allow.
pub(crate) fn script_of(config: &SentinelConfig, group: &Group, script: Script) -> Option<String> {
    let (set, file): (_, fn(&MasterConfig) -> Option<&PathBuf>) = match script {
        Script::Notification => {
            (&group.settings.notification_script, |master| master.notification_script.as_ref())
        }
        Script::ClientReconfig => {
            (&group.settings.client_reconfig_script, |master| master.client_reconfig_script.as_ref())
        }
    };
    let path = match set {
        Some(set) if !config.deny_scripts_reconfig => set.clone(),
        _ => configured(config, &group.name).and_then(file)?.display().to_string(),
    };
    (!path.is_empty()).then_some(path)
}

pub(crate) fn hook_of<'a>(config: &'a SentinelConfig, group: &str, kind: HookKind) -> Option<&'a HookConfig> {
    let own = configured(config, group).and_then(|master| master.hooks.get(kind));
    own.or_else(|| config.hooks.get(kind))
}

/// The scripts and hooks that this event triggers.
pub(crate) fn triggered_by(config: &SentinelConfig, ledger: &Ledger, event: &Event) -> Vec<HookJob> {
    let mut jobs = Vec::new();
    if event.group.is_empty() {
        return jobs;
    }
    if let Some(group) = ledger.group(&event.group) {
        if event.kind.row().severity == Severity::Warning
            && let Some(path) = script_of(config, group, Script::Notification)
        {
            let argv = vec![path, event.kind.name().to_owned(), event.payload.clone()];
            jobs.push(HookJob::Script { script: Script::Notification, argv });
        }
        if event.kind == EventKind::SwitchMaster
            && let Some(path) = script_of(config, group, Script::ClientReconfig)
        {
            let argv = client_reconfig_args(path, event);
            jobs.push(HookJob::Script { script: Script::ClientReconfig, argv });
        }
    }
    let kind = match event.kind {
        EventKind::SwitchMaster => HookKind::PostFailoverMaster,
        EventKind::FailoverEnd => HookKind::PostFailover,
        // The next attempt begins at once.
        EventKind::AbortCaughtUp => return jobs,
        kind if kind.ends_attempt() => HookKind::OnFailure,
        _ => return jobs,
    };
    if let Some(hook) = hook_of(config, &event.group, kind) {
        jobs.push(HookJob::Hook { kind, hook: hook.clone() });
    }
    jobs
}

/// `<master-name> <role> <state> <from-ip> <from-port> <to-ip> <to-port>`. The role is always `leader` and
/// the state always `start`, because the script runs once for the whole fleet.
fn client_reconfig_args(path: String, event: &Event) -> Vec<String> {
    // The payload is `name from-ip from-port to-ip to-port`.
    let mut fields = event.payload.split(' ').map(str::to_owned);
    let name = fields.next().unwrap_or_default();
    [path, name, "leader".to_owned(), "start".to_owned()].into_iter().chain(fields).collect()
}
