//! MEMORY and the Memory section of INFO: memory usage, broken down into data set and overhead.

use crate::base::model::info::InfoWriter;
use crate::base::resp::Writer;
use crate::base::resp::command::prelude::*;
use crate::base::session::Session;
use crate::base::session::client::unknown_subcommand;
use crate::base::session::memory::MemoryTotals;
use crate::base::stdx::number::parse_i64;
use crate::base::stdx::time::Now;
use crate::data::commands::CommandError;
use crate::data::store::footprint;
use crate::server::context::Context;
use crate::server::memory::Memory;

type Done = Result<(), CommandError>;

/// Default number of elements that MEMORY USAGE samples.
const SAMPLES: usize = 5;
/// MEMORY DOCTOR gives no diagnosis below this usage, as in Redis.
const DOCTOR_BYTES_MIN: u64 = 5 << 20;

/// What the components hold besides keys. Sizes are in bytes.
pub(crate) struct Overhead {
    pub backlog: u64,
    pub aof_buffer: u64,
    pub cluster_links: u64,
    pub not_counted: u64,
    /// Number of scripts, size of their texts, and size of their Lua state.
    pub scripts: (usize, usize, usize),
    /// Size of the libraries' texts, and of their Lua state.
    pub functions: (usize, usize),
    pub function_count: usize,
    pub library_count: usize,
}

/// What would count against `maxmemory` without any keys.
pub(crate) fn empty_bytes(cx: &Context, memory: &Memory, overhead: &Overhead) -> u64 {
    let usage = MemoryUsage::of(cx, memory, overhead);
    let ((_, texts, lua), (libraries, functions_lua)) = (overhead.scripts, overhead.functions);
    usage.startup + usage.backlog + usage.clients + (texts + lua + libraries + functions_lua) as u64
}

/// Memory usage by component, in bytes.
struct MemoryUsage {
    used: u64,
    peak: u64,
    startup: u64,
    resident: u64,
    backlog: u64,
    replicas: u64,
    clients: u64,
    log: u64,
    /// Database index and hash table size of each non-empty database.
    tables: Vec<(usize, u64)>,
    keys: u64,
}

impl MemoryUsage {
    fn of(cx: &Context, memory: &Memory, overhead: &Overhead) -> Self {
        MemoryUsage::with_sessions(cx, memory, overhead, cx.hub.memory_totals())
    }

    fn with_sessions(cx: &Context, memory: &Memory, overhead: &Overhead, sessions: MemoryTotals) -> Self {
        let (used, MemoryTotals { replicas, clients }) = (memory.used_bytes(cx), sessions);
        MemoryUsage {
            used,
            peak: memory.eviction().peak_bytes.max(used),
            startup: memory.eviction().startup_bytes,
            resident: cx.metrics.stats.resident_bytes,
            backlog: overhead.backlog,
            replicas,
            clients,
            log: overhead.aof_buffer,
            tables: cx.keyspace.occupied().map(|db| (db, cx.keyspace.table_bytes(db) as u64)).collect(),
            keys: cx.keyspace.total_len() as u64,
        }
    }

    fn overhead(&self) -> u64 {
        let tables: u64 = self.tables.iter().map(|(_, bytes)| bytes).sum();
        self.startup + self.backlog + self.replicas + self.clients + self.log + tables
    }

    fn dataset(&self) -> u64 {
        self.used.saturating_sub(self.overhead())
    }

    fn dataset_percent(&self) -> f64 {
        let net = self.used.saturating_sub(self.startup).max(1);
        100.0 * self.dataset() as f64 / net as f64
    }

    fn peak_percent(&self) -> f64 {
        100.0 * self.used as f64 / self.peak.max(1) as f64
    }

    fn fragmentation(&self) -> f64 {
        self.resident as f64 / self.used.max(1) as f64
    }

    fn fragmentation_bytes(&self) -> i64 {
        self.resident as i64 - self.used as i64
    }
}

