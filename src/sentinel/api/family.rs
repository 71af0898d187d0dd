//! Dispatch of SENTINEL subcommands. `TABLE` is the only definition of their names, arity (counting SENTINEL
//! and the subcommand), ACL categories and help text.

use super::facts::ApiSnapshot;
use super::zones;
use super::{
    Outcome, change, cluster, debug, drill, groups, peers, policy, quoted, restore, settings, shared_state,
    webhooks,
};
use crate::base::resp::Writer;
use crate::base::resp::command::acl;
use crate::base::resp::spec::Arity::{self, AtLeast, Exactly};
use Access::{Admin, AdminExcept, Open};

/// The context of one call: state snapshot, arguments and reply writer.
pub(super) struct Call<'a, 'w> {
    pub facts: &'a ApiSnapshot,
    pub argv: &'a [&'a [u8]],
    pub reply: &'a mut Writer<'w>,
}

type Run = fn(&mut Call<'_, '_>) -> Outcome;

const ADMIN_CATEGORIES: u32 = acl::ADMIN | acl::DANGEROUS | acl::SLOW;

/// The ACL categories of a subcommand.
#[derive(Clone, Copy)]
enum Access {
    /// `@slow` only.
    Open,
    /// `@admin @dangerous @slow`: a subcommand that changes the fleet, or one that Redis Sentinel restricts.
    Admin,
    /// Like `Admin`, except for these read-only verbs. A new verb is therefore restricted by default.
    AdminExcept(&'static [&'static str]),
}

struct Row {
    /// The first name appears in help and errors. The others are aliases.
    names: &'static [&'static str],
    arity: Arity,
    access: Access,
    run: Run,
    help: &'static [&'static str],
}

pub(crate) fn execute(facts: &ApiSnapshot, argv: &[&[u8]], reply: &mut Writer<'_>) -> Outcome {
    let Some(&name) = argv.get(1) else {
        reply.error("ERR wrong number of arguments for 'sentinel' command");
        return Outcome::Replied;
    };
    let Some(row) = find(name) else {
        reply.error(&format!("ERR unknown subcommand '{}'. Try SENTINEL HELP.", quoted(name)));
        return Outcome::Replied;
    };
    if !row.arity.accepts(argv.len()) {
        let name = quoted(name).to_ascii_lowercase();
        reply.error(&format!("ERR wrong number of arguments for 'sentinel|{name}' command"));
        return Outcome::Replied;
    }
    (row.run)(&mut Call { facts, argv, reply })
}

fn find(name: &[u8]) -> Option<&'static Row> {
    TABLE.iter().find(|row| row.names.iter().any(|n| name.eq_ignore_ascii_case(n.as_bytes())))
}

/// The subcommands that concern only this process, or whose callers need an answer without a leader.
const WITHOUT_LEADER: &[&str] = &[
    "FLUSHCONFIG",
    "HELP",
    "IS-MASTER-DOWN-BY-ADDR",
    "MYID",
    "PENDING-SCRIPTS",
    "SETTINGS",
    "SIMULATE-FAILURE",
    "STATUS",
    "TAKEOVER",
    "VOUCH",
];

/// Whether the request reads or changes replicated state, which is empty until a fleet has had a leader.
pub(crate) fn needs_leader(argv: &[&[u8]]) -> bool {
    let [command, name, ..] = argv else { return false };
    command.eq_ignore_ascii_case(b"SENTINEL")
        && find(name).is_some_and(|row| !row.names.iter().any(|name| WITHOUT_LEADER.contains(name)))
}

impl Call<'_, '_> {
    pub(super) fn error(&mut self, text: &str) -> Outcome {
        self.reply.error(text);
        Outcome::Replied
    }
}

fn my_id(call: &mut Call<'_, '_>) -> Outcome {
    call.reply.bulk(call.facts.my_id.as_bytes());
    Outcome::Replied
}

fn flush_config(call: &mut Call<'_, '_>) -> Outcome {
    // Committed state is on disk before it is acknowledged. The daemon answers for the state that it holds itself.
    call.reply.ok();
    Outcome::Replied
}

/// Returns the data of the status page and the metrics, for `vedette status` and other tools.
fn status(_: &mut Call<'_, '_>) -> Outcome {
    Outcome::Status
}

