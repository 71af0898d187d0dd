//! Splits a command whose keys are independent into one request per slot. The parts are not atomic together.

use super::fanout::{Fanout, Part, Target};
use super::merge::Merge;
use crate::base::model::cluster::{Slot, key_slot};
use crate::base::resp::Argv;

/// `None` if the command cannot be split.
pub(super) fn args_per_key(name: &str) -> Option<usize> {
    match name {
        "mget" | "del" | "unlink" | "exists" | "touch" => Some(1),
        "mset" => Some(2),
        _ => None,
    }
}

pub(super) fn by_slot(name: &str, argv: &[&[u8]], args_per_key: usize) -> Fanout {
    let indexes = (1..argv.len()).step_by(args_per_key);
    let mut keys: Vec<(Slot, usize)> = indexes.map(|index| (key_slot(argv[index]), index)).collect();
    // The keys of a slot keep their order, so the last value of a repeated key wins.
    keys.sort_unstable();
    let parts = keys.chunk_by(|a, b| a.0 == b.0).map(|keys| {
        let mut part = Argv::from(&argv[..1]);
        keys.iter().for_each(|&(_, index)| part.extend(&argv[index..index + args_per_key]));
        Part::new(Target::Slot(keys[0].0), &part)
    });
    let merge = match name {
        "mget" => Merge::Reorder(keys.iter().map(|&(_, index)| index - 1).collect()),
        "mset" => Merge::Applied,
        "del" | "unlink" => Merge::Deleted,
        _ => Merge::Sum,
    };
    Fanout::new(parts.collect(), merge)
}
