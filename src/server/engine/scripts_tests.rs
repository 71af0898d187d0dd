//! Scripting tests on a server without sockets: sandbox restrictions, side effects and long-running scripts.

use super::Server;
use crate::base::config::server::ServerConfig;
use crate::base::config::server::compatibility::Compatibility;
use crate::base::resp::{Batch, Limits, Parser, encode};
use crate::base::session::{Outbox, SessionId, Stop};
use crate::base::stdx::time::{Duration, Now};
use crate::server::{Action, Input};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

struct Fixture {
    server: Server,
    now: Now,
}

impl Fixture {
    fn new() -> Self {
        let config = ServerConfig::default();
        let now = Now::at_millis(1_000_000);
        Fixture { server: Server::new(config, 1, now), now }
    }

    fn connect(&mut self) -> SessionId {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 5));
        self.server.open(self.now, address, address, Arc::new(Outbox::default())).unwrap().0
    }

    fn send(&mut self, id: SessionId, args: &[&[u8]]) -> (String, Stop) {
        let mut request = Vec::new();
        encode::command(&mut request, args);
        let mut batch = Batch::default();
        batch.fill(&mut Parser::default(), &request, &Limits::AFTER_AUTH, usize::MAX).unwrap();
        let mut out = Vec::new();
        let now = self.now;
        let turn = self.server.execute_batch(now, id, &batch, &request, &|| now.mono, &mut out);
        (String::from_utf8_lossy(&out).into_owned(), turn.stop)
    }

    fn eval(&mut self, id: SessionId, script: &str) -> String {
        self.send(id, &[b"EVAL", script.as_bytes(), b"0"]).0
    }

    fn tick(&mut self) -> Vec<Action> {
        self.now.mono = self.now.mono + Duration::from_millis(1);
        let mut actions = Vec::new();
        self.server.handle(self.now, Input::Tick, &mut actions);
        actions
    }

    /// Drains a session's outbox.
    fn received(&mut self, id: SessionId) -> String {
        let mut out = Vec::new();
        self.server.cx.hub.session(id).unwrap().outbox.clone().drain(&mut out);
        String::from_utf8_lossy(&out).into_owned()
    }
}

