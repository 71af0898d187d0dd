//! The ACL categories and key access of each command. The table covers all Redis 7 commands, so that existing
//! rules parse, plus the sentinel and supervision commands. It has one row per command or subcommand, sorted
//! by name.
//!
//! Anything that changes the fleet is `admin dangerous`. A subcommand with both read-only and mutating verbs
//! is classified as mutating, and each read-only verb has its own row (`sentinel|drill|status`), so that new
//! verbs are restricted by default.

use std::sync::OnceLock;

/// The access that a command needs to a key.
pub type Access = u8;
const N: Access = 0;
pub const R: Access = 1;
pub const W: Access = 2;
pub const RW: Access = R | W;

pub const CATEGORIES: [&str; 21] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
];

pub struct Entry {
    pub name: &'static str,
    /// Bit set, in the order of [`CATEGORIES`].
    pub categories: u32,
    /// Access to the first key, and to the remaining keys.
    pub access: [Access; 2],
}

/// All entries, sorted by name.
pub fn entries() -> &'static [Entry] {
    static ENTRIES: OnceLock<Vec<Entry>> = OnceLock::new();
    ENTRIES.get_or_init(|| {
        let entry = |&(name, categories, first, rest): &(&'static str, &str, Access, Access)| Entry {
            name,
            categories: categories.split(' ').filter_map(category).fold(0, |bits, bit| bits | bit),
            access: [first, rest],
        };
        ROWS.iter().map(entry).collect()
    })
}

/// The bit of a category by its name without `@`.
pub fn category(name: &str) -> Option<u32> {
    CATEGORIES.iter().position(|known| known.eq_ignore_ascii_case(name)).map(|at| 1 << at)
}

/// The index of a command, or of a subcommand such as `config|get`. `name` must be in lower case.
pub fn find(name: &str) -> Option<usize> {
    entries().binary_search_by(|entry| entry.name.cmp(name)).ok()
}

/// The indexes of a container command's subcommands.
pub fn subcommands(index: usize) -> impl Iterator<Item = usize> {
    let name = entries()[index].name;
    let of = move |entry: &Entry| entry.name.strip_prefix(name).is_some_and(|rest| rest.starts_with('|'));
    entries().iter().enumerate().filter(move |(_, entry)| of(entry)).map(|(at, _)| at)
}

/// The access that a request needs to its first key, and to the remaining keys.
pub fn access(index: Option<usize>, argv: &[&[u8]]) -> [Access; 2] {
    let Some(index) = index else { return [RW; 2] };
    let entry = &entries()[index];
    match entry.name {
        // SET reads the old value only with the GET option.
        "set" if !argv.iter().skip(3).any(|word| word.eq_ignore_ascii_case(b"get")) => [W; 2],
        "bitfield" if only_reads_bits(argv) => [R; 2],
        _ => entry.access,
    }
}

/// Unrecognized BITFIELD arguments are treated as writes.
fn only_reads_bits(argv: &[&[u8]]) -> bool {
    let mut rest = argv.get(2..).unwrap_or_default();
    loop {
        rest = match rest {
            [] => return true,
            [word, _, _, more @ ..] if word.eq_ignore_ascii_case(b"get") => more,
            [word, _, more @ ..] if word.eq_ignore_ascii_case(b"overflow") => more,
            _ => return false,
        };
    }
}

/// The most specific row for a request: its verb, else its subcommand, else its command.
pub fn of_request(argv: &[&[u8]]) -> Option<usize> {
    let lower = |word: &[u8]| String::from_utf8_lossy(&word[..word.len().min(64)]).to_ascii_lowercase();
    let mut name = lower(argv.first()?);
    let mut index = find(&name)?;
    for word in argv.iter().skip(1).take(2) {
        name.push('|');
        name.push_str(&lower(word));
        let Some(found) = find(&name) else { break };
        index = found;
    }
    Some(index)
}

/// Whether the row with this name is in `@admin`. Unknown names count as `@admin`.
pub(crate) fn is_admin(name: &str) -> bool {
    find(name).zip(category("admin")).is_none_or(|(index, admin)| entries()[index].categories & admin != 0)
}

