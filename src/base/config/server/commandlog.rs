//! Settings of the command logs. The threshold and length of the slow log are fields of `ServerConfig`.

use super::directives::{COUNT_MAX, Directive, live};
use super::values::number;

/// A log of large requests or of large replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeLogConfig {
    /// Negative: off.
    pub threshold_bytes: i64,
    pub len_max: usize,
}

impl SizeLogConfig {
    #[inline]
    pub(crate) fn records(self, bytes: usize) -> bool {
        // A negative threshold becomes larger than any size.
        bytes as u64 >= self.threshold_bytes as u64
    }
}

/// How much of a request an entry stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EntryLimits {
    pub args_max: usize,
    pub arg_bytes_max: usize,
}

impl Default for EntryLimits {
    fn default() -> Self {
        EntryLimits { args_max: 32, arg_bytes_max: 128 }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandLogConfig {
    pub requests: SizeLogConfig,
    pub replies: SizeLogConfig,
    pub entry: EntryLimits,
}

impl Default for CommandLogConfig {
    fn default() -> Self {
        let log = SizeLogConfig { threshold_bytes: 1 << 20, len_max: 128 };
        CommandLogConfig { requests: log, replies: log, entry: EntryLimits::default() }
    }
}

pub(super) const ROWS: &[Directive] = &[
    live(
        "commandlog-request-larger-than",
        |c| c.commandlog.requests.threshold_bytes.to_string(),
        |c, w| number(w, -1, i64::MAX).map(|v| c.commandlog.requests.threshold_bytes = v),
    ),
    live(
        "commandlog-large-request-max-len",
        |c| c.commandlog.requests.len_max.to_string(),
        |c, w| number(w, 0, i64::MAX).map(|v| c.commandlog.requests.len_max = v as usize),
    ),
    live(
        "commandlog-reply-larger-than",
        |c| c.commandlog.replies.threshold_bytes.to_string(),
        |c, w| number(w, -1, i64::MAX).map(|v| c.commandlog.replies.threshold_bytes = v),
    ),
    live(
        "commandlog-large-reply-max-len",
        |c| c.commandlog.replies.len_max.to_string(),
        |c, w| number(w, 0, i64::MAX).map(|v| c.commandlog.replies.len_max = v as usize),
    ),
    live(
        "slowlog-entry-max-argc",
        |c| c.commandlog.entry.args_max.to_string(),
        |c, w| number(w, 2, COUNT_MAX).map(|v| c.commandlog.entry.args_max = v as usize),
    ),
    live(
        "slowlog-entry-max-string-len",
        |c| c.commandlog.entry.arg_bytes_max.to_string(),
        |c, w| number(w, 1, i64::MAX).map(|v| c.commandlog.entry.arg_bytes_max = v as usize),
    ),
];
