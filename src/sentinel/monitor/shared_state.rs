//! The requests that carry shared users and settings, and what this sentinel knows about one server's copy.

use super::Monitor;
use super::instances::Instance;
use crate::base::config::Secret;
use crate::base::model::Address;
use crate::base::model::shared_state::{
    RequestOutcome, Revision, ServerReport, TombstoneQuery, Update, UserRequest,
};
use crate::base::stdx::time::Instant;
use std::sync::Arc;

/// Limits a server's error text, because it is copied into the status.
const ERROR_CHARS_MAX: usize = 300;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SharedRequest {
    Update(Update),
    NeededTombstones(Arc<TombstoneQuery>),
    CheckSettings(Vec<(String, String)>),
    CheckUsers(Arc<UserRequest>),
    GetChangedLines,
    /// The JSON of the edits on which all files agree. Its digests depend on passwords.
    ShareEdits(Secret),
    /// The credentials with which this sentinel would log in now.
    CurrentLogin {
        user: String,
        password_hash: Secret,
    },
    GetState,
    GetRequest,
    EndRequest {
        id: u64,
        outcome: RequestOutcome,
    },
}

impl SharedRequest {
    /// The revision that the request gives to the server.
    pub(crate) fn revision(&self) -> Option<Revision> {
        match self {
            SharedRequest::Update(Update { state, .. }) => Some(state.revision),
            _ => None,
        }
    }

    pub(super) fn words(&self, group: &str) -> Vec<Vec<u8>> {
        let (verb, args) = match self {
            SharedRequest::Update(update) => ("SETSHARED", vec![update.encode()]),
            SharedRequest::NeededTombstones(query) => {
                ("GETSHARED", vec![b"NEEDED".to_vec(), serde_json::to_vec(query).unwrap_or_default()])
            }
            SharedRequest::CheckSettings(pairs) => {
                let words = pairs.iter().flat_map(|(name, value)| [name, value]);
                ("CHECKSETTINGS", words.map(|word| word.clone().into_bytes()).collect())
            }
            SharedRequest::CheckUsers(request) => ("CHECKUSERS", vec![request.encode()]),
            SharedRequest::GetChangedLines => ("GETSHARED", vec![b"EDITS".to_vec()]),
            SharedRequest::ShareEdits(json) => ("SETSHARED", vec![b"EDITS".to_vec(), json.expose().into()]),
            SharedRequest::CurrentLogin { user, password_hash } => {
                ("CHECKUSERS", ["LOGIN", user.as_str(), password_hash.expose()].map(Vec::from).to_vec())
            }
            SharedRequest::GetState => ("GETSHARED", Vec::new()),
            SharedRequest::GetRequest => ("GETREQUEST", Vec::new()),
            SharedRequest::EndRequest { id, outcome } => {
                ("ENDREQUEST", vec![id.to_string().into_bytes(), outcome.encode().into_bytes()])
            }
        };
        ["VEDETTE", verb, group].map(Vec::from).into_iter().chain(args).collect()
    }
}

/// Reset whenever the server reports another revision.
#[derive(Clone, Debug)]
pub struct SharedProgress {
    revision: Revision,
    pub(crate) since: Instant,
    /// Why the server's state could not be read or replaced, and when.
    pub(crate) error: Option<(String, Instant)>,
}

impl SharedProgress {
    pub(super) fn new(revision: Revision, now: Instant) -> Self {
        SharedProgress { revision, since: now, error: None }
    }
}

impl Instance {
    /// `None` unless the server is connected, obeys this fleet, and supports shared state.
    pub(crate) fn shared_report(&self) -> Option<&ServerReport> {
        self.current_info()
            .filter(|_| self.ownership.fleet_conflict().is_none())?
            .bundled
            .as_ref()?
            .shared
            .as_deref()
    }
}

impl Monitor {
    /// Replies arrive in order, so an older INFO cannot overwrite this.
    pub(crate) fn note_shared_revision(&mut self, now: Instant, address: &Address, revision: Revision) {
        let Some(instance) = self.registry.get_mut(address) else { return };
        if let Some(report) =
            instance.last_known_info.as_mut().and_then(|info| info.bundled.as_mut()?.shared.as_mut())
        {
            report.revision = revision;
        }
        if instance.shared.revision != revision {
            instance.shared = SharedProgress::new(revision, now);
        }
    }

    pub(crate) fn note_shared_error(&mut self, now: Instant, address: &Address, error: &str) {
        if let Some(instance) = self.registry.get_mut(address) {
            instance.shared.error = Some((printable(error), now));
        }
    }
}

pub(super) fn parse_report(json: &str) -> Option<Box<ServerReport>> {
    let mut report: Box<ServerReport> = serde_json::from_str(json).ok()?;
    report.error = report.error.as_deref().map(printable);
    Some(report)
}

fn printable(text: &str) -> String {
    text.chars().filter(|c| !c.is_control()).take(ERROR_CHARS_MAX).collect()
}
