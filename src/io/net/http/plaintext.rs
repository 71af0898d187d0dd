//! Tracks the plaintext clients of an HTTPS listener with `tls-allow-plaintext`, for `INFO rotation`.

use crate::base::model::rotation::{LastUse, RotationInfo};
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

/// Cheap to clone. All clones share their state, which the listener's connection limit bounds.
#[derive(Clone, Default)]
pub(crate) struct PlaintextClients(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    open: Vec<SocketAddr>,
    last: Option<(Instant, SocketAddr)>,
}

/// Counts as an open connection until it is dropped.
pub(super) struct OpenConnection(PlaintextClients, SocketAddr);

impl PlaintextClients {
    pub(super) fn open(&self, peer: SocketAddr) -> OpenConnection {
        let mut state = self.0.lock();
        state.open.push(peer);
        state.last = Some((Instant::now(), peer));
        OpenConnection(self.clone(), peer)
    }

    pub(crate) fn add_to(&self, info: &mut RotationInfo) {
        let state = self.0.lock();
        state.open.iter().for_each(|peer| info.add_plaintext_connection(*peer));
        let last = state
            .last
            .map(|(at, peer)| LastUse { seconds_ago: at.elapsed().as_secs(), address: peer.to_string() });
        info.note_plaintext_connection(last);
    }
}

impl Drop for OpenConnection {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        if let Some(index) = state.open.iter().position(|peer| *peer == self.1) {
            state.open.swap_remove(index);
        }
    }
}