/// Formats a size like Redis's `*_human` fields.
pub(crate) fn human(bytes: u64) -> String {
    const UNITS: [&str; 6] = ["K", "M", "G", "T", "P", "E"];
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    let power = ((63 - bytes.leading_zeros()) / 10) as usize;
    let unit = (1u64 << (10 * power)) as f64;
    format!("{:.2}{}", bytes as f64 / unit, UNITS[power - 1])
}

pub(crate) fn info(cx: &Context, memory: &Memory, overhead: &Overhead, now: Now, out: &mut InfoWriter) {
    let account = MemoryUsage::with_sessions(cx, memory, overhead, cx.hub.recent_memory_totals(now.mono));
    let machine = memory.eviction().machine_bytes;
    let max = cx.config.memory.max_bytes;
    let garbage = cx.keyspace.garbage_counters();
    let (scripts, texts, lua) = overhead.scripts;
    let (libraries, functions_lua) = overhead.functions;
    out.section("Memory")
        .field("used_memory", account.used)
        .field("used_memory_human", human(account.used))
        .field("used_memory_rss", account.resident)
        .field("used_memory_rss_human", human(account.resident))
        .field("used_memory_peak", account.peak)
        .field("used_memory_peak_human", human(account.peak))
        .field("used_memory_peak_perc", format_args!("{:.2}%", account.peak_percent()))
        .field("used_memory_overhead", account.overhead())
        .field("used_memory_startup", account.startup)
        .field("used_memory_dataset", account.dataset())
        .field("used_memory_dataset_perc", format_args!("{:.2}%", account.dataset_percent()))
        .field("allocator_allocated", account.used)
        .field("allocator_active", account.resident)
        .field("allocator_resident", account.resident)
        .field("allocator_frag_ratio", format_args!("{:.2}", account.fragmentation()))
        .field("allocator_frag_bytes", account.fragmentation_bytes())
        .field("allocator_rss_ratio", "1.00")
        .field("allocator_rss_bytes", 0)
        .field("rss_overhead_ratio", "1.00")
        .field("rss_overhead_bytes", 0)
        .field("total_system_memory", machine)
        .field("total_system_memory_human", human(machine))
        .field("used_memory_lua", lua)
        .field("used_memory_vm_eval", lua)
        .field("used_memory_lua_human", human(lua as u64))
        .field("used_memory_scripts_eval", texts)
        .field("number_of_cached_scripts", scripts)
        .field("number_of_functions", overhead.function_count)
        .field("number_of_libraries", overhead.library_count)
        .field("used_memory_vm_functions", functions_lua)
        .field("used_memory_vm_total", lua + functions_lua)
        .field("used_memory_vm_total_human", human((lua + functions_lua) as u64))
        .field("used_memory_functions", libraries)
        .field("used_memory_scripts", texts)
        .field("used_memory_scripts_human", human(texts as u64))
        .field("maxmemory", max)
        .field("maxmemory_human", human(max))
        .field("maxmemory_policy", cx.config.memory.policy)
        .field("mem_fragmentation_ratio", format_args!("{:.2}", account.fragmentation()))
        .field("mem_fragmentation_bytes", account.fragmentation_bytes())
        .field("mem_not_counted_for_evict", overhead.not_counted)
        .field("mem_replication_backlog", account.backlog)
        .field("mem_total_replication_buffers", account.backlog + account.replicas)
        .field("mem_clients_slaves", account.replicas)
        .field("mem_clients_normal", account.clients)
        .field("mem_cluster_links", overhead.cluster_links)
        .field("mem_aof_buffer", account.log)
        .field("mem_allocator", "mimalloc")
        .field("active_defrag_running", memory.defrag().effort())
        .field("lazyfree_pending_objects", garbage.pending())
        .field("lazyfreed_objects", garbage.freed());
}

