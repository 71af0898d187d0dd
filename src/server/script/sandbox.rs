//! The script sandbox: Lua's base library without access to the outside, plus the Redis API. No script can
//! change the environment of the next.
//!
//! `package`, `io` and `debug` do not exist, and `os` has only `clock` (CVE-2022-0543).

use super::channel::Link;
use super::lua::libraries;
use super::lua::{self, ReadonlyProxies};
use super::{api, random};
use crate::base::config::server::compatibility::Compatibility;
use mlua::{Lua, LuaOptions, StdLib, Table, Value};
use std::cell::Cell;
use std::rc::Rc;

/// Memory limit for Lua. Beyond it, scripts fail with "not enough memory".
pub(crate) const MEMORY_BYTES_MAX: usize = 512 << 20;

/// The allowed globals from Lua's standard library. All others are removed.
const BASE: &[&str] = &[
    "assert",
    "collectgarbage",
    "coroutine",
    "error",
    "gcinfo",
    "getmetatable",
    "ipairs",
    "load",
    "loadstring",
    "math",
    "next",
    "pairs",
    "pcall",
    "rawequal",
    "rawget",
    "rawset",
    "select",
    "setmetatable",
    "string",
    "table",
    "tonumber",
    "tostring",
    "type",
    "unpack",
    "xpcall",
    "_VERSION",
];

const LIBRARIES: [&str; 4] = ["bit", "cjson", "cmsgpack", "struct"];

/// A sandboxed Lua state.
pub(crate) struct Sandbox {
    pub lua: Lua,
    /// The real globals table behind the read-only proxy. KEYS and ARGV are set here.
    pub globals: Table,
    /// Calls a script and catches its error.
    pub guard: mlua::Function,
    /// Records where an error was raised.
    pub handler: mlua::Function,
    pub link: Rc<Link>,
    /// State of `math.random`.
    pub chance: Rc<Cell<u64>>,
}

/// Builds the sandbox, with the version and the reply forms of `compatibility`.
pub(crate) fn build_for(
    compatibility: Compatibility,
    more: impl FnOnce(&Lua, &Table) -> mlua::Result<()>,
) -> mlua::Result<Sandbox> {
    // A Rust panic is a server bug and must not look like a script error.
    let options = LuaOptions::new().catch_rust_panics(false);
    let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, options)?;
    let link = Rc::new(Link::new(compatibility.has_latest_forms()));
    let stock = lua.globals();
    let random_state = random::install(&lua, &stock.raw_get("math")?)?;
    lua::patch(&lua, &stock)?;
    libraries::install(&lua)?;
    let proxies = ReadonlyProxies::new(&lua)?;
    proxies.guard(&lua, &stock)?;

    let globals = lua.create_table()?;
    for &name in BASE {
        let value: Value = stock.raw_get(name)?;
        globals.raw_set(name, proxy_if_table(&lua, &proxies, value)?)?;
    }
    let redis = api::table(&lua, &link, compatibility)?;
    more(&lua, &redis)?;
    let redis = proxies.proxy(&lua, &redis)?;
    globals.raw_set("redis", &redis)?;
    globals.raw_set("server", &redis)?;
    globals.raw_set("os", proxies.proxy(&lua, &api::os_table(&lua, &link)?)?)?;
    for name in LIBRARIES {
        if let Value::Table(library) = stock.raw_get(name)? {
            globals.raw_set(name, proxies.proxy(&lua, &library)?)?;
        }
    }
    let handler = api::error_handler(&lua, &proxies)?;
    globals.raw_set("__redis__err__handler", &handler)?;
    globals.raw_set("__server__err__handler", &handler)?;

    let proxy = proxies.proxy(&lua, &globals)?;
    globals.raw_set("_G", &proxy)?;
    let missing = lua.create_table()?;
    missing.raw_set("__index", lua::nonexistent_global(&lua)?)?;
    proxies.metas.raw_set(&proxy, proxies.proxy(&lua, &missing)?)?;
    globals.set_metatable(Some(missing))?;
    protect_string_metatable(&lua, &proxies, &stock.raw_get("string")?, &globals.raw_get("string")?)?;
    lua.set_globals(proxy)?;

    lua::set_hook(&lua, &link)?;
    lua.set_memory_limit(MEMORY_BYTES_MAX)?;
    let guard = lua::guard(&lua)?;
    Ok(Sandbox { lua, globals, guard, handler, link, chance: random_state })
}

fn proxy_if_table(lua: &Lua, proxies: &ReadonlyProxies, value: Value) -> mlua::Result<Value> {
    match value {
        Value::Table(table) => proxies.proxy(lua, &table).map(Value::Table),
        other => Ok(other),
    }
}

/// All strings share one metatable, so a change by one script would affect all others (CVE-2025-46818).
fn protect_string_metatable(
    lua: &Lua,
    proxies: &ReadonlyProxies,
    real: &Table,
    proxy: &Table,
) -> mlua::Result<()> {
    let getmetatable: mlua::Function = lua.load("return function(s) return getmetatable(s) end").eval()?;
    let meta: Table = getmetatable.call("")?;
    // Scripts cannot reach this metatable, so method calls need not pass through the proxy.
    meta.raw_set("__index", real)?;
    let shown = lua.create_table()?;
    shown.raw_set("__index", proxy)?;
    meta.raw_set("__metatable", proxies.proxy(lua, &shown)?)
}
