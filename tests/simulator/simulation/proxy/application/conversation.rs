//! The requests of the clients whose replies are compared. Each reply follows from the client's earlier requests.
//!
//! `#` and `^` stand for the client's key prefixes in two slots, and `%` for a unique number.

use super::Context;
use vedette::base::stdx::sha1;

/// `STRLEN` shows whether a connection still has this user.
pub const CREATE_USER: &str = "ACL SETUSER app on >secret ~* &* +@all -strlen";
pub const LARGE_VALUE_BYTES: usize = 30_000;
pub const FINAL_READS: &str = "GET #n; LRANGE #log 0 -1; GET #s; HGETALL #h; LRANGE #q 0 -1; XLEN #x";
const SCRIPT: &str = "return{redis.call('incr',KEYS[1]),ARGV[1]}";

/// Each pipeline is sent when the one before it has been answered.
pub const SCRIPTED: [&str; 5] = [
    "HELLO 3 AUTH app secret; SET #s %; GET #s; DEL #s; SELECT 1; INCR #n",
    "MULTI; INCR #n",
    "SELECT 0; RPUSH #log %; EXEC; WATCH #n; INCR #n; MULTI; INCR #n; EXEC",
    "EVAL return(redis.call('rpush',KEYS[1],1,2)) 1 #q; BLPOP #q 0; XADD #x 1-* f v; STRLEN #s",
    "GET #s; LLEN #q; GET #n",
];

pub const LOGINS: &[&str] =
    &["PING", "AUTH app secret", "HELLO 3 AUTH app secret SETNAME name%", "AUTH default any", "RESET"];

const STEPS: &[&str] = &[
    "INCR #n",
    "INCR #n; INCR ^n; GET #n; INCR ^n; INCR #n",
    "RPUSH #log %",
    "RPUSH #log %; LLEN #log; RPUSH ^log %",
    // A repeated read, or a repeated write that changed nothing, would see the later write.
    "GET #s; DEL #s",
    // In a transaction, a read record stands for a reply that is longer than its request.
    "SETNX #s %; GETDEL #s; SET #s %-is-longer-than-the-request-that-reads-it",
    "LPOP #q; RPUSH #q %",
    "APPEND #s %; STRLEN #s",
    "SET #s \r\n@W\r\n@K\r\n% GET",
    "INCR #n; KEYS #n",
    "HINCRBY #h f 1; HGETALL #h; ZINCRBY #z 1.5 m",
    "MSET #s % ^t %; MGET #s ^t #n; DEL ^t #none",
    "INCR #n; LPUSH #n wrong-type; GET",
    "RPUSH #q % %; BLPOP #q 0; BLMOVE #q #q LEFT RIGHT 5; LPOP #q",
    "INCR #n; BLPOP #empty 0.03; INCR #n",
    "XADD #x MAXLEN 3 1-* f %; XRANGE #x - +; XREAD BLOCK 0 STREAMS #x 0",
    "MULTI; INCR #n; RPUSH #log %; GET #s; EXEC",
    "MULTI; GET #n; EXEC",
    "MULTI; INCR #n; DISCARD",
    "MULTI; INCR #n; GET; INCR #n; EXEC",
    "MULTI; INCR #n; STRLEN #s; EXEC",
    "WATCH #n; GET #n; MULTI; INCR #n; EXEC",
    // The client's own write must abort the transaction, even if the server has changed since.
    "WATCH #n; INCR #n; MULTI; RPUSH #log %; EXEC",
    "WATCH #n; INCR #n; UNWATCH; MULTI; INCR #n; EXEC",
    "EVAL <script> 1 #n %",
    "SCRIPT LOAD <script>; EVALSHA <sha> 1 #n %",
    // It looks like a refusal, but has written.
    "EVAL redis.call('incr',KEYS[1])return{err='READONLY\\32replica'} 1 #n",
    "HELLO 2",
    "HELLO 3",
    "CLIENT SETNAME name%",
    "CLIENT GETNAME; ACL WHOAMI; ECHO %",
];

const GROUP_STEPS: &[&str] = &[
    "SELECT 0",
    "SELECT 1; INCR #n",
    "SELECT 99",
    "MULTI; INCR #n; SELECT 2; INCR #n; EXEC; INCR #n; SELECT 0",
];

pub fn draw_step(context: &mut Context) -> String {
    let steps = match context.rng.u8(..40) {
        // A new user gets a new session, which cannot tell whether the old one has lost a write.
        0 if !context.may_lose_writes => LOGINS,
        1..=4 if !context.is_cluster() => GROUP_STEPS,
        _ => STEPS,
    };
    let step = steps[context.rng.usize(..steps.len())].replace("<script>", SCRIPT);
    // These would block for ever after MASTERDOWN for the write before them. They also end the notifications of their client.
    let may_block = (context.plan.has_short_wait || context.plan.has_notifications)
        && (step.contains("BLPOP #q") || step.contains("BLOCK"));
    // A plain link cannot limit KEYS to the slots of one map.
    if may_block || (context.plan.has_plain_links && step.contains("KEYS #")) {
        return draw_step(context);
    }
    if step.contains("<sha>") { step.replace("<sha>", &sha1::hex(SCRIPT.as_bytes())) } else { step }
}

/// More requests than the proxy queues, or more reply bytes than a server records for one session.
pub fn draw_bulk_step(context: &mut Context) -> String {
    match context.rng.u8(..12) {
        0 => ["INCR #n; GET ^n"; 600].join("; "),
        1 => {
            format!("SETRANGE #big {LARGE_VALUE_BYTES} %; {}; DEL #big", ["GET #big; INCR ^n"; 40].join("; "))
        }
        2 => format!("SET #big {}; GETDEL #big", "v".repeat(LARGE_VALUE_BYTES)),
        _ => draw_step(context),
    }
}