pub(crate) fn memory(
    cx: &mut Context,
    memory: &mut Memory,
    overhead: &Overhead,
    c: &mut Session,
    now: Now,
    argv: &[&[u8]],
    out: &mut Writer<'_>,
) -> Done {
    match argv[1].to_ascii_lowercase().as_slice() {
        b"usage" => return usage(cx, c, now, argv, out),
        b"stats" => stats(cx, memory, overhead, out),
        b"doctor" => out.verbatim("txt", doctor(&MemoryUsage::of(cx, memory, overhead))),
        b"malloc-stats" => {
            let account = MemoryUsage::of(cx, memory, overhead);
            let text = format!(
                "mimalloc\nallocated bytes: {}\nallocated at the start: {}\npeak of allocated bytes: {}\nresident bytes: {}\n",
                account.used, account.startup, account.peak, account.resident
            );
            out.verbatim("txt", text);
        }
        b"purge" => {
            memory.purge(cx);
            out.ok();
        }
        b"help" => help::write(out, "memory", SUBCOMMANDS),
        _ => return Err(unknown_subcommand("memory", argv).into()),
    }
    Ok(())
}

fn usage(cx: &Context, c: &mut Session, now: Now, argv: &[&[u8]], out: &mut Writer<'_>) -> Done {
    let mut samples = SAMPLES;
    for pair in argv[3..].chunks(2) {
        let &[name, count] = pair else { return Err(CommandError::Syntax) };
        if !name.eq_ignore_ascii_case(b"samples") {
            return Err(CommandError::Syntax);
        }
        let count = parse_i64(count).ok_or(CommandError::NotInteger)?;
        samples = match usize::try_from(count) {
            Ok(0) => usize::MAX,
            Ok(count) => count,
            Err(_) => return Err(CommandError::Syntax),
        };
    }
    let entry = cx.keyspace.entry(c.db, argv[2]).filter(|entry| !entry.is_expired(now.wall.as_millis()));
    match entry {
        Some(entry) => out.integer(footprint::of_entry(entry, samples) as i64),
        None => out.null(),
    }
    Ok(())
}

fn stats(cx: &Context, memory: &Memory, overhead: &Overhead, out: &mut Writer<'_>) {
    let account = MemoryUsage::of(cx, memory, overhead);
    let per_key = account.used.saturating_sub(account.startup) / account.keys.max(1);
    let (_, texts, lua) = overhead.scripts;
    let (_, functions_lua) = overhead.functions;
    let counts = [
        ("peak.allocated", account.peak),
        ("total.allocated", account.used),
        ("startup.allocated", account.startup),
        ("replication.backlog", account.backlog),
        ("clients.slaves", account.replicas),
        ("clients.normal", account.clients),
        ("cluster.links", overhead.cluster_links),
        ("aof.buffer", account.log),
        ("lua.caches", (lua + texts) as u64),
        ("functions.caches", functions_lua as u64),
    ];
    out.map(counts.len() + account.tables.len() + 17);
    let count = |out: &mut Writer<'_>, name: &str, value: i64| {
        out.bulk(name.as_bytes());
        out.integer(value);
    };
    let ratio = |out: &mut Writer<'_>, name: &str, value: f64| {
        out.bulk(name.as_bytes());
        out.double(value);
    };
    for (name, value) in counts {
        count(out, name, value as i64);
    }
    for (db, bytes) in &account.tables {
        out.bulk(format!("db.{db}").as_bytes());
        out.map(3);
        count(out, "overhead.hashtable.main", *bytes as i64);
        // Expiry times are stored in the entries, not in a separate table.
        count(out, "overhead.hashtable.expires", 0);
        count(out, "overhead.hashtable.slot-to-keys", 0);
    }
    count(out, "overhead.total", account.overhead() as i64);
    count(out, "keys.count", account.keys as i64);
    count(out, "keys.bytes-per-key", if account.keys == 0 { 0 } else { per_key as i64 });
    count(out, "dataset.bytes", account.dataset() as i64);
    ratio(out, "dataset.percentage", account.dataset_percent());
    ratio(out, "peak.percentage", account.peak_percent());
    count(out, "allocator.allocated", account.used as i64);
    // Allocator pages are not measured separately from process pages.
    count(out, "allocator.active", account.resident as i64);
    count(out, "allocator.resident", account.resident as i64);
    ratio(out, "allocator-fragmentation.ratio", account.fragmentation());
    count(out, "allocator-fragmentation.bytes", account.fragmentation_bytes());
    for name in ["allocator-rss", "rss-overhead"] {
        ratio(out, &format!("{name}.ratio"), 1.0);
        count(out, &format!("{name}.bytes"), 0);
    }
    ratio(out, "fragmentation", account.fragmentation());
    count(out, "fragmentation.bytes", account.fragmentation_bytes());
}

