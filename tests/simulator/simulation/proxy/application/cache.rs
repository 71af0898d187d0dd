//! A client that caches one key with `CLIENT TRACKING`. The key must not change without an invalidation.

use super::sequence::Medium;
use super::{Application, Context, Exchange, Pipeline, Role};
use crate::simulation::proxy::Verdict;
use vedette::base::resp::Reply;

pub struct Cache {
    cached: Option<i64>,
}

impl Cache {
    pub fn new(context: &Context, pipeline: &mut Pipeline) -> Self {
        pipeline.send(context, "HELLO 3; CLIENT TRACKING ON");
        Cache { cached: None }
    }
}

impl Application for Cache {
    fn take_turn(&mut self, context: &mut Context, pipeline: &mut Pipeline) -> u64 {
        // In a cluster, a reply from the new owner can overtake the old owner's invalidation.
        let verifies = !context.is_cluster() && !context.is_stopping && context.rng.u8(..8) == 0;
        if pipeline.depth() == 0 && (self.cached.is_none() || verifies) {
            // The write makes the server record the read. A new master returns it without tracking the key.
            pipeline.send(context, &format!("GET {0}; INCR {0}:reads", Medium::String.name(context)));
        }
        50
    }

    fn check_reply(&mut self, _: &mut Context, exchange: &Exchange<'_>) -> Verdict {
        if exchange.request.starts_with("GET") {
            let value = exchange.reply.as_integer().unwrap_or(0);
            if let Some(stale) = self.cached.replace(value).filter(|cached| *cached != value) {
                return Err(violation!(I47, "the cached value {stale} was not invalidated"));
            }
        }
        Ok(())
    }

    fn check_message(&mut self, context: &mut Context, message: &[Reply]) -> Verdict {
        self.cached = None;
        context.counts.count(if message[1] == Reply::Null { "cache_flushes" } else { Role::Cache.counter() });
        Ok(())
    }

    fn is_done(&self, context: &Context, _: &Pipeline) -> bool {
        context.is_stopping && self.cached == Some(context.produced(Medium::String))
    }
}
