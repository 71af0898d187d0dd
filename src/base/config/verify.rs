//! The `verify` key of `sentinel.yaml`: comparisons of replicas with their masters on a UTC schedule.

use super::ConfigError;
use serde::{Deserialize, Serialize};

const ENTRIES_MAX: usize = 1024;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct VerifyConfig {
    /// A group or a cluster. It may also be added at run time.
    pub(crate) name: String,
    pub(crate) schedule: String,
    /// Allows short write pauses on stock masters, to compare keys that keep changing.
    #[serde(default, with = "super::yes_no")]
    pub(crate) pause_writes: bool,
}

pub(super) fn check(entries: &[VerifyConfig], errors: &mut Vec<ConfigError>) {
    if entries.len() > ENTRIES_MAX {
        return errors
            .push(ConfigError::key("verify", format!("more than {ENTRIES_MAX} entries; remove some")));
    }
    for (index, VerifyConfig { name, schedule, .. }) in entries.iter().enumerate() {
        if !super::validate::is_group_name(name) {
            let message = format!("'{name}' is not a valid name; give the name of a group or cluster");
            errors.push(ConfigError::key(format!("verify[{index}].name"), message));
        }
        if let Err(message) = super::cron::check(schedule) {
            errors.push(ConfigError::key(format!("verify[{index}].schedule"), message));
        }
    }
}
