//! What the proxy knows about individual commands: which may be repeated, in which form, and what they leave behind
//! on a connection.

pub(crate) mod blocking;
mod class;
mod refusal;
mod scripts;
mod state;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use class::Class;
pub(crate) use refusal::{FAILING_REQUEST, is_refusal, rejects_read_only_script, write_refusal};
pub(crate) use scripts::{Digest, LinkScripts, Preload, ScriptCache, ServerCache};
pub(crate) use state::{ConnectionState, SettingCounts};
pub(crate) use table::{CommandTable, Request, Signal};

/// Whether the argument at `index` is this keyword.
pub(super) fn has_keyword(argv: &[&[u8]], index: usize, keyword: &str) -> bool {
    argv.get(index).is_some_and(|arg| arg.eq_ignore_ascii_case(keyword.as_bytes()))
}

pub(super) fn encode_request(argv: &[&[u8]]) -> Vec<u8> {
    let mut request = Vec::new();
    crate::base::resp::encode::command(&mut request, argv);
    request
}
