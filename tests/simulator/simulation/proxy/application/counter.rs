//! Clients that increment one shared counter. If no value is returned twice or exceeds the number of requests, then
//! each request has run exactly once.

use super::{Application, Context, Exchange, Pipeline, Role};
use crate::simulation::proxy::Verdict;

#[derive(Default)]
pub struct Counter {
    last: i64,
}

impl Application for Counter {
    fn take_turn(&mut self, context: &mut Context, pipeline: &mut Pipeline) -> u64 {
        if !context.is_stopping && pipeline.depth() < 4 {
            context.increments_sent += 1;
            pipeline.send(context, &format!("INCR {}", context.name(0, "counter")));
        }
        50
    }

    fn check_reply(&mut self, context: &mut Context, exchange: &Exchange<'_>) -> Verdict {
        let value = exchange.reply.as_integer().ok_or_else(|| violation!(I44, "not a number"))?;
        if value > context.increments_sent {
            return Err(violation!(I44, "only {} increments were sent", context.increments_sent));
        }
        if value <= self.last || !(context.increment_replies.insert(value) || context.may_lose_writes) {
            return Err(violation!(I44, "an increment was lost; this connection last saw {}", self.last));
        }
        self.last = value;
        context.counts.count(Role::Counter.counter());
        Ok(())
    }
}