/// The MEMORY DOCTOR report, most costly issue first.
fn doctor(account: &MemoryUsage) -> String {
    if account.used < DOCTOR_BYTES_MIN {
        return "Too little memory is in use for a diagnosis (less than 5 MB).".into();
    }
    let mut text = String::new();
    if account.peak > account.used + account.used / 2 {
        text.push_str(
            " * Peak memory: in the past this instance used more than 150% of its current memory. The \
             allocator may retain pages until MEMORY PURGE, so a resident size above used memory is \
             expected.\n\n",
        );
    }
    if account.fragmentation() > 1.4 && account.fragmentation_bytes() > 10 << 20 {
        text.push_str(&format!(
            " * High total RSS: resident memory is {:.2} times the allocated memory ({} bytes more). Run \
             MEMORY PURGE to defragment once, or set activedefrag yes.\n\n",
            account.fragmentation(),
            account.fragmentation_bytes()
        ));
    }
    if account.replicas > 10 << 20 {
        text.push_str(
            " * Big replica buffers: more than 10 MB is queued for replicas. Use INFO replication and \
             CLIENT LIST to find the slow one.\n\n",
        );
    }
    if account.clients > 200 * 1024 * 16 {
        text.push_str(
            " * Big client buffers: some clients send requests faster than they read the replies. Use \
             CLIENT LIST (omem) to find them.\n\n",
        );
    }
    match text.is_empty() {
        true => "No memory problem was found in this instance.".into(),
        false => format!("Issues found with the memory of this instance:\n\n{text}"),
    }
}

#[rustfmt::skip]
const SUBCOMMANDS: &[Command] = &[
    Command::new("memory|doctor", Exactly(2), 0, "Explains unusual memory usage and suggests remedies.")
        .docs(DocGroup::Server, "4.0.0", "O(1)")
        .tips("nondeterministic_output request_policy:all_shards response_policy:special"),
    Command::new("memory|help", Exactly(2), LOADING | STALE, "Lists the subcommands.")
        .docs(DocGroup::Server, "4.0.0", "O(1)"),
    Command::new("memory|malloc-stats", Exactly(2), 0,
        "Returns the allocator's name and its allocated and resident bytes.")
        .docs(DocGroup::Server, "4.0.0", "May be slow.")
        .tips("nondeterministic_output request_policy:all_shards response_policy:special"),
    Command::new("memory|purge", Exactly(2), 0,
        "Returns unused pages to the operating system, and starts one defragmentation cycle.")
        .docs(DocGroup::Server, "4.0.0", "May be slow.")
        .tips("request_policy:all_shards response_policy:all_succeeded"),
    Command::new("memory|stats", Exactly(2), 0,
        "Returns memory usage, broken down into data set and overhead.")
        .docs(DocGroup::Server, "4.0.0", "O(1)")
        .tips("nondeterministic_output request_policy:all_shards response_policy:special"),
    Command::new("memory|usage", AtLeast(3), READONLY,
        "Estimates the bytes that a key uses from 5 elements by default, or all with SAMPLES 0.")
        .keys(&[KeySpec::at(2, RO)])
        .docs(DocGroup::Server, "4.0.0", "O(N)").args("key:key [SAMPLES=count:int]"),
];

#[rustfmt::skip]
pub(crate) const MEMORY: Command =
    Command::new("memory", AtLeast(2), READONLY, "Reports memory usage.")
        .docs(DocGroup::Server, "4.0.0", "Depends on the subcommand.")
        .subcommands(SUBCOMMANDS);

#[cfg(test)]
mod tests {
    use super::human;

    #[test]
    fn human_sizes_match_redis() {
        assert_eq!([0, 1023, 1024, 1 << 20, 3 << 29].map(human), ["0B", "1023B", "1.00K", "1.00M", "1.50G"]);
    }
}
