//! Persistence and replication of libraries, which are stored as source text.

use super::load::{LoadBudget, LogLines};
use super::{Functions, metadata};
use crate::server::context::Context;
use crate::server::{Level, script};

impl Functions {
    /// Library sources, ordered by library name.
    pub(crate) fn texts(&self) -> impl Iterator<Item = &[u8]> {
        self.libraries.values().map(|library| library.text.as_slice())
    }

    /// The name and source of the loaded library that has the name declared in `text`.
    pub(crate) fn library_named_in(&self, text: &[u8]) -> Option<(&str, &[u8])> {
        let library = self.libraries.get(&metadata::parse(text).ok()?.0)?;
        Some((&library.name, &library.text))
    }

    /// Loads a library that was accepted elsewhere, and so has no time limit.
    pub(crate) fn load_accepted(
        &mut self,
        cx: &mut Context,
        text: &[u8],
        replace: bool,
    ) -> Result<(), String> {
        with_log(cx, |log| self.load(text, replace, LoadBudget::unlimited(), log)).map(drop)
    }

    /// Replaces the current libraries with those of an RDB file. A library that fails to load is skipped
    /// and logged, because the data does not depend on it.
    pub(crate) fn replace_all(&mut self, cx: &mut Context, texts: &[Vec<u8>]) {
        *self = Functions::new(cx.config.compatibility);
        for text in texts {
            if let Err(reason) = self.load_accepted(cx, text, false) {
                self.is_incomplete = true;
                let first = text.split(|&byte| byte == b'\n').next().unwrap_or_default();
                let first = String::from_utf8_lossy(&first[..first.len().min(100)]).into_owned();
                cx.log(
                    Level::Error,
                    format!("skipped a function library ({first}): {reason}; fix it and reload it with FUNCTION LOAD"),
                );
            }
        }
    }

    /// Whether FUNCTION LOAD would accept these libraries.
    pub(crate) fn check(cx: &mut Context, texts: &[Vec<u8>]) -> Result<(), String> {
        let (mut functions, clock) = (Functions::new(cx.config.compatibility), cx.metrics.clock());
        texts.iter().try_for_each(|text| {
            with_log(cx, |log| functions.load(text, false, LoadBudget::limited(clock), log)).map(drop)
        })
    }

    /// Loads the libraries of a master's snapshot. Fails if any library fails to load, because a replica that
    /// acknowledges the snapshot's offset must have all of its contents.
    pub(crate) fn from_master(cx: &mut Context, texts: &[Vec<u8>]) -> Result<Functions, String> {
        let mut functions = Functions::new(cx.config.compatibility);
        texts.iter().try_for_each(|text| functions.load_accepted(cx, text, false))?;
        Ok(functions)
    }
}

/// Runs `load`, and logs the messages of the libraries even if it fails.
pub(super) fn with_log<T>(cx: &mut Context, load: impl FnOnce(&mut LogLines) -> T) -> T {
    let mut lines = Vec::new();
    let result = load(&mut lines);
    lines.iter().for_each(|(level, message)| script::log(cx, "function", *level, message));
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_library_is_skipped_in_a_file_but_fails_a_full_sync() {
        let mut cx = Context::for_test();
        let valid = "#!lua name=b\nredis.register_function('f', function() end)";
        let texts = ["#!lua name=a\n(", valid].map(Vec::from);
        assert!(Functions::from_master(&mut cx, &texts).is_err());
        let mut functions = Functions::default();
        functions.replace_all(&mut cx, &texts);
        assert!(functions.is_incomplete() && functions.texts().eq([valid.as_bytes()]));
    }
}
