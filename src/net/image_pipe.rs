//! An image on its way from a link to the thread that decodes it: piece by piece, and without a file between.
//!
//! Promises: what waits is bounded, so a slow decoder slows the master down; an image that ends early is an
//! error of the decoder; the thread ends when the link does.

use super::courtesy::{Courtesy, lower_priority};
use crate::rdb::{self, Ground, Loaded, RdbError};
use std::io::Read;
use tokio::sync::{mpsc, oneshot};

/// Pieces that wait; each is what was read from the master at once.
const PIECES_MAX: usize = 64;

/// What became of an image.
type Outcome = Result<Loaded, RdbError>;

/// The end that the link holds.
pub(super) struct ImagePipe {
    /// Nothing more is taken when it is gone.
    pieces: Option<mpsc::Sender<Vec<u8>>>,
    outcome: oneshot::Receiver<Outcome>,
}

impl ImagePipe {
    pub(super) fn start(ground: Ground) -> std::io::Result<ImagePipe> {
        let (pieces, inbox) = mpsc::channel(PIECES_MAX);
        let (tell, outcome) = oneshot::channel();
        std::thread::Builder::new().name("load-image".into()).spawn(move || {
            lower_priority();
            let pieces = Pieces { inbox, piece: Vec::new(), used: 0, courtesy: Courtesy::begin() };
            // A link that is gone needs no answer.
            let _ = tell.send(rdb::load(pieces, ground, None));
        })?;
        Ok(ImagePipe { pieces: Some(pieces), outcome })
    }

    /// Waits while the decoder is behind. One that has ended takes no more, which [`ImagePipe::outcome`] explains.
    pub(super) async fn push(&mut self, piece: Vec<u8>) {
        if let Some(pieces) = &self.pieces
            && !piece.is_empty()
            && pieces.send(piece).await.is_err()
        {
            self.pieces = None;
        }
    }

    /// The decoder has ended before the image.
    pub(super) fn is_over(&self) -> bool {
        self.pieces.is_none()
    }

    /// Nothing more comes.
    pub(super) fn finish(&mut self) {
        self.pieces = None;
    }

    /// `None`: the thread panicked. To be asked until it answers, once.
    pub(super) async fn outcome(&mut self) -> Option<Outcome> {
        (&mut self.outcome).await.ok()
    }
}

/// The end that the decoder reads.
struct Pieces {
    inbox: mpsc::Receiver<Vec<u8>>,
    piece: Vec<u8>,
    used: usize,
    courtesy: Courtesy,
}

impl Read for Pieces {
    fn read(&mut self, out: &mut [u8]) -> std::io::Result<usize> {
        if self.used == self.piece.len() {
            self.courtesy.step_aside();
            let Some(piece) = self.inbox.blocking_recv() else { return Ok(0) };
            (self.piece, self.used) = (piece, 0);
        }
        let rest = &self.piece[self.used..];
        let count = rest.len().min(out.len());
        out[..count].copy_from_slice(&rest[..count]);
        self.used += count;
        Ok(count)
    }
}
