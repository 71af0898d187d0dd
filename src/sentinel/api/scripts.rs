//! SENTINEL PENDING-SCRIPTS: lists running and queued notification and reconfiguration scripts in the reply
//! format of Redis Sentinel.

use super::Outcome;
use super::family::Call;

pub(super) fn pending_scripts(call: &mut Call<'_, '_>) -> Outcome {
    let scripts = &call.facts.scripts;
    call.reply.array(scripts.len());
    for script in scripts {
        call.reply.map(5);
        call.reply.bulk(b"argv");
        call.reply.array(script.argv.len());
        script.argv.iter().for_each(|word| call.reply.bulk(word.as_bytes()));
        call.reply.bulk(b"flags");
        call.reply.bulk(if script.running() { b"running" } else { b"scheduled" });
        call.reply.bulk(b"pid");
        call.reply.bulk_integer(script.pid.map_or(0, i64::from));
        call.reply.bulk(if script.running() { b"run-time" } else { b"run-delay" });
        call.reply.bulk_integer(script.time_ms as i64);
        call.reply.bulk(b"retry-num");
        call.reply.bulk_integer(i64::from(script.retries));
    }
    Outcome::Replied
}
