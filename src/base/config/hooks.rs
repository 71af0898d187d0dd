//! Hooks: programs and URLs that are called around a failover. A group has at most one hook of each kind, and
//! its own hook overrides the global one.

use super::ConfigError;
use crate::base::stdx::time::Duration;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields, default)]
pub struct HooksConfig {
    /// Called before a replica is selected for promotion. It can veto the failover.
    pub pre_failover: Option<HookConfig>,
    /// Called when a failover is complete.
    pub post_failover: Option<HookConfig>,
    /// Called as soon as clients may use the new master.
    pub post_failover_master: Option<HookConfig>,
    /// Called when a failover attempt is aborted.
    pub on_failure: Option<HookConfig>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct HookConfig {
    /// Absolute path of a program that receives the JSON on its standard input.
    #[serde(default)]
    pub program: Option<PathBuf>,
    /// URL that receives the JSON in a POST request.
    #[serde(default)]
    pub url: Option<String>,
    #[serde(default = "deadline_ms")]
    pub deadline_milliseconds: u64,
    /// The verdict to assume when a pre-failover hook fails or times out.
    #[serde(default)]
    pub on_error: OnError,
    /// Whether a pre-failover hook is called for a failover that an operator forces.
    #[serde(default)]
    pub forced: Forced,
    /// As for webhooks: allow the URL's host *name* to resolve to a loopback or private address.
    #[serde(default, with = "super::yes_no")]
    pub allow_private: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OnError {
    #[default]
    Allow,
    Deny,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Forced {
    #[default]
    Ask,
    Skip,
}

/// The kinds of hook.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HookKind {
    PreFailover,
    PostFailover,
    PostFailoverMaster,
    OnFailure,
}

impl HookKind {
    pub(crate) const ALL: [HookKind; 4] =
        [HookKind::PreFailover, HookKind::PostFailover, HookKind::PostFailoverMaster, HookKind::OnFailure];

    pub(crate) fn name(self) -> &'static str {
        match self {
            HookKind::PreFailover => "pre-failover",
            HookKind::PostFailover => "post-failover",
            HookKind::PostFailoverMaster => "post-failover-master",
            HookKind::OnFailure => "on-failure",
        }
    }
}

impl HooksConfig {
    pub(crate) fn get(&self, kind: HookKind) -> Option<&HookConfig> {
        match kind {
            HookKind::PreFailover => self.pre_failover.as_ref(),
            HookKind::PostFailover => self.post_failover.as_ref(),
            HookKind::PostFailoverMaster => self.post_failover_master.as_ref(),
            HookKind::OnFailure => self.on_failure.as_ref(),
        }
    }
}

impl HookConfig {
    pub(crate) fn deadline(&self) -> Duration {
        Duration::from_millis(self.deadline_milliseconds)
    }
}

fn deadline_ms() -> u64 {
    1000
}

const DEADLINE_MS_MAX: u64 = 10 * 60 * 1000;
/// The failover blocks on this hook, so a longer deadline would itself be an outage.
const PRE_DEADLINE_MS_MAX: u64 = 30_000;

pub(super) fn validate(key: &str, hooks: &HooksConfig, errors: &mut Vec<ConfigError>) {
    for kind in HookKind::ALL {
        let Some(hook) = hooks.get(kind) else { continue };
        let key = format!("{key}.{}", kind.name());
        let mut refuse =
            |field: &str, text: String| errors.push(ConfigError::key(format!("{key}{field}"), text));
        match (&hook.program, &hook.url) {
            (Some(program), None) if !program.is_absolute() => {
                refuse(
                    ".program",
                    format!("{} is not an absolute path; it must start with /", program.display()),
                );
            }
            (None, Some(url)) if !super::validate::is_http_url(url) => {
                refuse(".url", "expected http://host[:port]/path or https://host[:port]/path".to_owned());
            }
            (Some(_), Some(_)) => refuse("", "give a program or a url, not both".to_owned()),
            (None, None) => refuse("", "give a program (an absolute path) or a url".to_owned()),
            _ => {}
        }
        let max = if kind == HookKind::PreFailover { PRE_DEADLINE_MS_MAX } else { DEADLINE_MS_MAX };
        if !(1..=max).contains(&hook.deadline_milliseconds) {
            let ms = hook.deadline_milliseconds;
            refuse(
                ".deadline-milliseconds",
                format!("{ms} is out of range; give milliseconds from 1 to {max}"),
            );
        }
    }
}

/// Whether a script path begins with `./` or `../`, and so cannot be an absolute path with a typing error.
pub(crate) fn is_explicitly_relative(path: &str) -> bool {
    path.starts_with("./") || path.starts_with("../")
}

/// Resolves a script path against `dir`, the working directory of Redis Sentinel.
pub(crate) fn script_path(dir: &std::path::Path, path: &str) -> String {
    // Collecting the components removes each `.`.
    dir.join(path).components().collect::<PathBuf>().display().to_string()
}

/// Validates the path of a Redis Sentinel notification or reconfiguration script.
pub(super) fn validate_script(key: String, path: Option<&PathBuf>, errors: &mut Vec<ConfigError>) {
    if let Some(path) = path.filter(|path| !path.is_absolute()) {
        errors.push(ConfigError::key(
            key,
            format!("{} is not an absolute path; it must start with /", path.display()),
        ));
    }
}
