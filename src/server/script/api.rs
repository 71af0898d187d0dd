//! The `redis` and `os` tables of scripts. Functions that need the server reach it through the [`Link`].
//!
//! A Rust closure must be wrapped with `raising`, never passed to `Lua::create_function` directly, because the
//! wrapper disables the block cache before `mlua` runs.

#![allow(unsafe_code, reason = "calls Lua's C API")]

use super::channel::{Link, ScriptRequest, ScriptResponse};
use super::convert;
use super::exchange::{self, NOT_RUNNING};
use super::lua::{ReadonlyProxies, closure, raising};
use crate::base::config::server::compatibility::Compatibility;
use crate::base::stdx::sha1;
use crate::server::pipeline::capture::{TO_AOF, TO_REPLICAS};
use mlua::{Function, LightUserData, Lua, MultiValue, Table, Value, ffi};
use std::ffi::c_int;
use std::rc::Rc;

type Raised = mlua::Result<Result<MultiValue, Value>>;

/// Sets the constants that a library can also use while it loads.
pub(crate) fn set_constants(redis: &Table, compatibility: Compatibility) -> mlua::Result<()> {
    for (name, level) in [("LOG_DEBUG", 0), ("LOG_VERBOSE", 1), ("LOG_NOTICE", 2), ("LOG_WARNING", 3)] {
        redis.raw_set(name, level)?;
    }
    let (redis_version, own_version) = (compatibility.redis_version(), env!("CARGO_PKG_VERSION"));
    redis.raw_set("REDIS_VERSION", redis_version)?;
    redis.raw_set("REDIS_VERSION_NUM", version_number(redis_version))?;
    redis.raw_set("SERVER_NAME", "vedette")?;
    redis.raw_set("SERVER_VERSION", own_version)?;
    redis.raw_set("SERVER_VERSION_NUM", version_number(own_version))
}

pub fn table(lua: &Lua, link: &Rc<Link>, compatibility: Compatibility) -> mlua::Result<Table> {
    let redis = lua.create_table()?;
    set_constants(&redis, compatibility)?;
    for (name, value) in [
        ("REPL_NONE", 0),
        ("REPL_AOF", TO_AOF),
        ("REPL_SLAVE", TO_REPLICAS),
        ("REPL_REPLICA", TO_REPLICAS),
        ("REPL_ALL", TO_AOF | TO_REPLICAS),
    ] {
        redis.raw_set(name, value)?;
    }
    redis.raw_set("call", exchange::function(lua, link, true)?)?;
    redis.raw_set("pcall", exchange::function(lua, link, false)?)?;
    redis.raw_set("error_reply", reply_constructor(lua, "err")?)?;
    redis.raw_set("status_reply", reply_constructor(lua, "ok")?)?;
    redis.raw_set("sha1hex", raising(lua, sha1hex)?)?;
    redis.raw_set("log", log(lua, link)?)?;
    redis.raw_set("setresp", setresp(lua, link)?)?;
    redis.raw_set("set_repl", set_repl(lua, link)?)?;
    redis.raw_set("acl_check_cmd", acl_check_cmd(lua, link)?)?;
    redis.raw_set("replicate_commands", closure(lua, constant, true)?)?;
    // The Lua debugger is not supported, so these do nothing.
    redis.raw_set("breakpoint", closure(lua, constant, false)?)?;
    redis.raw_set("debug", raising(lua, |_, _| Ok(Ok(MultiValue::new())))?)?;
    Ok(redis)
}

/// One byte each for the major, minor and patch versions.
fn version_number(version: &str) -> u32 {
    version.split(['.', '-']).take(3).fold(0, |sum, part| sum << 8 | part.parse::<u32>().unwrap_or(0))
}

/// Returns upvalue 1.
unsafe extern "C-unwind" fn constant(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe { ffi::lua_pushvalue(state, ffi::lua_upvalueindex(1)) };
    1
}

