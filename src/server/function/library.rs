//! Data types for loaded libraries and their functions.

use crate::server::script::Flags;

/// A loaded library.
#[derive(Clone, Debug)]
pub(crate) struct Library {
    pub name: String,
    /// The source as submitted, including the shebang line.
    pub text: Vec<u8>,
    pub functions: Vec<Function>,
}

/// A function that a library registered.
#[derive(Clone, Debug)]
pub(crate) struct Function {
    pub name: String,
    pub description: Option<Vec<u8>>,
    pub flags: Flags,
    /// Key of the Lua callback in the machine's callback table.
    pub callback: u64,
}

/// Letters, digits and underscores, for libraries and functions alike.
pub(crate) fn is_name(name: &[u8]) -> bool {
    !name.is_empty() && name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'_')
}

pub(crate) const BAD_NAME: &str = "Library names can only contain letters, numbers, or underscores(_) and must be at least one character long";

/// The names of a function's flags, in the order Redis lists them.
pub(crate) fn flag_names(flags: Flags) -> Vec<&'static str> {
    let all = [
        (flags.no_writes, "no-writes"),
        (flags.allow_oom, "allow-oom"),
        (flags.allow_stale, "allow-stale"),
        (flags.no_cluster, "no-cluster"),
        (flags.allow_cross_slot_keys, "allow-cross-slot-keys"),
    ];
    all.into_iter().filter_map(|(set, name)| set.then_some(name)).collect()
}