#[test]
fn sandbox_is_isolated_and_immutable() {
    let mut fixture = Fixture::new();
    let id = fixture.connect();
    for (script, want) in [
        // CVE-2022-0543: the package library gives access to the operating system.
        ("return package.loadlib('x', 'y')", "nonexistent global variable 'package'"),
        ("return os.execute('true')", "attempt to call field 'execute'"),
        ("return io.popen('true')", "nonexistent global variable 'io'"),
        ("return debug.getinfo(1)", "nonexistent global variable 'debug'"),
        ("return require('x')", "nonexistent global variable 'require'"),
        ("return dofile('/etc/passwd')", "nonexistent global variable 'dofile'"),
        ("return loadfile('/etc/passwd')", "nonexistent global variable 'loadfile'"),
        ("return getfenv(0)", "nonexistent global variable 'getfenv'"),
        ("return setfenv(1, {})", "nonexistent global variable 'setfenv'"),
        ("return newproxy(true)", "nonexistent global variable 'newproxy'"),
        ("return print(1)", "nonexistent global variable 'print'"),
        // CVE-2022-24735 and CVE-2025-46818: a script cannot modify the tables that all scripts share.
        ("getmetatable('').__index = function() return 1 end", "readonly table"),
        ("setmetatable(_G, {})", "readonly table"),
        ("rawset(_G, 'a', 1)", "readonly table"),
        ("rawset(redis, 'call', 1)", "readonly table"),
        ("_G.tostring = 1", "readonly table"),
        ("string.format = nil", "readonly table"),
        ("table.insert(string, 1)", "readonly table"),
        ("table.remove(redis)", "readonly table"),
        ("table.sort(math)", "readonly table"),
        ("getmetatable(_G).__index = nil", "readonly table"),
        ("for k, v in pairs(redis) do redis[k] = nil end", "readonly table"),
        ("a = 1", "readonly table"),
        ("server.call = 1", "readonly table"),
        ("os.clock = 1", "readonly table"),
        ("error(_G)", "unknown error"),
        ("return source", "nonexistent global variable 'source'"),
        ("return string.gfind('a', ('a?'):rep(200000))", "pattern too complex"),
        ("loadstring('a = 1')()", "readonly table"),
        ("setmetatable('', {})", "bad argument #1 to 'setmetatable'"),
        // Bytecode is parsed as source text and fails.
        ("return loadstring(string.dump(function() return 1 end))()", "attempt to call a nil value"),
        (
            "local f = string.dump(function() return 1 end) local n = 0 return load(function() n = n + 1 if n <= #f then return f:sub(n, n) end end)()",
            "attempt to call a nil value",
        ),
        // CVE-2025-46817: the result count must not overflow an int.
        ("return {unpack({}, -2147483648, 2147483647)}", "too many results to unpack"),
        ("return {unpack({1}, 1, 2147483647)}", "too many results to unpack"),
        ("return {unpack({1}, 0, 9007199254740992)}", ""),
        ("return ('x'):rep(2000000000)", "not enough memory"),
        // Lua stores equal strings only once.
        ("local t = {} for i = 1, 1e9 do t[i] = (i .. ','):rep(200000) end", "not enough memory"),
        ("local function f() return f() + 1 end return f()", "stack overflow"),
    ] {
        let reply = fixture.eval(id, script);
        assert!(reply.contains(want), "{script}: {reply}");
    }
    // The scripts above left the environment unchanged.
    for (script, want) in [
        ("return type(redis.call)", "$8\r\nfunction\r\n"),
        ("return ('a'):upper() .. string.format('%d', 3) .. tostring(1)", "$3\r\nA31\r\n"),
        ("return loadstring('return 1 + 1')()", ":2\r\n"),
        ("return load(function() return nil end) and 1", ":1\r\n"),
        (
            "local n = 0 for k in pairs(redis) do n = n + 1 end return n > 10 and rawget(redis, 'call') ~= nil and next(math) ~= nil",
            ":1\r\n",
        ),
        ("return #{unpack({1, 2, 3})}", ":3\r\n"),
    ] {
        assert_eq!(fixture.eval(id, script), want, "{script}");
    }
}

/// The replies are those of Redis 8.8.
#[test]
fn unusual_source_and_arguments_work_as_in_redis() {
    let mut fixture = Fixture::new();
    let id = fixture.connect();
    for (script, want) in [
        ("--[[ a [[ b ]] return [[a[[b]]", "$4\r\na[[b\r\n"),
        ("collectgarbage() return collectgarbage('step', 100000)", ":1\r\n"),
        ("return redis.error_reply('-CODE \\ntext\\r\\n')", "-CODE text\r\n"),
        ("return redis.error_reply('text\\n')", "-ERR text\r\n"),
        ("redis.log('0', 'text', 1, {}) redis.setresp(2.5) return 1", ":1\r\n"),
        ("return select(2, pcall(error, setmetatable({}, {__index = {err = 'x'}})))", "$1\r\nx\r\n"),
        ("error({err=1})", "-1 script: 70f082e4ab042f55a6e12465953fb84757fb372f, on @user_script:1.\r\n"),
        ("return select('#', struct.unpack(('b'):rep(7990), ('a'):rep(9000)))", ":7991\r\n"),
        ("return {redis.acl_check_cmd('get', 1), redis.sha1hex(12):sub(1, 4)}", "*2\r\n:1\r\n$4\r\n7b52\r\n"),
    ] {
        assert_eq!(fixture.eval(id, script), want, "{script}");
    }
}

#[test]
fn acl_check_follows_the_rules_of_a_limited_user() {
    let mut fixture = Fixture::new();
    let id = fixture.connect();
    assert_eq!(
        fixture.send(id, &[b"ACL", b"SETUSER", b"default", b"resetkeys", b"~a", b"-set"]).0,
        "+OK\r\n"
    );
    for (command, want) in [("'get', 'a'", ":1\r\n"), ("'get', 'b'", "$-1\r\n"), ("'set', 'a', 1", "$-1\r\n")]
    {
        assert_eq!(fixture.eval(id, &format!("return redis.acl_check_cmd({command})")), want, "{command}");
    }
}

