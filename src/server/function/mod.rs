//! Redis Functions: scripts that are loaded as libraries, stored with the data (RDB, AOF, full sync) and
//! called by name.
//!
//! All libraries share one dedicated `script::Machine`. Their source text is authoritative, and the machine
//! can be rebuilt from it. `metadata` parses a library's first line, `load` runs its source to register its
//! functions, and `commands` implements FUNCTION and FCALL. This module performs no I/O and reads no system
//! clock.

pub(crate) mod commands;
mod library;
mod list;
mod load;
pub(crate) mod metadata;
mod persist;
mod register;

use super::script::{Flags, Machine};
use crate::base::config::server::compatibility::Compatibility;
use library::Library;
pub(crate) use load::LoadBudget;
use std::collections::BTreeMap;

/// The server's function state.
#[derive(Default)]
pub(crate) struct Functions {
    /// Created when the first library is loaded. Taken out while a function runs.
    machine: Option<Box<Machine>>,
    /// By name.
    libraries: BTreeMap<String, Library>,
    /// Arguments of the suspended function's request, for FUNCTION STATS.
    request: Vec<Box<[u8]>>,
    /// A library from the startup snapshot failed to load.
    is_incomplete: bool,
    compatibility: Compatibility,
}

impl Functions {
    pub(crate) fn new(compatibility: Compatibility) -> Self {
        Functions { compatibility, ..Functions::default() }
    }

    pub(crate) fn is_incomplete(&self) -> bool {
        self.is_incomplete
    }

    pub(crate) fn library_count(&self) -> usize {
        self.libraries.len()
    }

    pub(crate) fn function_count(&self) -> usize {
        self.libraries.values().map(|library| library.functions.len()).sum()
    }

    /// Bytes used by library sources, and by Lua.
    pub(crate) fn sizes(&self) -> (usize, usize) {
        let texts = self.libraries.values().map(|library| library.text.len()).sum();
        (texts, self.machine.as_ref().map_or(0, |machine| machine.used_bytes()))
    }

    pub(crate) fn free_garbage(&mut self) {
        if let Some(machine) = &mut self.machine {
            machine.free_garbage();
        }
    }

    /// Stores the machine again after a function has finished.
    pub(crate) fn put_machine_back(&mut self, machine: Box<Machine>) {
        self.request.clear();
        // If libraries were loaded meanwhile, they are on a new machine, which is kept.
        if self.machine.is_none() {
            self.machine = Some(machine);
        }
    }

    pub(crate) fn flags_of(&self, name: &[u8]) -> Option<Flags> {
        self.find(name).map(|(_, function)| function.flags)
    }

    /// Case-insensitive lookup, as in Redis.
    fn find(&self, name: &[u8]) -> Option<(&Library, &library::Function)> {
        self.libraries.values().find_map(|library| {
            let found =
                library.functions.iter().find(|function| function.name.as_bytes().eq_ignore_ascii_case(name));
            Some((library, found?))
        })
    }
}
