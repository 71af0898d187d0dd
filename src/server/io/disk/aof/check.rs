//! Checks an AOF without running its commands, so it needs neither the server's configuration nor its memory.

use super::Folder;
use super::manifest::Manifest;
use super::read::{Consumer, Fault, read};
use crate::base::stdx::time::Now;
use crate::data::rdb::{Item, Position, PositionFields, RdbError, Reader};
use crate::server::common::table::Table;
use crate::server::persistence::aof::Aof;
use crate::server::persistence::aof::replay::{Replay, ReplayFault, Resolved, validate};
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

pub(crate) struct Findings {
    pub base_keys: usize,
    /// The commands before the fault, if there is one.
    pub commands: u64,
    pub has_wrong_checksum: bool,
    pub fault: Option<Box<Fault>>,
}

pub(crate) fn check(folder: &Folder, manifest: &Manifest, now: Now) -> Findings {
    let mut checker = Checker { table: Table::new(), aof: Aof::default(), base_keys: 0 };
    let mut replay = Replay::new(now);
    let fault = read(folder, manifest, &mut replay, &mut checker).err();
    Findings {
        base_keys: checker.base_keys,
        commands: replay.commands,
        has_wrong_checksum: replay.has_wrong_checksum(),
        fault,
    }
}

struct Checker {
    table: Table,
    /// Holds the running checksum.
    aof: Aof,
    base_keys: usize,
}

impl Consumer for Checker {
    fn snapshot(&mut self, path: &Path) -> Result<(Option<Position>, u64), RdbError> {
        let file = File::open(path).map_err(|error| RdbError::Io(error.to_string()))?;
        let (mut reader, mut position) = (Reader::new(BufReader::new(file))?, PositionFields::default());
        loop {
            match reader.next_item()? {
                Item::Aux { name, value } => position.note(&name, &value),
                Item::Entry(_) => self.base_keys += 1,
                Item::Function(_) => {}
                Item::End => break,
            }
        }
        let position = position.finish();
        self.aof.base_loaded(position.as_ref(), self.base_keys);
        Ok((position, reader.offset()))
    }

    fn commands(&mut self, replay: &mut Replay, chunk: &[u8]) -> Result<(), ReplayFault> {
        replay.feed(chunk, self.aof.checksum_mut(), |replay, at, argv, _| {
            if !matches!(validate(&self.table, false, at, argv)?, Resolved::StateRecord) {
                replay.count_command();
            }
            Ok(())
        })
    }
}
