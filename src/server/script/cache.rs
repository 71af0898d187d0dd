//! The script cache. A script from SCRIPT LOAD stays until SCRIPT FLUSH. Scripts from EVAL are evicted, least
//! recently used first, because an application that puts values into its scripts never stops adding them.

use super::machine::Machine;
use super::sandbox::MEMORY_BYTES_MAX;
use super::{lua, shebang};
use crate::data::commands::CommandError;
use mlua::RegistryKey;
use std::collections::BTreeMap;

/// As in Redis 7.4.
const EVAL_SCRIPTS_MAX: usize = 500;
/// The cache counts towards `maxmemory`, so a few hundred large scripts would evict keys.
const EVAL_SOURCE_BYTES_MAX: usize = 8 << 20;

/// A compiled script in the cache.
pub(crate) struct Program {
    /// Kept in the Lua registry, which is unbounded. `mlua` can hold only a few thousand functions at a time.
    pub(super) function: RegistryKey,
    pub flags: shebang::Flags,
    pub text_bytes: usize,
    /// For SCRIPT SHOW, and for copies of the cache.
    pub(super) source: Box<[u8]>,
    /// The key in `Lru::digests`. `None` if the script cannot be evicted.
    last_use: Option<u64>,
}

impl Program {
    pub(super) fn is_evictable(&self) -> bool {
        self.last_use.is_some()
    }
}

/// The scripts that can be evicted.
#[derive(Default)]
pub(super) struct Lru {
    digests: BTreeMap<u64, Box<str>>,
    uses: u64,
    source_bytes: usize,
}

impl Lru {
    fn push(&mut self, digest: Box<str>) -> u64 {
        self.uses += 1;
        self.digests.insert(self.uses, digest);
        self.uses
    }

    /// The newest script stays whatever its size, because it is about to run.
    fn is_over_limit(&self) -> bool {
        let count = self.digests.len();
        count > EVAL_SCRIPTS_MAX || (count > 1 && self.source_bytes > EVAL_SOURCE_BYTES_MAX)
    }
}

impl Machine {
    /// Returns whether the script is new, or has stopped being evictable.
    pub(super) fn cache(
        &mut self,
        digest: &str,
        text: &[u8],
        is_evictable: bool,
    ) -> Result<bool, CommandError> {
        if let Some(program) = self.programs.get_mut(digest) {
            let Some(last_use) = program.last_use.take_if(|_| !is_evictable) else { return Ok(false) };
            self.lru.digests.remove(&last_use);
            self.lru.source_bytes -= program.text_bytes;
            return Ok(true);
        }
        let mut program = self.compile_program(text)?;
        if is_evictable {
            program.last_use = Some(self.lru.push(digest.into()));
            self.lru.source_bytes += text.len();
        }
        self.source_bytes += text.len();
        self.programs.insert(digest.into(), program);
        Ok(true)
    }

    /// Returns a cached script, and marks it as the most recently used.
    pub(super) fn use_program(&mut self, digest: &str) -> Option<&Program> {
        let program = self.programs.get_mut(digest)?;
        if let Some(last_use) = program.last_use.filter(|&last_use| last_use != self.lru.uses) {
            program.last_use = self.lru.digests.remove(&last_use).map(|digest| self.lru.push(digest));
        }
        Some(program)
    }

    /// Evicts scripts until the cache is within its limits, and returns their digests.
    pub(super) fn evict_scripts(&mut self) -> Vec<Box<str>> {
        let mut evicted = Vec::new();
        while self.lru.is_over_limit()
            && let Some((_, digest)) = self.lru.digests.pop_first()
        {
            self.evict(&digest);
            evicted.push(digest);
        }
        evicted
    }

    /// Returns false if the script is not cached or cannot be evicted.
    pub(super) fn evict(&mut self, digest: &str) -> bool {
        let Some(last_use) = self.programs.get(digest).and_then(|program| program.last_use) else {
            return false;
        };
        let Some(program) = self.programs.remove(digest) else { return false };
        self.lru.digests.remove(&last_use);
        self.lru.source_bytes -= program.text_bytes;
        self.source_bytes -= program.text_bytes;
        // Dropping the key would keep the function alive. This fails only for a key of another Lua state.
        let _ = self.world().lua.remove_registry_value(program.function);
        true
    }

    fn compile_program(&self, text: &[u8]) -> Result<Program, CommandError> {
        let (flags, code) = shebang::parse(text).map_err(CommandError::Text)?;
        // Sources are stored outside Lua, and a long one can compile to almost nothing.
        if self.source_bytes + text.len() > MEMORY_BYTES_MAX {
            return Err("ERR Error compiling script (new function): not enough memory".into());
        }
        let function = self.compile("@user_script", code).map_err(|reason| {
            CommandError::Text(format!("ERR Error compiling script (new function): {reason}"))
        })?;
        let stored = self.world().lua.create_registry_value(function);
        let function = stored.map_err(|error| CommandError::Text(format!("ERR {}", lua::text_of(&error))))?;
        Ok(Program { function, flags, text_bytes: text.len(), source: text.into(), last_use: None })
    }
}
