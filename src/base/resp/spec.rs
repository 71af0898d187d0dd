//! The part of a command row that dispatch reads for every request: name, arity, flags and fixed key positions.
//! `base::resp::command` defines the whole row.

/// The number of arguments, including the command name, as in Redis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arity {
    Exactly(usize),
    AtLeast(usize),
}

impl Arity {
    pub const fn accepts(self, argc: usize) -> bool {
        match self {
            Arity::Exactly(n) => argc == n,
            Arity::AtLeast(n) => argc >= n,
        }
    }

    /// As `COMMAND INFO` shows it: negative for a minimum.
    pub(crate) const fn as_redis(self) -> i64 {
        match self {
            Arity::Exactly(n) => n as i64,
            Arity::AtLeast(n) => -(n as i64),
        }
    }
}

/// Positions of the keys in argv. A negative `last` counts from the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keys {
    pub first: usize,
    pub last: isize,
    pub step: usize,
}

pub(crate) const NO_KEYS: Keys = Keys { first: 0, last: 0, step: 0 };
pub(crate) const KEY_1: Keys = Keys { first: 1, last: 1, step: 1 };
#[cfg(test)]
pub(crate) const KEYS_ALL: Keys = Keys { first: 1, last: -1, step: 1 };
#[cfg(test)]
pub(crate) const KEYS_PAIRS: Keys = Keys { first: 1, last: -1, step: 2 };

impl Keys {
    /// Indexes of the keys in an argv of length `argc`.
    #[cfg(test)]
    pub(crate) fn positions(self, argc: usize) -> impl Iterator<Item = usize> {
        (self.first..self.end(argc)).step_by(self.step.max(1))
    }

    /// The index after the last key.
    pub(crate) fn end(self, argc: usize) -> usize {
        let last = if self.last < 0 { argc as isize + self.last } else { self.last };
        if self.first == 0 { 0 } else { (last + 1).clamp(0, argc as isize) as usize }
    }
}

/// Flags as bits, with the names `COMMAND INFO` uses.
pub(crate) type Flags = u32;
pub const WRITE: Flags = 1;
pub(crate) const READONLY: Flags = 1 << 1;
pub(crate) const DENYOOM: Flags = 1 << 2;
pub(crate) const ADMIN: Flags = 1 << 3;
pub(crate) const PUBSUB: Flags = 1 << 4;
pub(crate) const FAST: Flags = 1 << 5;
pub(crate) const BLOCKING: Flags = 1 << 6;
/// May run while the server loads its data set.
pub(crate) const LOADING: Flags = 1 << 7;
/// May run on a replica whose link to the master is down.
pub(crate) const STALE: Flags = 1 << 8;
pub(crate) const NO_MULTI: Flags = 1 << 9;
/// May run before AUTH.
pub(crate) const NO_AUTH: Flags = 1 << 10;
/// Meant for sentinels and operators; MONITOR does not show it.
pub(crate) const SUPERVISOR: Flags = 1 << 11;

/// A read that may modify data (PFCOUNT caches its result), so a write pause also blocks it.
pub(crate) const MAY_REPLICATE: Flags = 1 << 12;

/// Cannot be called from a script.
pub(crate) const NO_SCRIPT: Flags = 1 << 13;
/// May run while a busy script blocks other commands.
pub(crate) const ALLOW_BUSY: Flags = 1 << 14;
/// Runs a script or function.
pub(crate) const RUNS_SCRIPT: Flags = 1 << 15;
/// May read keys whose names come from a pattern and stored data, as SORT does with BY and GET.
pub(crate) const KEY_PATTERNS: Flags = 1 << 16;
/// Never recorded in the slow log.
pub(crate) const SKIP_SLOWLOG: Flags = 1 << 17;
/// May have a key count of zero.
pub(crate) const NO_MANDATORY_KEYS: Flags = 1 << 18;

// Redis flags that COMMAND reports and that have no effect here.
pub(crate) const SKIP_MONITOR: Flags = 1 << 19;
pub(crate) const ASKING: Flags = 1 << 20;
pub(crate) const NO_ASYNC_LOADING: Flags = 1 << 21;

pub(crate) const FLAG_NAMES: &[(Flags, &str)] = &[
    (WRITE, "write"),
    (READONLY, "readonly"),
    (DENYOOM, "denyoom"),
    (ADMIN, "admin"),
    (PUBSUB, "pubsub"),
    (FAST, "fast"),
    (BLOCKING, "blocking"),
    (LOADING, "loading"),
    (STALE, "stale"),
    (NO_MULTI, "no_multi"),
    (NO_AUTH, "no_auth"),
    (MAY_REPLICATE, "may_replicate"),
    (NO_SCRIPT, "noscript"),
    (ALLOW_BUSY, "allow_busy"),
];

#[derive(Clone, Copy, Debug)]
pub struct CommandSpec {
    /// Lower case, as `COMMAND` shows it.
    pub name: &'static str,
    pub arity: Arity,
    pub flags: Flags,
    pub keys: Keys,
    /// The main category, such as `@string`, for the short form of COMMAND. ACL rules do not use it.
    pub category: &'static str,
    pub summary: &'static str,
}

impl CommandSpec {
    pub const fn has(&self, flag: Flags) -> bool {
        self.flags & flag != 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_positions() {
        assert_eq!(KEY_1.positions(3).collect::<Vec<_>>(), [1]);
        assert_eq!(KEYS_ALL.positions(4).collect::<Vec<_>>(), [1, 2, 3]);
        assert_eq!(KEYS_PAIRS.positions(5).collect::<Vec<_>>(), [1, 3]);
        assert_eq!(NO_KEYS.positions(5).count(), 0);
    }
}