fn incidents(call: &mut Call<'_, '_>) -> Outcome {
    match call.argv.get(2..) {
        Some([]) | None => Outcome::Incidents { group: None },
        Some([_]) => match call.known_group() {
            Some(index) => Outcome::Incidents { group: Some(call.facts.groups[index].name.clone()) },
            None => Outcome::Replied,
        },
        Some(_) => call.error("ERR wrong number of arguments for 'sentinel|incidents' command"),
    }
}

fn incident(call: &mut Call<'_, '_>) -> Outcome {
    Outcome::Incident { id: quoted(call.argv[2]) }
}

/// Lists running and queued scripts in the reply format of Redis Sentinel.
fn pending_scripts(call: &mut Call<'_, '_>) -> Outcome {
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

fn help(call: &mut Call<'_, '_>) -> Outcome {
    let lines: Vec<&str> = TABLE.iter().flat_map(|row| row.help).copied().collect();
    call.reply.array(lines.len() + 1);
    call.reply.simple(&crate::base::resp::command::help::heading("sentinel"));
    for line in lines {
        call.reply.simple(line);
    }
    Outcome::Replied
}

/// Every name with its arity and the first description line of its help, for `COMMAND`.
pub(super) fn rows() -> impl Iterator<Item = (&'static str, Arity, &'static str)> {
    TABLE.iter().flat_map(|row| {
        let summary = row.help.get(1).copied().unwrap_or_default().trim_start();
        row.names.iter().map(move |name| (*name, row.arity, summary))
    })
}

/// The ACL names of SENTINEL, its subcommands and their verbs, with their categories.
pub(crate) fn acl_entries() -> Vec<(String, u32)> {
    let mut entries = vec![("sentinel".to_owned(), acl::SLOW)];
    for row in TABLE {
        let (categories, open_verbs) = match row.access {
            Open => (acl::SLOW, &[][..]),
            Admin => (ADMIN_CATEGORIES, &[][..]),
            AdminExcept(verbs) => (ADMIN_CATEGORIES, verbs),
        };
        for name in row.names {
            entries.push((format!("sentinel|{name}").to_ascii_lowercase(), categories));
            let verb_entry = |verb| (format!("sentinel|{name}|{verb}").to_ascii_lowercase(), acl::SLOW);
            entries.extend(open_verbs.iter().map(verb_entry));
        }
    }
    entries
}

const fn row(
    names: &'static [&'static str],
    arity: Arity,
    access: Access,
    run: Run,
    help: &'static [&'static str],
) -> Row {
    Row { names, arity, access, run, help }
}

