//! A client with private keys, whose replies must equal those of the reference server byte for byte. That exposes a
//! lost, repeated or reordered request, and connection state that was not restored.

use super::conversation::{FINAL_READS, LOGINS, SCRIPTED, draw_bulk_step, draw_step};
use super::notifications::ENABLE;
use super::{Application, Context, Exchange, Pipeline, Role};
use crate::simulation::proxy::{Verdict, excerpt};
use std::collections::VecDeque;
use vedette::base::resp::Reply;

pub struct Compared {
    id: usize,
    role: Role,
    prefixes: [String; 3],
    /// Each entry is sent in one piece.
    planned: VecDeque<String>,
    /// 0 once the last request is planned.
    steps_left: usize,
    last_number: u64,
    /// When the `WATCH` in force was sent.
    watch_us: Option<u64>,
    /// The keys of partial `MSET`s, whose values the reference does not know.
    unknown_keys: Vec<String>,
    /// The new values, if the previous request was a partial `MSET`.
    partial_values: Option<[String; 2]>,
    /// The open transaction uses one of `unknown_keys`.
    has_unknown_exec_reply: bool,
}

impl Compared {
    pub fn new(id: usize, role: Role, context: &mut Context) -> Self {
        context.reference.connect(id);
        let first = context.rng.usize(..context.cluster.keys);
        // Scripted conversations must have equal lengths.
        let first = if role == Role::Scripted { 0 } else { first };
        let keys = [0, 1, 6].map(|offset| (first + offset) % context.cluster.keys);
        let prefixes = keys.map(|key| context.name(key, &format!("{id:04}")));
        let logs = keys.into_iter().zip(prefixes.iter().map(|prefix| format!("{prefix}log")));
        context.logs.extend(logs.take(if role == Role::Scripted { 1 } else { 3 }));
        let steps_left = match role {
            Role::Scripted => 0,
            Role::ShortLived => context.rng.usize(2..12),
            _ => usize::MAX,
        };
        let mut client = Compared {
            id,
            role,
            prefixes,
            planned: VecDeque::new(),
            steps_left,
            last_number: 0,
            watch_us: None,
            unknown_keys: Vec::new(),
            partial_values: None,
            has_unknown_exec_reply: false,
        };
        let login = [LOGINS[context.rng.usize(..LOGINS.len())]];
        let start = if role == Role::Scripted { &SCRIPTED[..] } else { &login };
        client.planned = start.iter().map(|template| client.expand(template, 0)).collect();
        if context.plan.has_notifications {
            client.planned.push_back(format!("HELLO 3; {ENABLE}"));
        }
        client
    }

    fn expand(&mut self, template: &str, prefix: usize) -> String {
        let mut text = String::new();
        for character in template.chars() {
            match character {
                '#' => text.push_str(&self.prefixes[prefix]),
                '^' => text.push_str(&self.prefixes[(prefix + 1) % 3]),
                '%' => {
                    self.last_number += 1;
                    text.push_str(&self.last_number.to_string());
                }
                other => text.push(other),
            }
        }
        text
    }

    fn plan_step(&mut self, context: &mut Context) {
        self.steps_left = if context.is_stopping { 0 } else { self.steps_left - 1 };
        let prefix = context.rng.usize(..3);
        self.planned = if self.steps_left == 0 {
            (0..3).map(|prefix| self.expand(FINAL_READS, prefix)).collect()
        } else if self.role == Role::Bulk {
            [self.expand(&draw_bulk_step(context), prefix)].into()
        } else {
            // Separate entries let faults fall inside a transaction.
            self.expand(&draw_step(context), prefix).split("; ").map(str::to_owned).collect()
        };
    }
}

