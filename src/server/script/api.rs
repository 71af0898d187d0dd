//! The `redis` and `os` tables of scripts. Functions that need the server reach it through the [`Link`].
//!
//! They are C functions, so the rule in `lua` applies: while Lua may raise an error, they own nothing that needs
//! dropping. A Rust closure must be wrapped with `raising`, never passed to `Lua::create_function` directly,
//! because the wrapper disables the block cache before `mlua` runs.

#![allow(unsafe_code, reason = "calls Lua's C API")]

use super::channel::{Link, ScriptRequest, ScriptResponse};
use super::exchange::{self, link, link_upvalue, push_error, push_table_and_key};
use super::lua::libraries::native::text_at;
use super::lua::stack::{push_bytes, string_at};
use super::lua::{ReadonlyProxies, closure, raising};
use crate::base::config::server::compatibility::Compatibility;
use crate::base::stdx::sha1;
use crate::server::pipeline::capture::{TO_AOF, TO_REPLICAS};
use mlua::ffi::*;
use mlua::{Function, Lua, MultiValue, Table, Value};
use smallvec::SmallVec;
use std::ffi::c_int;
use std::rc::Rc;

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

pub(crate) fn table(lua: &Lua, link: &Rc<Link>, compatibility: Compatibility) -> mlua::Result<Table> {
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
    redis.raw_set("acl_check_cmd", exchange::acl_check_function(lua, link)?)?;
    let functions: [(&str, lua_CFunction); 6] = [
        ("error_reply", error_reply),
        ("status_reply", status_reply),
        ("sha1hex", sha1hex),
        ("log", log),
        ("setresp", setresp),
        ("set_repl", set_repl),
    ];
    for (name, function) in functions {
        redis.raw_set(name, closure(lua, function, link_upvalue(link))?)?;
    }
    redis.raw_set("replicate_commands", closure(lua, constant, true)?)?;
    // The Lua debugger is not supported, so these do nothing.
    redis.raw_set("breakpoint", closure(lua, constant, false)?)?;
    redis.raw_set("debug", closure(lua, nothing, ())?)?;
    Ok(redis)
}

/// One byte each for the major, minor and patch versions.
fn version_number(version: &str) -> u32 {
    version.split(['.', '-']).take(3).fold(0, |sum, part| sum << 8 | part.parse::<u32>().unwrap_or(0))
}

/// Returns upvalue 1.
unsafe extern "C-unwind" fn constant(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe { lua_pushvalue(state, lua_upvalueindex(1)) };
    1
}

extern "C-unwind" fn nothing(_: *mut lua_State) -> c_int {
    0
}

/// `os`, which has only `clock`. The link must live as long as the Lua state.
pub(crate) fn os_table(lua: &Lua, link: &Rc<Link>) -> mlua::Result<Table> {
    let os = lua.create_table()?;
    os.raw_set("clock", closure(lua, clock, link_upvalue(link))?)?;
    Ok(os)
}

unsafe extern "C-unwind" fn clock(state: *mut lua_State) -> c_int {
    // SAFETY: upvalue 1 is the link. Nothing here raises a Lua error.
    unsafe {
        let seconds = match link(state).ask(ScriptRequest::Clock) {
            Some(ScriptResponse::Seconds(seconds)) => seconds,
            _ => 0.0,
        };
        lua_pushnumber(state, seconds);
        1
    }
}

/// Raises an error table. `text` starts with the error code.
unsafe fn raise(state: *mut lua_State, text: &str) -> ! {
    // SAFETY: stack operations only.
    unsafe {
        push_error(state, text.as_bytes());
        lua_error(state)
    }
}

/// Whether the running function has exactly one argument, which is a string.
unsafe fn has_one_string(state: *mut lua_State) -> bool {
    // SAFETY: stack operations only.
    unsafe { lua_gettop(state) == 1 && lua_type(state, 1) == LUA_TSTRING }
}

unsafe extern "C-unwind" fn error_reply(state: *mut lua_State) -> c_int {
    // SAFETY: the argument stays on the stack while it is read.
    unsafe {
        let text = if has_one_string(state) {
            string_at(state, 1)
        } else {
            b"ERR wrong number or type of arguments"
        };
        let text = text.strip_prefix(b"-").unwrap_or(text);
        // Text that contains a space already starts with an error code.
        let (code, mut message) = match memchr::memchr(b' ', text) {
            Some(space) => text.split_at(space + 1),
            None => (&b"ERR "[..], text),
        };
        while let [b'\r' | b'\n', rest @ ..] | [rest @ .., b'\r' | b'\n'] = message {
            message = rest;
        }
        push_table_and_key(state, b"err");
        push_bytes(state, code);
        push_bytes(state, message);
        lua_concat(state, 2);
        lua_rawset(state, -3);
        1
    }
}