/// Whether there is a row for `prefix` followed by `name`, ignoring case. Dispatch tables assert this at compile
/// time, because a subcommand without a row would inherit the categories of its container.
pub(crate) const fn has_row(prefix: &str, name: &str) -> bool {
    let mut at = 0;
    while at < ROWS.len() {
        if let Some((start, rest)) = ROWS[at].0.as_bytes().split_at_checked(prefix.len())
            && rest.eq_ignore_ascii_case(name.as_bytes())
            && start.eq_ignore_ascii_case(prefix.as_bytes())
        {
            return true;
        }
        at += 1;
    }
    false
}

#[rustfmt::skip]
const ROWS: &[(&str, &str, Access, Access)] = &[
    ("acl", "slow", N, N),
    ("acl|cat", "slow", N, N),
    ("acl|deluser", "admin dangerous slow", N, N),
    ("acl|dryrun", "admin dangerous slow", N, N),
    ("acl|genpass", "slow", N, N),
    ("acl|getuser", "admin dangerous slow", N, N),
    ("acl|help", "slow", N, N),
    ("acl|list", "admin dangerous slow", N, N),
    ("acl|load", "admin dangerous slow", N, N),
    ("acl|log", "admin dangerous slow", N, N),
    ("acl|save", "admin dangerous slow", N, N),
    ("acl|setuser", "admin dangerous slow", N, N),
    ("acl|users", "admin dangerous slow", N, N),
    ("acl|whoami", "slow", N, N),
    ("append", "fast string write", W, W),
    ("asking", "connection fast", N, N),
    ("auth", "connection fast", N, N),
    ("bgrewriteaof", "admin dangerous slow", N, N),
    ("bgsave", "admin dangerous slow", N, N),
    ("bitcount", "bitmap read slow", R, R),
    ("bitfield", "bitmap slow write", RW, RW),
    ("bitfield_ro", "bitmap fast read", R, R),
    ("bitop", "bitmap slow write", W, R),
    ("bitpos", "bitmap read slow", R, R),
    ("blmove", "blocking list slow write", RW, W),
    ("blmpop", "blocking list slow write", RW, RW),
    ("blpop", "blocking list slow write", RW, RW),
    ("brpop", "blocking list slow write", RW, RW),
    ("brpoplpush", "blocking list slow write", RW, W),
    ("bzmpop", "blocking slow sortedset write", RW, RW),
    ("bzpopmax", "blocking fast sortedset write", RW, RW),
    ("bzpopmin", "blocking fast sortedset write", RW, RW),
    ("client", "slow", N, N),
    ("client|caching", "connection slow", N, N),
    ("client|getname", "connection slow", N, N),
    ("client|getredir", "connection slow", N, N),
    ("client|help", "connection slow", N, N),
    ("client|id", "connection slow", N, N),
    ("client|info", "connection slow", N, N),
    ("client|kill", "admin connection dangerous slow", N, N),
    ("client|list", "admin connection dangerous slow", N, N),
    ("client|maint_notifications", "connection slow", N, N),
    ("client|no-evict", "admin connection dangerous slow", N, N),
    ("client|no-touch", "connection slow", N, N),
    ("client|pause", "admin connection dangerous slow", N, N),
    ("client|reply", "connection slow", N, N),
    ("client|setinfo", "connection slow", N, N),
    ("client|setname", "connection slow", N, N),
    ("client|tracking", "connection slow", N, N),
    ("client|trackinginfo", "connection slow", N, N),
    ("client|unblock", "admin connection dangerous slow", N, N),
    ("client|unpause", "admin connection dangerous slow", N, N),
    ("cluster", "slow", N, N),
    ("cluster|addslots", "admin dangerous slow", N, N),
    ("cluster|addslotsrange", "admin dangerous slow", N, N),
    ("cluster|bumpepoch", "admin dangerous slow", N, N),
    ("cluster|count-failure-reports", "admin dangerous slow", N, N),
    ("cluster|countkeysinslot", "slow", N, N),
    ("cluster|delslots", "admin dangerous slow", N, N),
    ("cluster|delslotsrange", "admin dangerous slow", N, N),
    ("cluster|failover", "admin dangerous slow", N, N),
    ("cluster|flushslots", "admin dangerous slow", N, N),
    ("cluster|forget", "admin dangerous slow", N, N),
    ("cluster|getkeysinslot", "slow", N, N),
    ("cluster|help", "slow", N, N),
    ("cluster|info", "slow", N, N),
    ("cluster|keyslot", "slow", N, N),
    ("cluster|links", "slow", N, N),
    ("cluster|meet", "admin dangerous slow", N, N),
    ("cluster|myid", "slow", N, N),
    ("cluster|myshardid", "slow", N, N),
    ("cluster|nodes", "slow", N, N),
    ("cluster|replicas", "admin dangerous slow", N, N),
    ("cluster|replicate", "admin dangerous slow", N, N),
    ("cluster|reset", "admin dangerous slow", N, N),
    ("cluster|saveconfig", "admin dangerous slow", N, N),
    ("cluster|set-config-epoch", "admin dangerous slow", N, N),
    ("cluster|setslot", "admin dangerous slow", N, N),
    ("cluster|shards", "slow", N, N),
    ("cluster|slaves", "admin dangerous slow", N, N),
    ("cluster|slots", "slow", N, N),
    ("command", "connection slow", N, N),
    ("command|count", "connection slow", N, N),
    ("command|docs", "connection slow", N, N),
    ("command|getkeys", "connection slow", N, N),
    ("command|getkeysandflags", "connection slow", N, N),
    ("command|help", "connection slow", N, N),
    ("command|info", "connection slow", N, N),
    ("command|list", "connection slow", N, N),
    ("config", "slow", N, N),
    ("config|get", "admin dangerous slow", N, N),
    ("config|help", "slow", N, N),
    ("config|resetstat", "admin dangerous slow", N, N),
    ("config|rewrite", "admin dangerous slow", N, N),
    ("config|set", "admin dangerous slow", N, N),
    ("copy", "keyspace slow write", R, W),
    ("dbsize", "fast keyspace read", N, N),
    ("debug", "admin dangerous slow", N, N),
    ("decr", "fast string write", RW, RW),
    ("decrby", "fast string write", RW, RW),
    ("del", "keyspace slow write", W, W),
    ("discard", "fast transaction", N, N),
    ("dump", "keyspace read slow", R, R),
    ("echo", "connection fast", N, N),
    ("eval", "scripting slow", RW, RW),
    ("eval_ro", "scripting slow", R, R),
    ("evalsha", "scripting slow", RW, RW),
    ("evalsha_ro", "scripting slow", R, R),
    ("exec", "slow transaction", N, N),
    ("exists", "fast keyspace read", N, N),
    ("expire", "fast keyspace write", W, W),
    ("expireat", "fast keyspace write", W, W),
    ("expiretime", "fast keyspace read", R, R),
    ("failover", "admin dangerous slow", N, N),
    ("fcall", "scripting slow", RW, RW),
    ("fcall_ro", "scripting slow", R, R),
    ("flushall", "dangerous keyspace slow write", N, N),
    ("flushdb", "dangerous keyspace slow write", N, N),
    ("function", "slow", N, N),
    ("function|delete", "scripting slow write", N, N),
    ("function|dump", "scripting slow", N, N),
    ("function|flush", "scripting slow write", N, N),
    ("function|help", "scripting slow", N, N),
    ("function|kill", "scripting slow", N, N),
    ("function|list", "scripting slow", N, N),
    ("function|load", "scripting slow write", N, N),
    ("function|restore", "scripting slow write", N, N),
    ("function|stats", "scripting slow", N, N),
    ("geoadd", "geo slow write", W, W),
    ("geodist", "geo read slow", R, R),
    ("geohash", "geo read slow", R, R),
    ("geopos", "geo read slow", R, R),
    ("georadius", "geo slow write", R, W),
    ("georadius_ro", "geo read slow", R, R),
    ("georadiusbymember", "geo slow write", R, W),
    ("georadiusbymember_ro", "geo read slow", R, R),
    ("geosearch", "geo read slow", R, R),
    ("geosearchstore", "geo slow write", W, R),
    ("get", "fast read string", R, R),
    ("getbit", "bitmap fast read", R, R),
    ("getdel", "fast string write", RW, RW),
    ("getex", "fast string write", RW, RW),
    ("getrange", "read slow string", R, R),
    ("getset", "fast string write", RW, RW),
    ("hdel", "fast hash write", W, W),
    ("hello", "connection fast", N, N),
    ("hexists", "fast hash read", N, N),
    ("hget", "fast hash read", R, R),
    ("hgetall", "hash read slow", R, R),
    ("hincrby", "fast hash write", RW, RW),
    ("hincrbyfloat", "fast hash write", RW, RW),
    ("hkeys", "hash read slow", R, R),
    ("hlen", "fast hash read", N, N),
    ("hmget", "fast hash read", R, R),
    ("hmset", "fast hash write", W, W),
    ("hrandfield", "hash read slow", R, R),
    ("hscan", "hash read slow", R, R),
    ("hset", "fast hash write", W, W),
    ("hsetnx", "fast hash write", W, W),
    ("hstrlen", "fast hash read", N, N),
    ("hvals", "hash read slow", R, R),
    ("incr", "fast string write", RW, RW),
    ("incrby", "fast string write", RW, RW),
    ("incrbyfloat", "fast string write", RW, RW),
    ("info", "dangerous slow", N, N),
    ("keys", "dangerous keyspace read slow", N, N),
    ("lastsave", "admin dangerous fast", N, N),
    ("latency", "slow", N, N),
    ("latency|doctor", "admin dangerous slow", N, N),
    ("latency|graph", "admin dangerous slow", N, N),
    ("latency|help", "slow", N, N),
    ("latency|histogram", "admin dangerous slow", N, N),
    ("latency|history", "admin dangerous slow", N, N),
    ("latency|latest", "admin dangerous slow", N, N),
    ("latency|reset", "admin dangerous slow", N, N),
    ("lcs", "read slow string", R, R),
    ("lindex", "list read slow", R, R),
    ("linsert", "list slow write", W, W),
    ("llen", "fast list read", N, N),
    ("lmove", "list slow write", RW, W),
    ("lmpop", "list slow write", RW, RW),
    ("lolwut", "fast read", N, N),
    ("lpop", "fast list write", RW, RW),
    ("lpos", "list read slow", R, R),
    ("lpush", "fast list write", W, W),
    ("lpushx", "fast list write", W, W),
    ("lrange", "list read slow", R, R),
    ("lrem", "list slow write", W, W),
    ("lset", "list slow write", W, W),
    ("ltrim", "list slow write", W, W),
    ("memory", "slow", N, N),
    ("memory|doctor", "slow", N, N),
    ("memory|help", "slow", N, N),
    ("memory|malloc-stats", "slow", N, N),
    ("memory|purge", "slow", N, N),
    ("memory|stats", "slow", N, N),
    ("memory|usage", "read slow", N, N),
    ("mget", "fast read string", R, R),
    ("migrate", "dangerous keyspace slow write", RW, RW),
    ("module", "slow", N, N),
    ("module|help", "slow", N, N),
    ("module|list", "admin dangerous slow", N, N),
    ("module|load", "admin dangerous slow", N, N),
    ("module|loadex", "admin dangerous slow", N, N),
    ("module|unload", "admin dangerous slow", N, N),
    ("monitor", "admin dangerous slow", N, N),
    ("move", "fast keyspace write", RW, RW),
    ("mset", "slow string write", W, W),
    ("msetnx", "slow string write", W, W),
    ("multi", "fast transaction", N, N),
    ("object", "slow", N, N),
    ("object|encoding", "keyspace read slow", N, N),
    ("object|freq", "keyspace read slow", N, N),
    ("object|help", "keyspace slow", N, N),
    ("object|idletime", "keyspace read slow", N, N),
    ("object|refcount", "keyspace read slow", N, N),
    ("persist", "fast keyspace write", W, W),
    ("pexpire", "fast keyspace write", W, W),
    ("pexpireat", "fast keyspace write", W, W),
    ("pexpiretime", "fast keyspace read", R, R),
    ("pfadd", "fast hyperloglog write", W, W),
    ("pfcount", "hyperloglog read slow", R, R),
    ("pfdebug", "admin dangerous hyperloglog slow write", R, R),
    ("pfmerge", "hyperloglog slow write", RW, R),
    ("pfselftest", "admin dangerous hyperloglog slow", N, N),
    ("ping", "connection fast", N, N),
    ("psetex", "slow string write", W, W),
    ("psubscribe", "pubsub slow", N, N),
    ("psync", "admin dangerous slow", N, N),
    ("pttl", "fast keyspace read", R, R),
    ("publish", "fast pubsub", N, N),
    ("pubsub", "slow", N, N),
    ("pubsub|channels", "pubsub slow", N, N),
    ("pubsub|help", "slow", N, N),
    ("pubsub|numpat", "pubsub slow", N, N),
    ("pubsub|numsub", "pubsub slow", N, N),
    ("pubsub|shardchannels", "pubsub slow", N, N),
    ("pubsub|shardnumsub", "pubsub slow", N, N),
    ("punsubscribe", "pubsub slow", N, N),
    ("quit", "connection fast", N, N),
    ("randomkey", "keyspace read slow", N, N),
    ("readonly", "connection fast", N, N),
    ("readwrite", "connection fast", N, N),
    ("rename", "keyspace slow write", RW, W),
    ("renamenx", "fast keyspace write", RW, W),
    ("replconf", "admin dangerous slow", N, N),
    ("replicaof", "admin dangerous slow", N, N),
    ("reset", "connection fast", N, N),
    ("restore", "dangerous keyspace slow write", W, W),
    ("restore-asking", "dangerous keyspace slow write", W, W),
    ("role", "admin dangerous fast", N, N),
    ("rpop", "fast list write", RW, RW),
    ("rpoplpush", "list slow write", RW, W),
    ("rpush", "fast list write", W, W),
    ("rpushx", "fast list write", W, W),
    ("sadd", "fast set write", W, W),
    ("save", "admin dangerous slow", N, N),
    ("scan", "keyspace read slow", N, N),
    ("scard", "fast read set", N, N),
    ("script", "slow", N, N),
    ("script|debug", "scripting slow", N, N),
    ("script|exists", "scripting slow", N, N),
    ("script|flush", "scripting slow", N, N),
    ("script|help", "scripting slow", N, N),
    ("script|kill", "scripting slow", N, N),
    ("script|load", "scripting slow", N, N),
    ("sdiff", "read set slow", R, R),
    ("sdiffstore", "set slow write", W, R),
    ("select", "connection fast", N, N),
    ("sentinel", "slow", N, N),
    ("sentinel|acknowledge", "admin dangerous slow", N, N),
    ("sentinel|ckquorum", "admin dangerous slow", N, N),
    ("sentinel|config", "admin dangerous slow", N, N),
    ("sentinel|debug", "admin dangerous slow", N, N),
    ("sentinel|drill", "admin dangerous slow", N, N),
    ("sentinel|drill|list", "slow", N, N),
    ("sentinel|drill|report", "slow", N, N),
    ("sentinel|drill|status", "slow", N, N),
    ("sentinel|explain", "slow", N, N),
    ("sentinel|failover", "admin dangerous slow", N, N),
    ("sentinel|flushconfig", "admin dangerous slow", N, N),
    ("sentinel|get-master-addr", "slow", N, N),
    ("sentinel|get-master-addr-by-name", "admin dangerous slow", N, N),
    ("sentinel|get-primary-addr", "slow", N, N),
    ("sentinel|get-primary-addr-by-name", "admin dangerous slow", N, N),
    ("sentinel|help", "admin dangerous slow", N, N),
    ("sentinel|incident", "slow", N, N),
    ("sentinel|incidents", "slow", N, N),
    ("sentinel|info-cache", "admin dangerous slow", N, N),
    ("sentinel|is-master-down-by-addr", "admin dangerous slow", N, N),
    ("sentinel|is-primary-down-by-addr", "admin dangerous slow", N, N),
    ("sentinel|master", "admin dangerous slow", N, N),
    ("sentinel|masters", "admin dangerous slow", N, N),
    ("sentinel|monitor", "admin dangerous slow", N, N),
    ("sentinel|myid", "admin dangerous slow", N, N),
    ("sentinel|pause", "admin dangerous slow", N, N),
    ("sentinel|peer", "admin dangerous slow", N, N),
    ("sentinel|peers", "slow", N, N),
    ("sentinel|pending-scripts", "admin dangerous slow", N, N),
    ("sentinel|primaries", "admin dangerous slow", N, N),
    ("sentinel|primary", "admin dangerous slow", N, N),
    ("sentinel|remove", "admin dangerous slow", N, N),
    ("sentinel|replicas", "admin dangerous slow", N, N),
    ("sentinel|reset", "admin dangerous slow", N, N),
    ("sentinel|resume", "admin dangerous slow", N, N),
    ("sentinel|sentinels", "admin dangerous slow", N, N),
    ("sentinel|set", "admin dangerous slow", N, N),
    ("sentinel|simulate-failure", "admin dangerous slow", N, N),
    ("sentinel|slaves", "admin dangerous slow", N, N),
    ("sentinel|status", "admin dangerous slow", N, N),
    ("sentinel|vouch", "slow", N, N),
    ("sentinel|webhooks", "admin dangerous slow", N, N),
    ("set", "slow string write", RW, RW),
    ("setbit", "bitmap slow write", RW, RW),
    ("setex", "slow string write", W, W),
    ("setnx", "fast string write", W, W),
    ("setrange", "slow string write", W, W),
    ("shutdown", "admin dangerous slow", N, N),
    ("sinter", "read set slow", R, R),
    ("sintercard", "read set slow", R, R),
    ("sinterstore", "set slow write", W, R),
    ("sismember", "fast read set", N, N),
    ("slaveof", "admin dangerous slow", N, N),
    ("slowlog", "slow", N, N),
    ("slowlog|get", "admin dangerous slow", N, N),
    ("slowlog|help", "slow", N, N),
    ("slowlog|len", "admin dangerous slow", N, N),
    ("slowlog|reset", "admin dangerous slow", N, N),
    ("smembers", "read set slow", R, R),
    ("smismember", "fast read set", R, R),
    ("smove", "fast set write", RW, W),
    ("sort", "dangerous list set slow sortedset write", R, W),
    ("sort_ro", "dangerous list read set slow sortedset", R, R),
    ("spop", "fast set write", RW, RW),
    ("spublish", "fast pubsub", N, N),
    ("srandmember", "read set slow", R, R),
    ("srem", "fast set write", W, W),
    ("sscan", "read set slow", R, R),
    ("ssubscribe", "pubsub slow", N, N),
    ("strlen", "fast read string", N, N),
    ("subscribe", "pubsub slow", N, N),
    ("substr", "read slow string", R, R),
    ("sunion", "read set slow", R, R),
    ("sunionstore", "set slow write", W, R),
    ("sunsubscribe", "pubsub slow", N, N),
    ("swapdb", "dangerous fast keyspace write", N, N),
    ("sync", "admin dangerous slow", N, N),
    ("time", "fast", N, N),
    ("touch", "fast keyspace read", N, N),
    ("ttl", "fast keyspace read", R, R),
    ("type", "fast keyspace read", N, N),
    ("unlink", "fast keyspace write", W, W),
    ("unsubscribe", "pubsub slow", N, N),
    ("unwatch", "fast transaction", N, N),
    ("vedette", "admin dangerous slow", N, N),
    ("vedette|drill", "admin dangerous slow", N, N),
    ("vedette|fence", "admin dangerous slow", N, N),
    ("vedette|follow", "admin dangerous slow", N, N),
    ("vedette|lease", "admin dangerous slow", N, N),
    ("vedette|noswitchover", "admin dangerous slow", N, N),
    ("vedette|promote", "admin dangerous slow", N, N),
    ("vedette|release", "admin dangerous slow", N, N),
    ("vedette|supply", "admin dangerous slow", N, N),
    ("wait", "connection slow", N, N),
    ("waitaof", "connection slow", N, N),
    ("watch", "fast transaction", N, N),
    ("xack", "fast stream write", W, W),
    ("xadd", "fast stream write", W, W),
    ("xautoclaim", "fast stream write", W, W),
    ("xclaim", "fast stream write", W, W),
    ("xdel", "fast stream write", W, W),
    ("xgroup", "slow", N, N),
    ("xgroup|create", "slow stream write", W, W),
    ("xgroup|createconsumer", "slow stream write", W, W),
    ("xgroup|delconsumer", "slow stream write", W, W),
    ("xgroup|destroy", "slow stream write", W, W),
    ("xgroup|help", "slow stream", N, N),
    ("xgroup|setid", "slow stream write", W, W),
    ("xinfo", "slow", N, N),
    ("xinfo|consumers", "read slow stream", R, R),
    ("xinfo|groups", "read slow stream", R, R),
    ("xinfo|help", "slow stream", N, N),
    ("xinfo|stream", "read slow stream", R, R),
    ("xlen", "fast read stream", N, N),
    ("xpending", "read slow stream", R, R),
    ("xrange", "read slow stream", R, R),
    ("xread", "blocking read slow stream", R, R),
    ("xreadgroup", "blocking slow stream write", R, R),
    ("xrevrange", "read slow stream", R, R),
    ("xsetid", "fast stream write", W, W),
    ("xtrim", "slow stream write", W, W),
    ("zadd", "fast sortedset write", W, W),
    ("zcard", "fast read sortedset", N, N),
    ("zcount", "fast read sortedset", R, R),
    ("zdiff", "read slow sortedset", R, R),
    ("zdiffstore", "slow sortedset write", W, R),
    ("zincrby", "fast sortedset write", RW, RW),
    ("zinter", "read slow sortedset", R, R),
    ("zintercard", "read slow sortedset", R, R),
    ("zinterstore", "slow sortedset write", W, R),
    ("zlexcount", "fast read sortedset", R, R),
    ("zmpop", "slow sortedset write", RW, RW),
    ("zmscore", "fast read sortedset", R, R),
    ("zpopmax", "fast sortedset write", RW, RW),
    ("zpopmin", "fast sortedset write", RW, RW),
    ("zrandmember", "read slow sortedset", R, R),
    ("zrange", "read slow sortedset", R, R),
    ("zrangebylex", "read slow sortedset", R, R),
    ("zrangebyscore", "read slow sortedset", R, R),
    ("zrangestore", "slow sortedset write", W, R),
    ("zrank", "fast read sortedset", R, R),
    ("zrem", "fast sortedset write", W, W),
    ("zremrangebylex", "slow sortedset write", W, W),
    ("zremrangebyrank", "slow sortedset write", W, W),
    ("zremrangebyscore", "slow sortedset write", W, W),
    ("zrevrange", "read slow sortedset", R, R),
    ("zrevrangebylex", "read slow sortedset", R, R),
    ("zrevrangebyscore", "read slow sortedset", R, R),
    ("zrevrank", "fast read sortedset", R, R),
    ("zscan", "read slow sortedset", R, R),
    ("zscore", "fast read sortedset", R, R),
    ("zunion", "read slow sortedset", R, R),
    ("zunionstore", "slow sortedset write", W, R),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_sorted_and_categories_known() {
        assert!(entries().windows(2).all(|pair| pair[0].name < pair[1].name));
        assert!(entries().len() <= super::super::selector::COMMANDS_MAX);
        for (name, categories, _, _) in ROWS {
            assert!(categories.split(' ').all(|one| category(one).is_some()), "{name}");
        }
        assert_eq!(of_request(&[b"CONFIG", b"Get", b"x"]).map(|at| entries()[at].name), Some("config|get"));
        assert_eq!(of_request(&[b"get", b"x"]).map(|at| entries()[at].name), Some("get"));
    }
}
