//! Where the data of a restore comes from, and its verification without servers.

use crate::backup::{self, BackupError, Contents, Requirements, Selector};
use crate::cli::Failure;
use crate::cli::backup::files::Input;
use crate::cli::backup::now_ms;
use crate::cli::backup::progress::Progress;
use std::io::Read;
use std::path::Path;

pub(super) enum Origin {
    File(Input),
}

/// The result of reading a whole backup.
pub(super) struct Verified {
    pub(super) contents: Contents,
    pub(super) requirements: Requirements,
}

impl Origin {
    /// For messages and the status.
    pub(super) fn name(&self) -> &str {
        match self {
            Origin::File(input) => &input.name,
        }
    }

    /// Copies a stream to a temporary file, so that every later read gives the same bytes.
    pub(super) fn make_repeatable(&mut self, directory: &Path) -> Result<(), Failure> {
        if !matches!(self, Origin::File(Input { bytes: Some(_), .. })) {
            let from = self.read("receiving").map_err(Failure::new)?;
            *self = Origin::File(Input::spool(self.name(), from, directory)?);
        }
        Ok(())
    }

    /// Reads from the start, and shows the progress.
    pub(super) fn read(&self, activity: &str) -> Result<Box<dyn Read + Send>, String> {
        match self {
            Origin::File(input) => {
                let file = input.rewound().map_err(|error| format!("cannot read {}: {error}", input.name))?;
                Ok(Box::new(Progress::of_bytes(activity, input.bytes).into_tracked(file)))
            }
        }
    }

    pub(super) fn verify(&self, selector: &Selector) -> Result<Verified, String> {
        let (mut requirements, began_ms) = (Requirements::default(), now_ms());
        let contents = backup::read(self.read("verifying")?, &mut |item| {
            requirements.add(item, selector, began_ms);
            Ok(())
        });
        Ok(Verified { contents: contents.map_err(|error| self.describe(error))?, requirements })
    }

    pub(super) fn describe(&self, error: BackupError) -> String {
        match error {
            BackupError::Stopped(reason) => reason,
            _ => format!("{} is not a usable backup: {error}", self.name()),
        }
    }
}