/// `os`, which has only `clock`. The link must live as long as the Lua state.
pub fn os_table(lua: &Lua, link: &Rc<Link>) -> mlua::Result<Table> {
    let os = lua.create_table()?;
    os.raw_set("clock", closure(lua, clock, LightUserData(Rc::as_ptr(link).cast_mut().cast()))?)?;
    Ok(os)
}

unsafe extern "C-unwind" fn clock(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: upvalue 1 is the link. Nothing here raises a Lua error.
    unsafe {
        let link = &*ffi::lua_touserdata(state, ffi::lua_upvalueindex(1)).cast::<Link>();
        let seconds = match link.ask(ScriptRequest::Clock) {
            Some(ScriptResponse::Seconds(seconds)) => seconds,
            _ => 0.0,
        };
        ffi::lua_pushnumber(state, seconds);
        1
    }
}

fn fail(lua: &Lua, text: &str) -> Raised {
    Ok(Err(Value::Table(convert::error(lua, text.as_bytes())?)))
}

fn single_value(value: Value) -> Raised {
    Ok(Ok(MultiValue::from_vec(vec![value])))
}

fn request_with_args(
    link: &Link,
    args: &MultiValue,
    ask: impl FnOnce(Vec<Vec<u8>>) -> ScriptRequest,
) -> Result<ScriptResponse, &'static str> {
    if args.is_empty() {
        return Err("ERR Please specify at least one argument for this redis lib call");
    }
    let argv = convert::command_args(args)
        .ok_or("ERR Lua redis lib command arguments must be strings or integers")?;
    link.ask(ask(argv)).ok_or(NOT_RUNNING)
}

/// `redis.error_reply` and `redis.status_reply`.
fn reply_constructor(lua: &Lua, field: &'static str) -> mlua::Result<Function> {
    raising(lua, move |lua, args| {
        let table = lua.create_table_with_capacity(0, 1)?;
        let text = match args.front() {
            Some(Value::String(text)) if args.len() == 1 => text.as_bytes().to_vec(),
            _ => {
                let table = lua.create_table_with_capacity(0, 1)?;
                table.raw_set("err", "ERR wrong number or type of arguments")?;
                return single_value(Value::Table(table));
            }
        };
        let text = match (field, text.split_first()) {
            ("ok", _) => text,
            // Text that contains a space already starts with an error code, with or without a leading dash.
            (_, first) => {
                let text = if let Some((b'-', rest)) = first { rest } else { text.as_slice() };
                if text.contains(&b' ') { text.to_vec() } else { [b"ERR ", text].concat() }
            }
        };
        table.raw_set(field, lua.create_string(text)?)?;
        single_value(Value::Table(table))
    })
}

fn sha1hex(lua: &Lua, args: MultiValue) -> Raised {
    if args.len() != 1 {
        return fail(lua, "ERR wrong number of arguments");
    }
    // Any value other than a string or a number is hashed as the empty string.
    let text = match args.front() {
        Some(value @ (Value::String(_) | Value::Number(_) | Value::Integer(_))) => {
            lua.coerce_string(value.clone())?.map(|text| text.as_bytes().to_vec()).unwrap_or_default()
        }
        _ => Vec::new(),
    };
    single_value(Value::String(lua.create_string(sha1::hex(&text))?))
}

fn log(lua: &Lua, link: &Rc<Link>) -> mlua::Result<Function> {
    let link = link.clone();
    raising(lua, move |lua, args| {
        if args.len() < 2 {
            return fail(lua, "ERR redis.log() requires two arguments or more.");
        }
        let level = match args.front() {
            Some(Value::Number(level)) => *level as i64,
            Some(Value::Integer(level)) => *level,
            _ => return fail(lua, "ERR First argument must be a number (log level)."),
        };
        let Some(level) = u8::try_from(level).ok().filter(|&level| level <= 3) else {
            let kind = if link.has_latest_forms() { "log" } else { "debug" };
            return fail(lua, &format!("ERR Invalid {kind} level."));
        };
        let mut parts = Vec::new();
        for value in args.iter().skip(1) {
            if let Some(text) = lua.coerce_string(value.clone())? {
                parts.push(text.as_bytes().to_vec());
            }
        }
        link.ask(ScriptRequest::Log { level, message: parts.join(&b' ') });
        Ok(Ok(MultiValue::new()))
    })
}