/// CVE-2025-49844 and CVE-2024-46981: garbage collection forced during parsing.
#[test]
fn forced_garbage_collection_is_safe() {
    let mut fixture = Fixture::new();
    let id = fixture.connect();
    let script = "
        collectgarbage('stop') collectgarbage('setpause', 1) collectgarbage('setstepmul', 1000000)
        local made = {}
        for i = 1, 300 do
            local name = 'chunk' .. i .. ('x'):rep(5000)
            made[i] = loadstring('local a = {' .. ('{1, \"' .. i .. '\"},'):rep(500) .. '} return #a', name)
            if i % 10 == 0 then collectgarbage() end
            if i % 50 == 0 then made = {} end
        end
        local co = coroutine.wrap(function() while true do coroutine.yield(collectgarbage('count') > 0) end end)
        for i = 1, 100 do co() end
        return loadstring('return 7')()";
    assert_eq!(fixture.eval(id, script), ":7\r\n");
    for _ in 0..50 {
        fixture.send(id, &[b"SCRIPT", b"FLUSH"]);
        assert_eq!(fixture.eval(id, "return #('x'):rep(100000)"), ":100000\r\n");
    }
}

#[test]
fn long_script_is_suspended_and_others_get_busy() {
    let mut fixture = Fixture::new();
    fixture.server.cx.config.scripts.busy_reply_threshold_ms = 5;
    let (caller, other) = (fixture.connect(), fixture.connect());
    let script = b"local n = 0 while true do pcall(function() n = n + 1 end) end";
    let (reply, stop) = fixture.send(caller, &[b"EVAL", script, b"0"]);
    assert_eq!((reply.as_str(), stop), ("", Stop::Blocked));
    let (reply, _) = fixture.send(other, &[b"GET", b"a"]);
    assert_eq!(
        reply,
        "-BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.\r\n"
    );
    assert!(fixture.send(other, &[b"PING"]).0.starts_with("-BUSY"));
    assert!(fixture.send(other, &[b"EVAL", b"return 1", b"0"]).0.starts_with("-BUSY"));
    fixture.tick();
    assert!(fixture.server.scripting.is_busy());
    assert_eq!(fixture.send(other, &[b"SCRIPT", b"KILL"]).0, "+OK\r\n");
    fixture.tick();
    assert!(!fixture.server.scripting.is_busy(), "pcall must not catch the kill");
    let end = fixture.received(caller);
    assert!(end.starts_with("-ERR Script killed by user with SCRIPT KILL... script: "), "{end}");
    assert_eq!(fixture.eval(other, "return 1"), ":1\r\n");
    assert_eq!(
        fixture.send(other, &[b"SCRIPT", b"KILL"]).0,
        "-NOTBUSY No scripts in execution right now.\r\n"
    );
}

#[test]
fn killed_script_cannot_continue_in_new_coroutines() {
    for run in ["coroutine.resume(coroutine.create(spin))", "pcall(coroutine.wrap(spin))"] {
        let mut fixture = Fixture::new();
        fixture.server.cx.config.scripts.busy_reply_threshold_ms = 5;
        let (caller, other) = (fixture.connect(), fixture.connect());
        let script = format!("local function spin() while true do end end for i = 1, 2000 do {run} end");
        assert_eq!(fixture.send(caller, &[b"EVAL", script.as_bytes(), b"0"]).1, Stop::Blocked);
        assert_eq!(fixture.send(other, &[b"SCRIPT", b"KILL"]).0, "+OK\r\n");
        fixture.tick();
        let end = fixture.received(caller);
        assert!(end.starts_with("-ERR Script killed by user"), "{run}: {end}");
    }
}

#[test]
fn script_that_wrote_is_unkillable_and_completes() {
    let mut fixture = Fixture::new();
    fixture.server.cx.config.scripts.busy_reply_threshold_ms = 5;
    let (caller, other) = (fixture.connect(), fixture.connect());
    let script = b"redis.call('set', 'a', 1) for i = 1, 3e6 do end redis.call('incr', 'a') return 'done'";
    assert_eq!(fixture.send(caller, &[b"EVAL", script, b"0"]).1, Stop::Blocked);
    assert!(fixture.send(other, &[b"SCRIPT", b"KILL"]).0.starts_with("-UNKILLABLE"));
    assert_eq!(fixture.server.propagation.writes, 1);
    for _ in 0..1000 {
        if !fixture.server.scripting.is_busy() {
            break;
        }
        fixture.tick();
    }
    assert_eq!(fixture.received(caller), "$4\r\ndone\r\n");
    assert_eq!(fixture.send(other, &[b"GET", b"a"]).0, "$1\r\n2\r\n");
}

