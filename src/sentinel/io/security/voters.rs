//! Shares the core's [`Bindings`] with the tasks that accept peer links.
//!
//! A sentinel that lost its log has forgotten its votes and could vote twice in one term. It gets no link until the
//! leader has admitted its new directory.

use crate::sentinel::Sentinel;
use crate::sentinel::fleet::membership::{Bindings, LinkRefusal};
use crate::sentinel::io::peer_link::{Check, Hello, Refusal};
use parking_lot::Mutex;
use std::sync::Arc;

#[derive(Clone, Default)]
pub(crate) struct Voters {
    bindings: Arc<Mutex<Bindings>>,
}

impl Voters {
    /// Copies the core's bindings. Returns whether they changed.
    pub(crate) fn update(&self, core: &Sentinel) -> bool {
        let (new, mut known) = (core.bindings(), self.bindings.lock());
        let changed = *known != new;
        *known = new;
        changed
    }

    pub(crate) fn check(&self) -> Arc<Check<'static>> {
        let bindings = self.bindings.clone();
        Arc::new(move |peer: &Hello| {
            let checked = bindings.lock().check(peer.id, &peer.uuid, !peer.cluster.is_empty());
            checked.map_err(|refusal| match refusal {
                LinkRefusal::Removed => Refusal::Removed,
                LinkRefusal::WrongDirectory => Refusal::LostLog,
                LinkRefusal::NotAdmitted => Refusal::NotAdmitted,
            })
        })
    }
}
