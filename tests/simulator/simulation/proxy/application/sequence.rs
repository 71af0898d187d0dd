//! Producers send 1, 2, 3 and so on through a list, a stream or a channel. Consumers block or subscribe, and must
//! receive the numbers without a gap or a repeat.

use super::{Application, Context, Exchange, Pipeline, Role};
use crate::simulation::cluster::Key;
use crate::simulation::proxy::Verdict;
use std::collections::BTreeSet;
use vedette::base::resp::Reply;
use vedette::proxy::CloseReason;

/// The value is the key whose slot the medium uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Medium {
    List = 2,
    Stream = 5,
    Channel = 8,
    /// Read by `Cache`.
    String = 10,
}

impl Medium {
    pub(super) fn name(self, context: &Context) -> String {
        context.name(self as Key, "sequence")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Read {
    Pop,
    Group,
    /// `XREAD` from `$`, which skips the entries between two calls.
    NewEntries,
    Channel,
    /// With RESP3, and with writes on the same connection.
    Pattern,
}

impl Read {
    fn medium(self) -> Medium {
        match self {
            Read::Pop => Medium::List,
            Read::Group | Read::NewEntries => Medium::Stream,
            Read::Channel | Read::Pattern => Medium::Channel,
        }
    }
}

pub fn create_group(context: &Context) -> (Key, String) {
    (Medium::Stream as Key, format!("XGROUP CREATE {} group 0 MKSTREAM", Medium::Stream.name(context)))
}

pub struct Producer(pub Medium);

impl Application for Producer {
    fn take_turn(&mut self, context: &mut Context, pipeline: &mut Pipeline) -> u64 {
        let Producer(medium) = *self;
        if !context.is_stopping && pipeline.depth() < 4 {
            let (name, number) = (medium.name(context), context.produced(medium) + 1);
            context.produced.insert(medium, number);
            let request = match medium {
                Medium::List => format!("RPUSH {name} {number}"),
                Medium::Stream => format!("XADD {name} * number {number}"),
                Medium::Channel => format!("PUBLISH {name} {number}"),
                Medium::String => format!("SET {name} {number}"),
            };
            let requests = match context.rng.u8(..8) {
                0 => format!("MULTI; INCR {name}:count; {request}; EXEC"),
                1 => format!("EVAL return(redis.call(unpack(ARGV))) 1 {name} {request}"),
                _ => request,
            };
            pipeline.send(context, &requests);
        }
        if medium == Medium::String { 300 } else { 100 }
    }

    fn check_reply(&mut self, context: &mut Context, _: &Exchange<'_>) -> Verdict {
        context.counts.count(Role::Producer(self.0).counter());
        Ok(())
    }
}

pub struct Consumer {
    read: Read,
    received: BTreeSet<i64>,
    /// A higher number would leave a gap. `None` until the consumer is known to listen.
    next_max: Option<i64>,
}

impl Consumer {
    pub fn new(read: Read, context: &Context, pipeline: &mut Pipeline) -> Self {
        match read {
            Read::Channel => pipeline.send(context, &format!("SUBSCRIBE {}", Medium::Channel.name(context))),
            Read::Pattern => pipeline.send(context, "HELLO 3; PSUBSCRIBE {*sequence"),
            _ => {}
        }
        Consumer {
            read,
            received: BTreeSet::new(),
            next_max: matches!(read, Read::Pop | Read::Group).then_some(1),
        }
    }

    /// Between shards, messages are delivered at most once. A closed client may have taken a number with it.
    fn allows_gaps(&self, context: &Context) -> bool {
        context.may_lose_writes
            || context.counts.get(CloseReason::OutcomeUnknown.name()) > 0
            || [Role::Producer(self.read.medium()), Role::Consumer(self.read)]
                .iter()
                .any(|role| context.closed_at_repeat_limit.contains(role))
            || (context.is_cluster() && self.read.medium() == Medium::Channel)
    }

    fn check_number(&mut self, context: &mut Context, number: Option<i64>) -> Verdict {
        let number = number.ok_or_else(|| violation!(I44, "not a number"))?;
        let is_in_order = self.received.last().is_none_or(|last| *last < number);
        // A reader can see a write that is then lost with its record, and so is sent again.
        let allows_repeats = context.may_lose_writes
            && (self.read == Read::NewEntries
                || (context.is_cluster() && self.read.medium() == Medium::Channel));
        if !self.received.insert(number) && !allows_repeats {
            return Err(violation!(I46, "{number} arrives twice"));
        }
        if !self.allows_gaps(context) && (!is_in_order || self.next_max.is_some_and(|max| number > max)) {
            return Err(violation!(I46, "{number} arrives instead of {:?}", self.next_max));
        }
        self.next_max = Some(number + 1);
        context.counts.count(Role::Consumer(self.read).counter());
        Ok(())
    }
}

fn last_number(reply: &Reply) -> Option<i64> {
    match reply {
        Reply::Array(items) => last_number(items.last()?),
        other => other.as_integer(),
    }
}

impl Application for Consumer {
    fn take_turn(&mut self, context: &mut Context, pipeline: &mut Pipeline) -> u64 {
        let is_subscriber = self.read.medium() == Medium::Channel;
        if pipeline.depth() == 0 {
            let (name, timeout_ms) =
                (self.read.medium().name(context), [0, 0, 40, 700][context.rng.usize(..4)]);
            let timeout_s = f64::from(timeout_ms) / 1000.0;
            let requests = match (self.read, context.rng.bool()) {
                (Read::Pop, true) => format!("BLPOP {name} {timeout_s}"),
                (Read::Pop, false) => format!("BLMOVE {name} {name}:done LEFT RIGHT {timeout_s}"),
                (Read::Group, _) => {
                    format!("XREADGROUP GROUP group c COUNT 1 BLOCK {timeout_ms} STREAMS {name} >")
                }
                (Read::NewEntries, _) => {
                    self.next_max = None;
                    format!("XREAD COUNT 1 BLOCK {timeout_ms} STREAMS {name} $")
                }
                (Read::Channel | Read::Pattern, true) => "SUBSCRIBE other; UNSUBSCRIBE other".into(),
                (Read::Channel, false) => "PING".into(),
                (Read::Pattern, false) => format!("INCR {name}:turns"),
            };
            pipeline.send(context, &requests);
        }
        if is_subscriber { 400 } else { 30 }
    }

    fn check_reply(&mut self, context: &mut Context, exchange: &Exchange<'_>) -> Verdict {
        let Exchange { request, reply, .. } = *exchange;
        match (self.read.medium(), reply) {
            (Medium::Channel, _) if request.contains("SUBSCRIBE") => {
                let (Reply::Array(items) | Reply::Push(items)) = reply else {
                    return Err(violation!(I44, "no array"));
                };
                let count = if request == "SUBSCRIBE other" { 2 } else { 1 };
                let words = request.split(' ').map(|word| Reply::Bulk(word.to_lowercase().into()));
                if *items != Vec::from_iter(words.chain([Reply::Integer(count)])) {
                    return Err(violation!(I44, "a wrong confirmation"));
                }
                self.next_max.get_or_insert(context.produced(Medium::Channel) + 1);
                Ok(())
            }
            (Medium::Channel, _) => Ok(()),
            (_, Reply::Null) if request.split(' ').any(|word| word == "0") => {
                Err(violation!(I44, "a request without a timeout has timed out"))
            }
            (_, Reply::Null) => Ok(()),
            _ => self.check_number(context, last_number(reply)),
        }
    }

    fn check_message(&mut self, context: &mut Context, message: &[Reply]) -> Verdict {
        self.check_number(context, message.last().and_then(Reply::as_integer))
    }

    fn on_blocked(&mut self, context: &Context) {
        self.next_max.get_or_insert(context.produced(Medium::Stream) + 1);
    }

    fn is_done(&self, context: &Context, _: &Pipeline) -> bool {
        context.is_stopping
            && (self.allows_gaps(context)
                || self.read == Read::NewEntries
                || self.next_max > Some(context.produced(self.read.medium())))
    }
}
