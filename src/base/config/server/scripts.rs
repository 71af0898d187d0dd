//! Script settings.

/// How long scripts may take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptConfig {
    /// After a script has run this long, other clients get BUSY errors; 0: never.
    pub busy_reply_threshold_ms: u64,
}

impl Default for ScriptConfig {
    fn default() -> Self {
        ScriptConfig { busy_reply_threshold_ms: 5000 }
    }
}
