//! A request that runs as several parts. Each part is an ordinary request on its shard, and so runs exactly once.

use super::merge::Merge;
use crate::base::model::cluster::{Slot, SlotSet};
use crate::base::resp::{Protocol, Writer};
use crate::proxy::commands::{ScriptCache, encode_request};
use crate::proxy::framing::{is_error, string};

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Target {
    Slot(Slot),
    /// Each shard that owns some of these slots. The request names them, so a move neither hides nor repeats one.
    Owners(SlotSet),
    /// Also the shards without slots. The home shard comes first.
    AllShards,
    /// The shards that can run the request now. For reports, and for commands that libraries send before using a key.
    Available,
    Home,
    /// The shards to which the client has written.
    Written,
}

#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) target: Target,
    pub(crate) request: Vec<u8>,
}

impl Part {
    pub(super) fn new(target: Target, argv: &[&[u8]]) -> Self {
        Part { target, request: encode_request(argv) }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Merged {
    /// The client's reply is written.
    Done,
    /// There is another round of parts.
    Again,
}

#[derive(Debug)]
pub(crate) struct Fanout {
    parts: Vec<Part>,
    merge: Merge,
    /// Sent if the first round succeeds.
    second_round: Option<Part>,
    /// Sent if the first round left out shards, and none of the others had the subject of the command.
    fallback: Option<Part>,
    has_missing_shards: bool,
    needs_one_success: bool,
    has_effects: bool,
    /// The end of a `PARTIAL` error, if repeating the request unchanged would not complete it.
    remedy: &'static str,
}

impl Fanout {
    pub(super) fn new(parts: Vec<Part>, merge: Merge) -> Self {
        Fanout {
            parts,
            merge,
            second_round: None,
            fallback: None,
            has_missing_shards: false,
            needs_one_success: false,
            has_effects: false,
            remedy: "",
        }
    }

    pub(super) fn unchanged(target: Target, argv: &[&[u8]], merge: Merge) -> Self {
        Fanout::new(vec![Part::new(target, argv)], merge)
    }

    pub(super) fn followed_by(self, target: Target, argv: &[&[u8]], remedy: &'static str) -> Self {
        Fanout { second_round: Some(Part::new(target, argv)), remedy, ..self }
    }

    /// For a command that has to succeed on only one shard. Shards that are down are asked last but not left out,
    /// because a master that runs a long script can be reported as down.
    pub(super) fn on_any_shard(argv: &[&[u8]], ignored: &'static str) -> Self {
        let first = Fanout::unchanged(Target::Available, argv, Merge::Any { ignored });
        Fanout { fallback: Some(Part::new(Target::AllShards, argv)), needs_one_success: true, ..first }
    }

    /// Whether this reply makes those of unreachable shards unnecessary.
    pub(crate) fn is_satisfied_by(&self, reply: &[u8]) -> bool {
        self.needs_one_success && !self.merge.ignores(reply)
    }

    pub(crate) fn note_missing_shards(&mut self, count: usize) {
        self.has_missing_shards |= count > 0;
        if let Merge::Info { missing_shards } = &mut self.merge {
            *missing_shards += count;
        }
    }

    /// The requests of the current round.
    pub(crate) fn take_parts(&mut self) -> Vec<Part> {
        std::mem::take(&mut self.parts)
    }

    /// Takes the replies of a round in the order of its parts, one for each shard that a part went to.
    pub(crate) fn merge(
        &mut self,
        replies: &[impl AsRef<[u8]>],
        scripts: &ScriptCache,
        out: &mut Vec<u8>,
    ) -> Merged {
        let (errors, values): (Vec<&[u8]>, Vec<&[u8]>) =
            replies.iter().map(AsRef::as_ref).partition(|reply| is_error(reply));
        self.has_effects |= values.iter().any(|value| self.merge.shows_effect(value));
        let error = errors.iter().find(|error| !self.merge.ignores(error));
        let is_undecided = self.has_missing_shards && error.is_none() && values.is_empty();
        if let Some(part) = self.fallback.take().filter(|_| is_undecided) {
            self.parts.push(part);
            return Merged::Again;
        }
        if let Some(error) = error.or(errors.first().filter(|_| values.is_empty())) {
            self.write_error(error, out);
        } else if let Some(part) = self.second_round.take() {
            self.parts.push(part);
            return Merged::Again;
        } else {
            let start = out.len();
            if self.merge.write(&values, scripts, out).is_none() {
                out.truncate(start);
                self.write_error(b"-ERR the proxy cannot merge the replies of the shards\r\n", out);
            }
        }
        Merged::Done
    }

    /// A plain error would mean that nothing has changed.
    fn write_error(&self, error: &[u8], out: &mut Vec<u8>) {
        if self.has_effects {
            let cause = String::from_utf8_lossy(string(error).unwrap_or_default());
            let text = format!(
                "PARTIAL The command took effect in only a part of the cluster: {cause}{}",
                self.remedy
            );
            Writer::new(out, Protocol::Resp2).error(&text);
        } else {
            out.extend_from_slice(error);
        }
    }
}