#[test]
fn errors_name_script_and_line() {
    let mut fixture = Fixture::new();
    let id = fixture.connect();
    let digest = crate::base::stdx::sha1::hex(b"\n\nreturn redis.call('nope')");
    assert_eq!(
        fixture.eval(id, "\n\nreturn redis.call('nope')"),
        format!("-ERR Unknown Redis command called from script script: {digest}, on @user_script:3.\r\n")
    );
    let reply = fixture.eval(id, "local a = nil\nreturn a.b");
    assert!(reply.starts_with("-ERR user_script:2: attempt to index local 'a' (a nil value)"), "{reply}");
    assert!(reply.ends_with("on @user_script:2.\r\n"), "{reply}");
}

#[test]
fn sort_by_nosort_is_deterministic_in_scripts() {
    let mut fixture = Fixture::new();
    let id = fixture.connect();
    fixture.send(id, &[b"SADD", b"s", b"pear", b"apple", b"fig"]);
    let all = "*3\r\n$5\r\napple\r\n$3\r\nfig\r\n$4\r\npear\r\n";
    assert_eq!(fixture.eval(id, "return redis.call('SORT', 's', 'BY', 'nosort')"), all);
    assert_eq!(fixture.eval(id, "return redis.call('SORT_RO', 's', 'BY', 'nosort')"), all);
}

/// The expected counts are those of redis-server 7.0.15.
#[test]
fn errors_of_scripts_are_counted_once() {
    let mut fixture = Fixture::new();
    let id = fixture.connect();
    let mut counts = |script: &str| {
        fixture.send(id, &[b"CONFIG", b"RESETSTAT"]);
        fixture.eval(id, script);
        let info = fixture.send(id, &[b"INFO", b"errorstats", b"commandstats"]).0;
        let line =
            |name: &str| info.lines().find_map(|line| line.strip_prefix(name)).unwrap_or("").to_owned();
        let eval = line("cmdstat_eval:");
        (line("errorstat_ERR:count="), line("errorstat_MINE:count="), eval.contains("failed_calls=1"))
    };
    let found = |errors: &str, mine: &str, failed| (errors.to_owned(), mine.to_owned(), failed);
    assert_eq!(counts("return redis.error_reply('MINE x')"), found("", "1", true));
    assert_eq!(counts("error('boo')"), found("1", "", true));
    assert_eq!(counts("redis.pcall('incr', 'a', 'b') return 1"), found("1", "", false));
    assert_eq!(counts("redis.pcall('nosuch') redis.pcall('subscribe', 'a')"), found("2", "", false));
    assert_eq!(counts("return redis.pcall('nosuch')"), found("1", "", true));
    assert_eq!(counts("redis.call('nosuch')"), found("1", "", true));
}

#[test]
fn versions_and_number_forms_follow_the_compatibility() {
    let report =
        "return server.REDIS_VERSION .. ' ' .. redis.REDIS_VERSION_NUM .. ' ' .. server.call('echo', 0.1)";
    let library = format!(
        "#!lua name=a\nlocal loaded = server.REDIS_VERSION \
         server.register_function('f', function() assert(loaded == redis.REDIS_VERSION) {report} end)"
    );
    for (compatibility, want) in [
        (Compatibility::Redis7_0, "7.0.15 458767 0.10000000000000001"),
        (Compatibility::Default, "7.4.7 459783 0.10000000000000001"),
        (Compatibility::Latest, "7.4.7 459783 0.1"),
    ] {
        let now = Now::at_millis(1_000_000);
        let config = ServerConfig { compatibility, ..ServerConfig::default() };
        let mut fixture = Fixture { server: Server::new(config, 1, now), now };
        let id = fixture.connect();
        let want = format!("${}\r\n{want}\r\n", want.len());
        for _ in 0..2 {
            assert_eq!(fixture.eval(id, report), want);
            fixture.send(id, &[b"FUNCTION", b"LOAD", library.as_bytes()]);
            assert_eq!(fixture.send(id, &[b"FCALL", b"f", b"0"]).0, want);
            fixture.send(id, &[b"FUNCTION", b"FLUSH"]);
            fixture.send(id, &[b"SCRIPT", b"FLUSH"]);
        }
        let own = format!(
            "return server.SERVER_NAME == 'vedette' and server.SERVER_VERSION == '{}' and server.SERVER_VERSION_NUM > 0",
            env!("CARGO_PKG_VERSION")
        );
        assert_eq!(fixture.eval(id, &own), ":1\r\n");
    }
}

