//! VEDETTE DRILL: injects a fault into a master for a failover drill.
//!
//! `VEDETTE DRILL group epoch CRASH` ends the process as SIGKILL would, and `... HANG milliseconds` blocks
//! the engine. Only the master of that group and epoch accepts it, subject to `enable-drill-command` (local
//! connections by default).

use crate::base::model::Epoch;
use crate::base::model::message::Message;
use crate::base::session::Session;
use crate::base::stdx::time::Duration;
use crate::data::commands::CommandError;
use crate::server::context::Context;
use crate::server::replication::Replicator;
use crate::server::{Action, Level};

/// Longer than any realistic down-after, yet short enough that a typo does not hang a master indefinitely.
const HANG_MAX_MS: u64 = 120_000;

pub(super) fn drill(
    cx: &mut Context,
    replication: &Replicator,
    session: &Session,
    group: &str,
    epoch: Epoch,
    args: &[&str],
) -> Result<(), CommandError> {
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
    let action = match args {
        [verb] if verb.eq_ignore_ascii_case("CRASH") => Action::Crash,
        [verb, ms] if verb.eq_ignore_ascii_case("HANG") => {
            let ms = ms.parse().ok().filter(|ms| (1..=HANG_MAX_MS).contains(ms));
            let ms = ms.ok_or_else(|| {
                CommandError::Text(format!("ERR expected milliseconds from 1 to {HANG_MAX_MS}"))
            })?;
            Action::Stall { duration: Duration::from_millis(ms) }
        }
        _ => return Err("ERR expected CRASH or HANG <milliseconds>".into()),
    };
    cx.log(Level::Warning, format!("failover drill started: {}", args.join(" ")));
    cx.actions.push(action);
    Ok(())
}