unsafe extern "C-unwind" fn status_reply(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe {
        if !has_one_string(state) {
            // Both functions return the same error for such arguments.
            return error_reply(state);
        }
        push_table_and_key(state, b"ok");
        lua_pushvalue(state, 1);
        lua_rawset(state, -3);
        1
    }
}

/// Converts the argument at `position` in place if it is a number. `None` if it is neither a string nor a number.
unsafe fn to_text<'a>(state: *mut lua_State, position: c_int) -> Option<&'a [u8]> {
    // SAFETY: the caller keeps the argument on the stack while it uses the result.
    unsafe {
        lua_tolstring(state, position, std::ptr::null_mut());
        text_at(state, position)
    }
}

unsafe extern "C-unwind" fn sha1hex(state: *mut lua_State) -> c_int {
    // SAFETY: the argument stays on the stack while it is read.
    unsafe {
        if lua_gettop(state) != 1 {
            raise(state, "ERR wrong number of arguments");
        }
        // Any value other than a string or a number is hashed as the empty string.
        let digest = sha1::bytes(to_text(state, 1).unwrap_or_default());
        let mut text = [0; 40];
        // This fails only for a buffer of the wrong size.
        let _ = hex::encode_to_slice(digest, &mut text);
        push_bytes(state, &text);
        1
    }
}

unsafe extern "C-unwind" fn log(state: *mut lua_State) -> c_int {
    // SAFETY: upvalue 1 is the link. Numbers are converted before the message is built, because that can raise an
    // error.
    unsafe {
        let (link, count) = (link(state), lua_gettop(state));
        if count < 2 {
            raise(state, "ERR redis.log() requires two arguments or more.");
        }
        if lua_isnumber(state, 1) == 0 {
            raise(state, "ERR First argument must be a number (log level).");
        }
        let level = match u8::try_from(lua_tonumber(state, 1) as i64) {
            Ok(level @ 0..=3) => level,
            _ if link.has_latest_forms() => raise(state, "ERR Invalid log level."),
            _ => raise(state, "ERR Invalid debug level."),
        };
        for position in 2..=count {
            to_text(state, position);
        }
        let parts: SmallVec<&[u8], 8> = (2..=count).filter_map(|position| text_at(state, position)).collect();
        link.ask(ScriptRequest::Log { level, message: parts.join(&b' ') });
        0
    }
}

unsafe extern "C-unwind" fn setresp(state: *mut lua_State) -> c_int {
    // SAFETY: upvalue 1 is the link.
    unsafe {
        if lua_gettop(state) != 1 {
            raise(state, "ERR redis.setresp() requires one argument.");
        }
        let version = lua_tonumber(state, 1) as u8;
        if !matches!(version, 2 | 3) {
            raise(state, "ERR RESP version must be 2 or 3.");
        }
        link(state).ask(ScriptRequest::Protocol { version });
        0
    }
}

unsafe extern "C-unwind" fn set_repl(state: *mut lua_State) -> c_int {
    // SAFETY: upvalue 1 is the link.
    unsafe {
        let link = link(state);
        match lua_gettop(state) {
            1 => {}
            _ if link.has_latest_forms() => raise(state, "ERR redis.set_repl() requires one argument."),
            _ => raise(state, "ERR redis.set_repl() requires two arguments."),
        }
        let targets = match u8::try_from(lua_tonumber(state, 1) as i64) {
            Ok(targets) if targets & !(TO_AOF | TO_REPLICAS) == 0 => targets,
            _ => raise(
                state,
                "ERR Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
            ),
        };
        link.ask(ScriptRequest::Replicate { targets });
        0
    }
}

/// The Lua error handler: converts the raised value to a table and records its source and line.
pub(crate) fn error_handler(lua: &Lua, proxies: &ReadonlyProxies) -> mlua::Result<Function> {
    let proxies = proxies.targets.clone();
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
        Ok(Ok(MultiValue::from_vec(vec![Value::Table(table)])))
    })
}
