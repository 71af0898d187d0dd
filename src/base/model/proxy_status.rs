//! What a proxy reports about itself.
//!
//! The report is the client name of the proxy's connection to each sentinel. Setting it needs no ACL right and works
//! with every release, and the report of a stopped proxy disappears with its connection.

use serde::{Deserialize, Serialize};

const NAME_PREFIX: &str = "vedette-proxy:";
const NAME_BYTES_MAX: usize = 2048;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProxyStatus {
    /// The group or cluster.
    pub name: String,
    /// The host name of the proxy's machine or container.
    pub host: String,
    pub listen: String,
    /// `transparent` or `relay`.
    pub mode: String,
    pub version: String,
    pub clients: usize,
    /// The proxy has stopped polling the sentinel, or one of its threads has stopped serving clients.
    pub hangs: bool,
    /// Why the proxy cannot reach a master that is not down.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

impl ProxyStatus {
    /// JSON with only the characters that a client name may have.
    pub fn to_client_name(&self) -> String {
        let mut name = NAME_PREFIX.to_owned();
        for unit in serde_json::to_string(self).unwrap_or_default().encode_utf16() {
            match u8::try_from(unit) {
                Ok(byte) if byte.is_ascii_graphic() => name.push(byte.into()),
                _ => name += &format!("\\u{unit:04x}"),
            }
        }
        name
    }

    pub(crate) fn is_client_name(name: &str) -> bool {
        name.starts_with(NAME_PREFIX)
    }

    /// Any client of a sentinel can set such a name, so control characters are removed.
    pub fn from_client_name(name: &str) -> Option<Self> {
        let json = name.strip_prefix(NAME_PREFIX).filter(|json| json.len() <= NAME_BYTES_MAX)?;
        let mut proxy: Self = serde_json::from_str(json).ok()?;
        let Self { name, host, listen, mode, version, error, .. } = &mut proxy;
        for text in [name, host, listen, mode, version].into_iter().chain(error) {
            text.retain(|character| !character.is_control());
        }
        Some(proxy)
    }

    /// `app1/0.0.0.0:6378`.
    pub(crate) fn id(&self) -> String {
        format!("{}/{}", self.host, self.listen)
    }

    pub(crate) fn is_ok(&self) -> bool {
        !self.hangs && self.error.is_none()
    }

    pub(crate) fn state(&self) -> &'static str {
        match (self.hangs, &self.error) {
            (true, _) => "hangs",
            (false, Some(_)) => "no master",
            (false, None) => "ok",
        }
    }
}
