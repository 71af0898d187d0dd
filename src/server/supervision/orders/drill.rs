//! VEDETTE DRILL: injects a fault into a master for a failover drill.
//!
//! `VEDETTE DRILL group epoch CRASH` ends the process as SIGKILL would, and `... HANG milliseconds` blocks
//! the engine. Only the master of that group and epoch accepts it, subject to `enable-drill-command` (local
//! connections by default).
//!
//! A drill must not lose an acknowledged write, so the master first pauses writes until the whole sync set has
//! them. It does that by itself, so that the pause ends even if the sentinel that asked dies.

use crate::base::model::message::Message;
use crate::base::model::{Epoch, Offset};
use crate::base::resp::{Protocol, Writer};
use crate::base::session::pause::PauseReason;
use crate::base::session::{Session, SessionId};
use crate::base::stdx::time::{Duration, Instant};
use crate::data::commands::CommandError;
use crate::server::context::Context;
use crate::server::replication::Replicator;
use crate::server::{Action, Level};

/// Longer than any realistic down-after, yet short enough that a typo does not hang a master indefinitely.
const HANG_MAX_MS: u64 = 120_000;
/// The longest pause of writes before a fault. A switchover has the same default.
const CATCH_UP_MAX: Duration = Duration::from_secs(2);
/// An acknowledgement does not wake the timer, so a waiting fault polls.
const POLL: Duration = Duration::from_millis(2);

#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    Crash,
    Hang(Duration),
}

/// Checks the command, and returns the fault that it asks for.
pub(super) fn parse(
    cx: &Context,
    replication: &Replicator,
    session: &Session,
    group: &str,
    epoch: Epoch,
    args: &[&str],
) -> Result<Fault, CommandError> {
    let allowed = match cx.config.enable_drill_command.as_str() {
        "yes" => true,
        "local" => session.is_loopback(),
        _ => false,
    };
    if !allowed {
        return Err(Message::DrillsDisabled.template().into());
    }
    let supervision = replication.supervision();
    let is_current_master =
        replication.is_master() && supervision.epoch == epoch && supervision.group == group;
    if !is_current_master {
        return Err(CommandError::Text(format!("ERR not the master of '{group}' at epoch {epoch}")));
    }
    match args {
        [verb] if verb.eq_ignore_ascii_case("CRASH") => Ok(Fault::Crash),
        [verb, ms] if verb.eq_ignore_ascii_case("HANG") => {
            let ms = ms.parse().ok().filter(|ms| (1..=HANG_MAX_MS).contains(ms));
            let ms = ms.ok_or_else(|| {
                CommandError::Text(format!("ERR expected milliseconds from 1 to {HANG_MAX_MS}"))
            })?;
            Ok(Fault::Hang(Duration::from_millis(ms)))
        }
        _ => Err("ERR expected CRASH or HANG <milliseconds>".into()),
    }
}

/// Delays an accepted fault until the sync set has every write.
#[derive(Default)]
pub(crate) struct DrillFaults {
    waiting: Option<Waiting>,
}

struct Waiting {
    fault: Fault,
    /// The fault happens even if this connection closes meanwhile.
    session: SessionId,
    protocol: Protocol,
    epoch: Epoch,
    deadline: Instant,
    /// The end of the last write. Read at the first tick, when no script is running.
    offset: Option<Offset>,
}

impl DrillFaults {
    /// Pauses writes, and blocks the session until the fault is injected or given up.
    pub(crate) fn begin(
        &mut self,
        cx: &mut Context,
        replication: &Replicator,
        session: &mut Session,
        now: Instant,
        fault: Fault,
    ) -> Result<(), CommandError> {
        if self.waiting.is_some() {
            return Err("ERR another drill is waiting for the replicas".into());
        }
        let (epoch, deadline) = (replication.supervision().epoch, now + CATCH_UP_MAX);
        cx.hub.pause_writes(PauseReason::Drill, deadline);
        self.waiting = Some(Waiting {
            fault,
            session: session.id,
            protocol: session.protocol,
            epoch,
            deadline,
            offset: None,
        });
        cx.log(Level::Info, "failover drill: writes are paused until the replicas have caught up");
        cx.defer_reply(session);
        Ok(())
    }

    pub(crate) fn next_wakeup(&self, now: Instant) -> Option<Instant> {
        self.waiting.as_ref().map(|_| now + POLL)
    }

    pub(crate) fn tick(&mut self, cx: &mut Context, replication: &mut Replicator, now: Instant) {
        let Some(mut waiting) = self.waiting.take() else { return };
        let offset = *waiting.offset.get_or_insert_with(|| {
            replication.ask_for_acknowledgements_soon(now);
            replication.stream().offset()
        });
        let refusal = if !replication.is_master() || replication.supervision().epoch != waiting.epoch {
            Some("this server's role or epoch has changed".to_owned())
        } else if now >= waiting.deadline || !cx.hub.is_paused(now, true) {
            Some(format!("the replicas did not catch up within {} s", CATCH_UP_MAX.as_secs()))
        } else if replication.count_acknowledged(offset) >= replication.supervision().set.len() {
            None
        } else {
            self.waiting = Some(waiting);
            return;
        };
        let mut reply = Vec::new();
        let mut out = Writer::new(&mut reply, waiting.protocol);
        match refusal {
            Some(reason) => {
                cx.hub.unpause(PauseReason::Drill);
                cx.log(Level::Warning, format!("failover drill refused: {reason}"));
                out.error(&format!("ERR the fault could lose writes: {reason}"));
            }
            None => {
                inject(cx, now, waiting.fault);
                out.ok();
            }
        }
        cx.unblock(waiting.session, reply.into(), None);
    }
}

/// The daemon acts a moment later, so the pause must go on.
fn inject(cx: &mut Context, now: Instant, fault: Fault) {
    let (name, action, duration) = match fault {
        Fault::Crash => ("CRASH".to_owned(), Action::Crash, Duration::from_millis(HANG_MAX_MS)),
        // After the hang the lease has expired, which protects the writes from then on.
        Fault::Hang(duration) => {
            (format!("HANG {}", duration.as_millis()), Action::Stall { duration }, duration)
        }
    };
    cx.hub.set_pause_end(PauseReason::Drill, now + duration);
    cx.log(Level::Warning, format!("failover drill started: {name}"));
    cx.actions.push(action);
}
