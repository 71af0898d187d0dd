//! The installation name, which ties stored state to the configuration under which it was written.
//!
//! Every stored id is copied with its volume, so only the configuration can tell a copy from its original.

use super::Address;
use super::safeguard::Safeguard;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// Room for a group name and a host name.
const NAME_BYTES_MAX: usize = 512;
/// The top-level domain is reserved, so the name never resolves (RFC 6761).
const PLACEHOLDER_SUFFIX: &str = ".restored.invalid";
const FILE_HEAD: &str = "vedette-installation ";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct InstallationName(String);

impl InstallationName {
    /// Whether it has the form `NAME@FIRST-HOST`, which `vedette init` writes.
    pub(crate) fn is_from_init(&self) -> bool {
        self.0.contains('@')
    }
}

impl TryFrom<String> for InstallationName {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        if (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Ok(InstallationName(text));
        }
        Err(format!("an installation name must be 1 to {NAME_BYTES_MAX} printable characters without spaces"))
    }
}

impl FromStr for InstallationName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        text.to_owned().try_into()
    }
}

impl fmt::Display for InstallationName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl InstallationName {
    /// The content of the file that stores the name.
    pub fn encode(&self) -> String {
        format!("{FILE_HEAD}1\n{self}\n")
    }

    /// The error completes a sentence that starts with the file's name.
    pub fn decode(text: &str) -> Result<Self, &'static str> {
        const DAMAGED: &str = "is damaged. Replace it with that of another process of the installation that \
                               wrote it, or remove it if this directory is not a copy";
        let (version, rest) =
            text.strip_prefix(FILE_HEAD).and_then(|text| text.split_once('\n')).ok_or(DAMAGED)?;
        match version.parse::<u64>() {
            Ok(1) => rest.strip_suffix('\n').and_then(|name| name.parse().ok()).ok_or(DAMAGED),
            Ok(2..) => Err("was written by a newer Vedette. Start the newer program again"),
            _ => Err(DAMAGED),
        }
    }
}

/// What a process finds in its directory. Data files do not count, because they hold no address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredState<'a> {
    Empty,
    /// Written by an earlier release, or without a configured name.
    Unnamed,
    Named(&'a InstallationName),
}

/// What a process must do before it uses its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Startup<'a> {
    Proceed,
    /// Store this name.
    Adopt(&'a InstallationName),
    /// Drop all stored ids and addresses, then store this name.
    Restore(&'a InstallationName),
}

/// Why the process must not start, and the remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Mismatch(String);

/// Decides whether a process may use its stored state. `restore_from` can stay in the configuration: it has no
/// effect on state that has the configured name, and does not cover a copy of that state.
pub fn check<'a>(
    stored: StoredState<'_>,
    configured: Option<&'a InstallationName>,
    restore_from: Option<&InstallationName>,
) -> Result<Startup<'a>, Mismatch> {
    if !Safeguard::InstallationName.is_enabled() {
        return Ok(Startup::Proceed);
    }
    check_settings(configured, restore_from)
        .map_err(|why| Mismatch(format!("restore-from-installation: {why}")))?;
    match (stored, configured) {
        (StoredState::Empty | StoredState::Unnamed, None) => Ok(Startup::Proceed),
        // The snapshot may be older than its installation's name.
        (StoredState::Unnamed, Some(name)) if restore_from.is_some() => Ok(Startup::Restore(name)),
        (StoredState::Empty | StoredState::Unnamed, Some(name)) => Ok(Startup::Adopt(name)),
        (StoredState::Named(stored), Some(name)) if stored == name => Ok(Startup::Proceed),
        (StoredState::Named(stored), Some(name)) if Some(stored) == restore_from => {
            Ok(Startup::Restore(name))
        }
        (StoredState::Named(stored), _) => {
            let own = configured.map_or("not set".to_owned(), |name| format!("'{name}'"));
            Err(Mismatch(format!(
                "the stored state belongs to the installation '{stored}', but `installation` is {own}. If this is a \
                 copy, set `restore-from-installation` (in the Helm chart, restoreFromInstallation) to '{stored}' on all \
                 its servers and sentinels, which keeps the data under new identities. If this is the original, set \
                 `installation` to '{stored}'"
            )))
        }
    }
}

/// The error is about `restore-from-installation`.
pub(crate) fn check_settings(
    configured: Option<&InstallationName>,
    restore_from: Option<&InstallationName>,
) -> Result<(), &'static str> {
    if restore_from.is_some() && (configured.is_none() || configured == restore_from) {
        return Err("the copy needs a name of its own; set `installation` to a different name");
    }
    Ok(())
}

impl Address {
    /// Stands for a server of a restored installation whose new address is unknown. It is never dialled.
    pub(crate) fn placeholder(number: usize) -> Self {
        Address::new(format!("server-{number}{PLACEHOLDER_SUFFIX}"), 1)
    }

    pub(crate) fn is_placeholder(&self) -> bool {
        self.host.ends_with(PLACEHOLDER_SUFFIX)
    }
}
