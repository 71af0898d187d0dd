//! A client that scans the keys and a hash in turn. Each full scan must return every element that never changes.

use super::{Application, Context, Exchange, Pipeline, Role};
use crate::simulation::cluster::Key;
use crate::simulation::proxy::Verdict;
use std::collections::BTreeSet;
use vedette::base::resp::Reply;

const ELEMENTS: usize = 48;
const HASH_KEY: Key = 7;

pub fn initial_data(context: &Context) -> Vec<(Key, String)> {
    let keys = context.cluster.keys;
    let set_keys = |key| {
        let pairs = (key..ELEMENTS).step_by(keys).map(|index| context.name(key, &format!("fixed{index} v")));
        (key, format!("MSET {}", Vec::from_iter(pairs).join(" ")))
    };
    // The long value makes it a hash table, which is scanned in parts.
    let fields = Vec::from_iter((0..ELEMENTS).map(|index| format!("fixed{index} v"))).join(" ");
    let set_fields = format!("HSET {} {fields} long {}", context.name(HASH_KEY, "hash"), "v".repeat(100));
    (0..keys).map(set_keys).chain([(HASH_KEY, set_fields)]).collect()
}

#[derive(Default)]
pub struct Scanner {
    scans_hash: bool,
    cursor: u64,
    found: BTreeSet<String>,
}

impl Application for Scanner {
    fn take_turn(&mut self, context: &mut Context, pipeline: &mut Pipeline) -> u64 {
        if !context.is_stopping && pipeline.depth() == 0 {
            let request = if self.scans_hash {
                format!("HSCAN {} {} COUNT 8", context.name(HASH_KEY, "hash"), self.cursor)
            } else {
                format!("SCAN {} MATCH *fixed* COUNT 30", self.cursor)
            };
            pipeline.send(context, &request);
        }
        60
    }

    fn check_reply(&mut self, context: &mut Context, exchange: &Exchange<'_>) -> Verdict {
        let Some([cursor, Reply::Array(items)]) = exchange.reply.as_array() else {
            return Err(violation!(I44, "not the reply of a scan"));
        };
        self.cursor = cursor
            .as_str()
            .and_then(|text| text.parse().ok())
            .ok_or_else(|| violation!(I44, "not a cursor"))?;
        let names = items.iter().filter_map(Reply::as_str);
        self.found.extend(names.filter(|name| name.contains("fixed")).map(str::to_owned));
        if self.cursor == 0 {
            if self.found.len() != ELEMENTS {
                return Err(violation!(
                    I47,
                    "the scan has found {} of {ELEMENTS} elements",
                    self.found.len()
                ));
            }
            *self = Scanner { scans_hash: !self.scans_hash, ..Scanner::default() };
            context.counts.count(Role::Scanner.counter());
        }
        Ok(())
    }
}