const TABLE: &[Row] = &[
    row(
        &["ACKNOWLEDGE"],
        Exactly(3),
        Admin,
        policy::command,
        &[
            "ACKNOWLEDGE <master-name> | *",
            "    Acknowledge a group's failovers (with *, the fleet-wide hold) so that failovers resume.",
        ],
    ),
    row(&["ARCHIVE"], AtLeast(4), Admin, change::archive, change::ARCHIVE_HELP),
    row(
        &["BACKED-UP"],
        Exactly(3),
        Admin,
        change::backed_up,
        &["BACKED-UP <name>", "    Record that a backup of this group or cluster has ended."],
    ),
    row(
        &["CKQUORUM"],
        Exactly(3),
        Admin,
        groups::ckquorum,
        &[
            "CKQUORUM <master-name>",
            "    Report whether enough sentinels are reachable for the quorum and for a majority.",
        ],
    ),
    row(&["CLUSTER"], AtLeast(3), AdminExcept(&["STATUS"]), cluster::cluster, cluster::HELP),
    row(
        &["CONFIG"],
        AtLeast(4),
        Admin,
        settings::config,
        &[
            "CONFIG SET <param> <value> [<param> <value> ...]",
            "    Change settings that are not specific to a group.",
            "CONFIG GET <param> [<param> ...]",
            "    Return the settings whose names match.",
        ],
    ),
    row(
        &["DEBUG"],
        AtLeast(2),
        Admin,
        debug::debug,
        &[
            "DEBUG [<param> <value> ...]",
            "    Return the internal intervals in milliseconds.",
            "    With arguments, change them on all sentinels.",
        ],
    ),
    row(&["DRILL"], AtLeast(3), AdminExcept(&["LIST", "REPORT", "STATUS"]), drill::drill, drill::HELP),
    row(
        &["GET-MASTER-ADDR-BY-NAME", "GET-PRIMARY-ADDR-BY-NAME"],
        Exactly(3),
        Admin,
        groups::master_address,
        &[
            "GET-MASTER-ADDR-BY-NAME <master-name>",
            "    Return the host and port of the group's current master.",
        ],
    ),
    row(
        &["GET-MASTER-ADDR", "GET-PRIMARY-ADDR"],
        Exactly(3),
        Open,
        groups::master_address,
        &["GET-MASTER-ADDR <master-name>", "    Return the same as GET-MASTER-ADDR-BY-NAME."],
    ),
    row(
        &["EXPLAIN"],
        Exactly(3),
        Open,
        policy::explain,
        &[
            "EXPLAIN <master-name>",
            "    Show which replica would be promoted, why the others would not, and any holds (JSON).",
        ],
    ),
    row(&["FAILOVER"], AtLeast(3), Admin, change::failover, change::FAILOVER_HELP),
    row(
        &["FLUSHCONFIG"],
        Exactly(2),
        Admin,
        flush_config,
        &["FLUSHCONFIG", "    Save the ACL users to the aclfile. Fail if a restart would undo a change."],
    ),
    row(
        &["FORECAST"],
        AtLeast(3),
        Open,
        zones::forecast,
        &[
            "FORECAST <host-or-zone> [<host-or-zone> ...]",
            "    Show what their loss would do to each group (JSON).",
        ],
    ),
    row(
        &["FORGET"],
        Exactly(4),
        Admin,
        change::forget,
        &["FORGET <master-name> <host:port>", "    Forget one replica that is gone."],
    ),
    row(
        &["INCIDENTS"],
        AtLeast(2),
        Open,
        incidents,
        &[
            "INCIDENTS [<master-name>]",
            "    Return the records of recent failovers, newest first, as JSON; identical on all sentinels.",
        ],
    ),
    row(
        &["INCIDENT"],
        Exactly(3),
        Open,
        incident,
        &["INCIDENT <id>", "    Return one record as JSON: steps, evidence, offsets, what was lost."],
    ),
    row(
        &["INFO-CACHE"],
        AtLeast(3),
        Admin,
        groups::info_cache,
        &[
            "INFO-CACHE <master-name> [<master-name> ...]",
            "    Return the most recent INFO reply of each server in these groups, with its age.",
        ],
    ),
    row(
        &["IS-MASTER-DOWN-BY-ADDR", "IS-PRIMARY-DOWN-BY-ADDR"],
        Exactly(6),
        Admin,
        groups::is_master_down,
        &[
            "IS-MASTER-DOWN-BY-ADDR <ip> <port> <current-epoch> <runid>",
            "    Report whether this sentinel considers the master at this address down.",
        ],
    ),
    row(
        &["MASTER", "PRIMARY"],
        Exactly(3),
        Admin,
        groups::master,
        &["MASTER <master-name>", "    Describe the group's master."],
    ),
    row(
        &["MASTERS", "PRIMARIES"],
        Exactly(2),
        Admin,
        groups::masters,
        &["MASTERS", "    Describe the master of every group."],
    ),
    row(
        &["MONITOR"],
        Exactly(6),
        Admin,
        change::monitor,
        &[
            "MONITOR <name> <ip> <port> <quorum>",
            "    Add a group whose master is at this address.",
            "    Repeating it changes nothing.",
        ],
    ),
    row(&["MYID"], Exactly(2), Admin, my_id, &["MYID", "    Return this sentinel's ID."]),
    row(
        &["PENDING-SCRIPTS"],
        Exactly(2),
        Admin,
        pending_scripts,
        &[
            "PENDING-SCRIPTS",
            "    List waiting and running hook scripts. A follower lists the replicated queue.",
        ],
    ),
    row(
        &["REMOVE"],
        Exactly(3),
        Admin,
        change::remove,
        &["REMOVE <master-name>", "    Stop monitoring the group."],
    ),
    row(
        &["PAUSE"],
        AtLeast(3),
        Admin,
        policy::command,
        &[
            "PAUSE <master-name> [INSTANCE <host:port>] [FOR <seconds>] [OWNER <who>] [REASON <text>]",
            "    Maintenance: no automatic failover, nothing is re-pointed.",
        ],
    ),
    row(
        &["PEER"],
        AtLeast(4),
        Admin,
        peers::change,
        &[
            "PEER ADD <id> <host:port>",
            "    Add a sentinel. It becomes a voter once it has caught up.",
            "PEER REMOVE <id>",
            "    Remove a sentinel permanently.",
            "PEER REPLACE <old-id> <new-id> <host:port>",
            "    Replace a sentinel with a new one.",
        ],
    ),
    row(
        &["PEERS"],
        Exactly(2),
        Open,
        peers::list,
        &["PEERS", "    Show the committed membership of the fleet."],
    ),
    row(
        &["REPLICAS", "SLAVES"],
        Exactly(3),
        Admin,
        groups::replicas,
        &["REPLICAS <master-name>", "    Describe the group's replicas."],
    ),
    row(
        &["RESET"],
        Exactly(3),
        Admin,
        change::reset,
        &["RESET <pattern>", "    Forget replicas that are gone, in groups whose name matches."],
    ),
    row(
        &["RESUME"],
        AtLeast(3),
        Admin,
        policy::command,
        &["RESUME <master-name> [INSTANCE <host:port>]", "    End maintenance."],
    ),
    row(&["RESTORE"], AtLeast(4), AdminExcept(&["STATUS"]), restore::restore, restore::HELP),
    row(
        &["RETIRE"],
        Exactly(4),
        Admin,
        change::retire,
        &[
            "RETIRE <master-name> <host:port>",
            "    Watch a former server's address, and stop its writes if it returns as a master.",
        ],
    ),
    row(
        &["SENTINELS"],
        Exactly(3),
        Admin,
        groups::sentinels,
        &["SENTINELS <master-name>", "    Describe the other sentinels."],
    ),
    row(
        &["SET"],
        AtLeast(5),
        Admin,
        change::set,
        &["SET <master-name> <option> <value> [<option> <value> ...]", "    Change the group's settings."],
    ),
    row(
        &["SETTINGS"],
        AtLeast(2),
        Admin,
        settings::report,
        &[
            "SETTINGS [FILE]",
            "    Return the replicated settings and how this sentinel's file differs (FILE: only that), as JSON.",
        ],
    ),
    row(&["SHARED"], AtLeast(4), AdminExcept(&["STATUS"]), shared_state::shared, shared_state::HELP),
    row(
        &["SIMULATE-FAILURE"],
        AtLeast(3),
        Admin,
        debug::simulate_failure,
        &[
            "SIMULATE-FAILURE [CRASH-AFTER-ELECTION] [CRASH-AFTER-PROMOTION] [HELP]",
            "    Make this sentinel exit at that step of its next failover.",
        ],
    ),
    row(
        &["TAKEOVER"],
        Exactly(3),
        Admin,
        zones::takeover,
        &["TAKEOVER MAIN-SITE-IS-DOWN", "    Recover the fleet from this sentinel of the standby site."],
    ),
    row(
        &["UPGRADE"],
        Exactly(3),
        Admin,
        peers::upgrade,
        &["UPGRADE HOLD|CONFIRM", "    Hold the feature level, or end the hold and raise the level."],
    ),
    row(
        &["VERIFIED"],
        Exactly(4),
        Admin,
        change::verified,
        &["VERIFIED <master-name> <report>", "    Record the result of vedette verify."],
    ),
    row(&["VOUCH"], Exactly(5), Open, groups::vouch, groups::VOUCH_HELP),
    row(
        &["STATUS"],
        Exactly(2),
        Admin,
        status,
        &["STATUS", "    Return the full state of this sentinel as JSON."],
    ),
    row(
        &["WEBHOOKS"],
        AtLeast(4),
        Admin,
        webhooks::webhooks,
        &[
            "WEBHOOKS TEST|ENABLE|REPLAY <name> [FROM <event-id>]",
            "    Send a test event, re-enable a disabled webhook, or resend undelivered events.",
        ],
    ),
    row(&["HELP"], Exactly(2), Admin, help, &["HELP", "    List the subcommands."]),
];
