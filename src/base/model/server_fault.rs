//! Why a running data server accepts no writes or no connections.

use serde::{Deserialize, Serialize};

/// The INFO field in which a bundled master names its fault.
pub(crate) const INFO_FIELD: &str = "vedette_writes_refused";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ServerFault {
    /// It replies `MISCONF`.
    Disk,
    /// It replies `OOM`.
    Memory,
    /// It replies `NOREPLICAS` because of `min-replicas-to-write`.
    MinReplicas,
    Paused,
    /// It rejects new connections because of `maxclients`.
    MaxClients,
    /// It cannot write its state file. A server that has none yet then accepts no role.
    StateFile,
    /// It accepts connections and closes them without a valid reply, as a TLS port does with plaintext.
    ClosesConnections,
    /// A fault that this release does not know.
    #[serde(other)]
    Unknown,
}

/// What a sentinel's last login on a new connection has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum LoginFault {
    CredentialsRefused,
    ProtectedMode,
    MaxClients,
    /// The default user needs no password, although this server or another of its group has required one.
    PasswordLost,
    /// The default user needs no password yet, although the sentinel has one for it.
    PasswordNotSet,
    /// A fault that this release does not know.
    #[serde(other)]
    Unknown,
}
