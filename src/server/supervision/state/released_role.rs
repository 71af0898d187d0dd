//! The content of `vedette-PORT.role`: the role that a released server keeps across restarts.
//!
//! Failovers never rewrite a server's configuration, so its `replicaof` may be out of date at the release. The stored role
//! replaces it for as long as the configuration is unchanged.

use crate::base::model::Address;

const HEAD: &str = "vedette-role 1\n";
const NO_MASTER: &str = "none";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleasedRole {
    /// `replicaof` in the configuration at the time of the release.
    configured: Option<Address>,
    /// `None`: the server is a master.
    master: Option<Address>,
}

impl ReleasedRole {
    /// `None` if the configuration already gives this role.
    pub(crate) fn new(configured: Option<Address>, master: Option<Address>) -> Option<Self> {
        (configured != master).then_some(ReleasedRole { configured, master })
    }

    /// False once the operator has changed `replicaof`.
    pub(crate) fn applies_to(&self, configured: Option<&Address>) -> bool {
        self.configured.as_ref() == configured
    }

    pub(crate) fn into_master(self) -> Option<Address> {
        self.master
    }

    pub fn encode(&self) -> String {
        let text =
            |address: &Option<Address>| address.as_ref().map_or(NO_MASTER.to_owned(), Address::to_string);
        format!("{HEAD}configured {}\nmaster {}\nend\n", text(&self.configured), text(&self.master))
    }

    /// The error completes a sentence that starts with the file's name.
    pub fn decode(text: &str) -> Result<Self, &'static str> {
        let version =
            text.lines().next().and_then(|line| line.strip_prefix("vedette-role ")?.parse::<u64>().ok());
        if version.is_some_and(|version| version > 1) {
            return Err("was written by a newer Vedette");
        }
        Self::decode_fields(text).ok_or("is damaged")
    }

    fn decode_fields(text: &str) -> Option<Self> {
        let mut lines = text.strip_prefix(HEAD)?.strip_suffix("end\n")?.lines();
        let mut field = |name: &str| match lines.next()?.strip_prefix(name)? {
            NO_MASTER => Some(None),
            address => parse_master(address).filter(|at| Address::is_valid_host(&at.host)).map(Some),
        };
        Some(ReleasedRole { configured: field("configured ")?, master: field("master ")? })
    }
}

/// Unlike other addresses, that of `replicaof` may have port 0.
fn parse_master(text: &str) -> Option<Address> {
    match text.strip_suffix(":0") {
        Some(host) => Some(Address::new(host.trim_matches(['[', ']']), 0)),
        None => text.parse().ok(),
    }
}
