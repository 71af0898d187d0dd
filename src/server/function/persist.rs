//! Persistence and replication of libraries, which are stored as source text.

use super::load::LoadBudget;
use super::{Functions, metadata};
use crate::rdb::RdbWriter;
use crate::server::{Level, Server};

impl Functions {
    /// Library sources, ordered by library name.
    pub fn texts(&self) -> impl Iterator<Item = &[u8]> {
        self.libraries.values().map(|library| library.text.as_slice())
    }

    /// The name and source of the loaded library that has the name declared in `text`.
    pub(crate) fn library_named_in(&self, text: &[u8]) -> Option<(&str, &[u8])> {
        let library = self.libraries.get(&metadata::parse(text).ok()?.0)?;
        Some((&library.name, &library.text))
    }
}

impl Server {
    /// Loads a library that another shard has accepted, and propagates it.
    pub(crate) fn replace_library(&mut self, text: &[u8]) -> Result<(), String> {
        let mut log_lines = Vec::new();
        let result = self.functions.load(text, true, LoadBudget::unlimited(), &mut log_lines);
        self.emit_library_logs(log_lines);
        result?;
        self.cx.metrics.stats.dirty += 1;
        self.feed(0, &[b"FUNCTION", b"LOAD", b"REPLACE", text]);
        Ok(())
    }

    /// Writes the libraries ahead of the keys in an RDB snapshot.
    pub(crate) fn rdb_with_functions(&self, image: RdbWriter) -> RdbWriter {
        image.with_functions(self.functions.texts())
    }

    /// Replaces the current libraries with those of an RDB snapshot. A library that fails to load is skipped
    /// and logged, because the data does not depend on it.
    pub fn take_functions(&mut self, texts: &[Vec<u8>]) {
        self.functions = Functions::new(self.cx.config.compatibility);
        for text in texts {
            let mut log_lines = Vec::new();
            let result = self.functions.load(text, false, LoadBudget::unlimited(), &mut log_lines);
            self.emit_library_logs(log_lines);
            if let Err(reason) = result {
                self.functions.is_incomplete = true;
                let first = text.split(|&byte| byte == b'\n').next().unwrap_or_default();
                let first = String::from_utf8_lossy(&first[..first.len().min(100)]).into_owned();
                self.cx.log(
                    Level::Error,
                    format!("skipped a function library ({first}): {reason}; fix it and reload it with FUNCTION LOAD"),
                );
            }
        }
    }

    /// Loads the libraries of a master's snapshot without replacing the current ones. Fails if any library
    /// fails to load, because a replica that acknowledges the snapshot's offset must have all of its
    /// contents.
    pub(crate) fn load_all_functions(&mut self, texts: &[Vec<u8>]) -> Result<Functions, String> {
        let (mut functions, mut log_lines) = (Functions::new(self.cx.config.compatibility), Vec::new());
        let result = texts.iter().try_for_each(|text| {
            functions.load(text, false, LoadBudget::unlimited(), &mut log_lines).map(drop)
        });
        self.emit_library_logs(log_lines);
        result.map(|()| functions)
    }

    pub(super) fn emit_library_logs(&mut self, log_lines: super::load::LogLines) {
        for (level, message) in log_lines {
            let level = match level {
                0 | 1 => Level::Debug,
                2 => Level::Info,
                _ => Level::Warning,
            };
            let message = &message[..message.len().min(1024)];
            self.cx.log(level, format!("function: {}", String::from_utf8_lossy(message)));
        }
    }
}
