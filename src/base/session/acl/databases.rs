//! Database rules (`alldbs`, `resetdbs`, `db=0,1`): the databases that a selector allows, and the databases
//! that a request uses.

use super::{Denied, RuleError, catalogue};
use crate::base::resp::command::prelude::*;
use crate::base::stdx::number::parse_i64;
use std::collections::BTreeSet;
use std::num::IntErrorKind;

/// The database in which a request runs, and the number of databases of the server.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DbContext {
    pub selected: usize,
    pub count: usize,
}

impl DbContext {
    /// For callers that have no connection.
    pub(crate) const FIRST: DbContext = DbContext { selected: 0, count: usize::MAX };

    /// The database that an argument names. An invalid number is `None`, because the command rejects it.
    pub(crate) fn parse(self, arg: &[u8]) -> Option<usize> {
        parse_i64(arg).and_then(|db| usize::try_from(db).ok()).filter(|db| *db < self.count)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Databases {
    #[default]
    All,
    Only(BTreeSet<usize>),
}

impl Databases {
    /// Returns `None` if `rule` is not a database rule. Each rule replaces the previous one.
    pub(crate) fn parse(rule: &[u8]) -> Result<Option<Self>, RuleError> {
        Ok(match rule.split_at_checked(3) {
            _ if rule.eq_ignore_ascii_case(b"alldbs") => Some(Databases::All),
            _ if rule.eq_ignore_ascii_case(b"resetdbs") => Some(Databases::Only(BTreeSet::new())),
            Some((prefix, list)) if prefix.eq_ignore_ascii_case(b"db=") => {
                let numbers = list.split(|byte| *byte == b',').map(parse_number);
                Some(Databases::Only(numbers.collect::<Result<_, _>>()?))
            }
            _ => None,
        })
    }

    /// The rule, as in ACL LIST.
    pub(crate) fn text(&self) -> String {
        match self {
            Databases::All => "alldbs".to_owned(),
            Databases::Only(allowed) if allowed.is_empty() => "resetdbs".to_owned(),
            Databases::Only(allowed) => {
                format!("db={}", allowed.iter().map(usize::to_string).collect::<Vec<_>>().join(","))
            }
        }
    }

    /// The denial for the first database that the request uses but may not.
    #[inline]
    pub(crate) fn check(&self, index: Option<usize>, argv: &[&[u8]], context: DbContext) -> Option<Denied> {
        let Databases::Only(allowed) = self else { return None };
        let command = catalogue::command(index?)?;
        let denied_argument = |at: usize| {
            let db = context.parse(argv.get(at)?)?;
            (!allowed.contains(&db)).then_some(Denied::Database(at))
        };
        let denied_unless = |is_allowed: bool| (!is_allowed).then_some(Denied::Database(0));
        let denied_selected = || denied_unless(allowed.contains(&context.selected));
        match command.spec.name {
            "select" => denied_argument(1),
            "swapdb" => denied_argument(1).or_else(|| denied_argument(2)),
            "flushall" => denied_unless((0..context.count).all(|db| allowed.contains(&db))),
            // Valkey checks only the target, which lets a user take keys out of a forbidden database.
            "move" => denied_argument(2).or_else(denied_selected),
            "copy" => {
                let mut targets = (4..argv.len()).filter(|at| argv[at - 1].eq_ignore_ascii_case(b"db"));
                targets.find_map(denied_argument).or_else(denied_selected)
            }
            _ if uses_keyspace(command) => denied_selected(),
            _ => None,
        }
    }
}

fn uses_keyspace(command: &Command) -> bool {
    command.categories() & (acl::KEYSPACE | acl::READ | acl::WRITE) != 0
        || command.key_specs.iter().any(|spec| !spec.has(NOT_KEY))
}

/// A number may exceed `databases`, because one ACL file can serve several servers.
fn parse_number(digits: &[u8]) -> Result<usize, RuleError> {
    let text = std::str::from_utf8(digits).map_err(|_| RuleError::Syntax)?;
    let number = text.parse::<i32>().map_err(|error| match error.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => RuleError::DatabaseRange,
        _ => RuleError::Syntax,
    })?;
    usize::try_from(number).map_err(|_| RuleError::DatabaseRange)
}