fn setresp(lua: &Lua, link: &Rc<Link>) -> mlua::Result<Function> {
    let link = link.clone();
    raising(lua, move |lua, args| {
        if args.len() != 1 {
            return fail(lua, "ERR redis.setresp() requires one argument.");
        }
        let version = match args.front() {
            Some(value) => lua.coerce_number(value.clone())?.unwrap_or(0.0),
            None => 0.0,
        };
        let version = if version == 2.0 {
            2
        } else if version == 3.0 {
            3
        } else {
            return fail(lua, "ERR RESP version must be 2 or 3.");
        };
        link.ask(ScriptRequest::Protocol { version });
        Ok(Ok(MultiValue::new()))
    })
}

fn set_repl(lua: &Lua, link: &Rc<Link>) -> mlua::Result<Function> {
    let link = link.clone();
    raising(lua, move |lua, args| {
        if args.len() != 1 {
            let count = if link.has_latest_forms() { "one argument" } else { "two arguments" };
            return fail(lua, &format!("ERR redis.set_repl() requires {count}."));
        }
        let targets = match args.front() {
            Some(value) => lua.coerce_number(value.clone())?.unwrap_or(0.0) as i64,
            None => 0,
        };
        match u8::try_from(targets) {
            Ok(targets) if targets & !(TO_AOF | TO_REPLICAS) == 0 => {
                link.ask(ScriptRequest::Replicate { targets });
                Ok(Ok(MultiValue::new()))
            }
            _ => {
                fail(lua, "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.")
            }
        }
    })
}

fn acl_check_cmd(lua: &Lua, link: &Rc<Link>) -> mlua::Result<Function> {
    let link = link.clone();
    raising(lua, move |lua, args| {
        match request_with_args(&link, &args, |argv| ScriptRequest::Permitted { argv }) {
            Ok(ScriptResponse::Yes) => single_value(Value::Boolean(true)),
            Ok(ScriptResponse::Refused(text)) => fail(lua, &text),
            Ok(_) => single_value(Value::Boolean(false)),
            Err(text) => fail(lua, text),
        }
    })
}

/// The Lua error handler: converts the raised value to a table and records its source and line.
pub fn error_handler(lua: &Lua, proxies: &ReadonlyProxies) -> mlua::Result<Function> {
    let proxies = proxies.faces.clone();
    raising(lua, move |lua, mut args| {
        let error = args.pop_front().unwrap_or(Value::Nil);
        // Levels 0 and 1 are this function and its wrapper. C functions have no line number, so use the
        // nearest caller that has one.
        let place = (2..=4).find_map(|level| {
            lua.inspect_stack(level, |frame| {
                let source = frame.source().source.map(|name| name.into_owned());
                source.zip(frame.current_line())
            })?
        });
        let table = match error {
            // The location must not be stored in a table that all scripts share.
            Value::Table(table) if proxies.contains_key(&table)? => lua.create_table()?,
            Value::Table(table) => table,
            other => {
                let text = match &other {
                    Value::Error(error) => super::lua::text_of(error).into_bytes(),
                    Value::Nil => b"nil".to_vec(),
                    Value::Boolean(value) => value.to_string().into_bytes(),
                    Value::String(_) | Value::Number(_) | Value::Integer(_) => lua
                        .coerce_string(other.clone())?
                        .map(|text| text.as_bytes().to_vec())
                        .unwrap_or_default(),
                    other => other.type_name().as_bytes().to_vec(),
                };
                let table = lua.create_table()?;
                table.raw_set("err", lua.create_string([b"ERR ", text.as_slice()].concat())?)?;
                table
            }
        };
        if let Some((source, line)) = place {
            table.raw_set("source", source)?;
            table.raw_set("line", line)?;
        }
        single_value(Value::Table(table))
    })
}