#[test]
fn clock_advances_while_a_script_runs() {
    let mut fixture = Fixture::new();
    let id = fixture.connect();
    let script = "local began = os.clock() for i = 1, 1e6 do end return os.clock() > began";
    assert_eq!(fixture.eval(id, script), ":1\r\n");
}

#[test]
fn short_scripts_free_the_garbage_of_a_large_one() {
    let mut fixture = Fixture::new();
    let id = fixture.connect();
    fixture.eval(id, "local text = ('x'):rep(20000000) collectgarbage() return #text");
    assert!(fixture.server.scripting.sizes().2 > 20_000_000);
    for _ in 0..2000 {
        fixture.eval(id, "return 1");
    }
    assert!(fixture.server.scripting.sizes().2 < 5_000_000);
}

#[test]
fn garbage_and_arguments_are_freed_at_maxmemory() {
    let mut fixture = Fixture::new();
    let (id, large) = (fixture.connect(), vec![b'x'; 2_000_000]);
    let library =
        b"#!lua name=l\nredis.register_function('f', function(_, args) return #(args[1] .. 'y') end)";
    fixture.send(id, &[b"FUNCTION", b"LOAD", library]);
    fixture.server.cx.config.memory.max_bytes = 1;
    for _ in 0..2 {
        fixture.server.cx.metrics.stats.resident_bytes = 0;
        assert_eq!(fixture.send(id, &[b"FCALL", b"f", b"0", &large]).0, ":2000001\r\n");
        assert_eq!(fixture.send(id, &[b"EVAL", b"return #ARGV[1]", b"0", &large]).0, ":2000000\r\n");
        fixture.server.cx.metrics.stats.resident_bytes = 1 << 30;
        fixture.send(id, &[b"PING"]);
        assert!(fixture.server.scripting.sizes().2 < 1_000_000);
        assert!(fixture.server.functions.sizes().1 < 1_000_000);
    }
}

/// The cache must not be limited by the 8000 references that `mlua` can hold.
#[test]
fn loaded_scripts_have_no_entry_limit() {
    let mut fixture = Fixture::new();
    let id = fixture.connect();
    for number in 0..9000 {
        fixture.send(id, &[b"SCRIPT", b"LOAD", format!("return {number}").as_bytes()]);
        assert_eq!(fixture.eval(id, &format!("return {number}")), format!(":{number}\r\n"));
    }
    assert_eq!(fixture.server.scripting.sizes().0, 9000);
    let whole = fixture.eval(id, "local t = {} for i = 1, 30000 do t[i] = 'v' .. i end return t");
    assert!(whole.starts_with("*30000\r\n") && whole.ends_with("$6\r\nv30000\r\n"));
}

#[test]
fn stale_replica_refuses_scripts_without_allow_stale() {
    let mut fixture = Fixture::new();
    let id = fixture.connect();
    fixture.send(id, &[b"CONFIG", b"SET", b"replica-serve-stale-data", b"no"]);
    fixture.send(id, &[b"REPLICAOF", b"127.0.0.1", b"5"]);
    let refusal = "-MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.\r\n";
    assert_eq!(fixture.eval(id, "return 1"), refusal);
    assert_eq!(fixture.eval(id, "#!lua flags=no-writes\nreturn 1"), refusal);
    assert_eq!(fixture.eval(id, "#!lua flags=no-writes,allow-stale\nreturn 1"), ":1\r\n");
}