impl Application for Compared {
    fn take_turn(&mut self, context: &mut Context, pipeline: &mut Pipeline) -> u64 {
        let (depth, pause_max_ms) = match self.role {
            Role::Scripted => (1, 5),
            Role::Bulk => (1, 300),
            _ => ([1, 1, 4, 16][context.rng.usize(..4)], if context.rng.u8(..100) == 0 { 1_500 } else { 40 }),
        };
        while pipeline.depth() < depth {
            match self.planned.pop_front() {
                Some(requests) => pipeline.send(context, &requests),
                None if self.steps_left > 0 => self.plan_step(context),
                None => break,
            }
        }
        pause_max_ms
    }

    fn check_reply(&mut self, context: &mut Context, exchange: &Exchange<'_>) -> Verdict {
        let Exchange { request, reply, frame, .. } = *exchange;
        let command = request.split(' ').next().unwrap();
        let may_have_lost_watch = self.watch_us.is_some_and(|watch_us| watch_us <= exchange.interrupted_us);
        if let (Some(values), "MGET", Some(found)) = (self.partial_values.take(), command, reply.as_array())
            && values
                .iter()
                .zip(found)
                .filter(|(value, found)| found.as_str() == Some(value.as_str()))
                .count()
                != 1
        {
            return Err(violation!(I44, "a partial MSET must set exactly one of its two keys"));
        }
        let is_unknown = request.split(' ').any(|word| self.unknown_keys.iter().any(|key| key == word))
            || (command == "EXEC" && self.has_unknown_exec_reply);
        self.has_unknown_exec_reply = command != "MULTI" && (self.has_unknown_exec_reply || is_unknown);
        match command {
            "WATCH" => self.watch_us = Some(exchange.sent_us),
            "EXEC" | "UNWATCH" => self.watch_us = None,
            _ => {}
        }
        let may_lose_scripts =
            context.has_power_cuts || context.may_lose_writes || context.plan.has_short_wait;
        let mut execute = |request| context.reference.execute(self.id, request);
        // Like a timeout and an aborted transaction, this returns a null array in the connection's protocol.
        let null_array = "LPOP missing 1";
        let expected = match (command, reply) {
            (_, Reply::Error(text)) if context.plan.has_short_wait && text.starts_with("MASTERDOWN") => {
                // Like any rejected request, it makes an open transaction fail.
                execute(match command {
                    "EXEC" => "DISCARD",
                    "UNWATCH" => request,
                    _ => "REJECTED",
                });
                return Ok(());
            }
            ("MSET" | "DEL", Reply::Error(text))
                if context.plan.has_short_wait && text.starts_with("PARTIAL") =>
            {
                self.steps_left = self.steps_left.min(1);
                if command == "MSET" {
                    let word = |index: usize| request.split(' ').nth(index).unwrap().to_owned();
                    self.unknown_keys.extend([1, 3].map(word));
                    self.partial_values = Some([2, 4].map(word));
                } else if execute(request) != b":1\r\n" && !is_unknown {
                    // Only one of its keys can exist.
                    return Err(violation!(I44, "a partial DEL had nothing to delete"));
                }
                return Ok(());
            }
            ("SCRIPT", Reply::Error(text)) if context.plan.has_short_wait && text.starts_with("PARTIAL") => {
                execute(request);
                return Ok(());
            }
            ("EXEC", Reply::Null) if may_have_lost_watch => {
                execute("DISCARD");
                execute(null_array)
            }
            ("BLPOP", _) if request.contains("empty") => execute(null_array),
            ("EVALSHA", Reply::Error(text)) if may_lose_scripts && text.starts_with("NOSCRIPT") => {
                return Ok(());
            }
            _ => execute(request),
        };
        context.counts.count(self.role.counter());
        // The reply to HELLO has the connection's ID.
        if expected == frame || (command == "HELLO" && expected[0] == frame[0]) || is_unknown {
            return Ok(());
        }
        Err(violation!(I44, "the true reply is {}", excerpt(&expected)))
    }

    fn is_done(&self, _: &Context, pipeline: &Pipeline) -> bool {
        self.steps_left == 0 && self.planned.is_empty() && pipeline.depth() == 0
    }
}
