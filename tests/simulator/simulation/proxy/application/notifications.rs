//! Checks the maintenance notifications of one connection, as a library that counts them would see them.

use super::{Context, Exchange, Pipeline};
use crate::simulation::proxy::Verdict;
use crate::simulation::world::MS;
use vedette::base::resp::Reply;

pub const ENABLE: &str = "CLIENT MAINT_NOTIFICATIONS ON";
/// The proxy announces a reply that is 500 ms late. The rest allows for the steps of the simulated clock.
const UNANNOUNCED_MAX_US: u64 = 600 * MS;

#[derive(Default)]
pub struct Notifications {
    has_asked: bool,
    is_resp3: bool,
    is_relaxed: bool,
    is_next_reply_announced: bool,
    last_reply_us: u64,
}

impl Notifications {
    pub fn check_push(&mut self, context: &mut Context, push: &[Reply], pipeline: &Pipeline) -> Verdict {
        let relaxes = push[0].as_str() == Some("FAILING_OVER");
        if !(self.has_asked && self.is_resp3) {
            return Err(violation!(I44, "a notification that the client has not asked for: {push:?}"));
        }
        if pipeline.depth() == 0 {
            return Err(violation!(I44, "a notification on an idle connection: {push:?}"));
        }
        if std::mem::replace(&mut self.is_relaxed, relaxes) == relaxes {
            return Err(violation!(I44, "FAILING_OVER and FAILED_OVER do not alternate: {push:?}"));
        }
        self.is_next_reply_announced = true;
        context.counts.increase("announced_pauses", relaxes.into());
        Ok(())
    }

    pub fn check_reply(
        &mut self,
        context: &mut Context,
        exchange: &Exchange<'_>,
        reads_at_once: bool,
    ) -> Verdict {
        self.check_restored()?;
        let (request, previous_us) =
            (exchange.request, std::mem::replace(&mut self.last_reply_us, context.now_us));
        let is_announced = std::mem::take(&mut self.is_next_reply_announced);
        let waited_us = context.now_us - exchange.sent_us.max(previous_us);
        let may_block = request.starts_with("BL") || request.contains(" BLOCK ");
        if self.has_asked && self.is_resp3 && reads_at_once && !may_block && waited_us > UNANNOUNCED_MAX_US {
            context.counts.count("late_replies");
            if !is_announced {
                return Err(violation!(I44, "the client has waited for {waited_us} us without FAILING_OVER"));
            }
        }
        match request {
            _ if exchange.reply.error().is_some() => {}
            ENABLE => self.has_asked = true,
            "RESET" => (self.has_asked, self.is_resp3) = (false, false),
            _ if request.starts_with("HELLO") => self.is_resp3 = request.starts_with("HELLO 3"),
            _ => {}
        }
        Ok(())
    }

    pub fn check_restored(&self) -> Verdict {
        if self.is_relaxed { Err(violation!(I44, "FAILING_OVER without FAILED_OVER")) } else { Ok(()) }
    }
}
