//! `redis.call`, `redis.pcall` and `redis.acl_check_cmd` as C functions that read arguments from the Lua stack and
//! push the reply directly. Through `mlua`, each value would cost as much as the command that produced it.
//!
//! As in `lua`, a function that can raise a Lua error must own nothing that needs dropping. The arguments
//! and the reply therefore stay in the [`Link`] while Lua may run out of memory.

#![allow(unsafe_code, reason = "calls Lua's C API")]

use super::channel::{Link, ScriptRequest, ScriptResponse};
use super::lua::closure;
use super::lua::stack::{push_bytes, string_at};
use crate::base::stdx::number::{format_f64, parse_f64, parse_i64};
use crate::base::stdx::short_double;
use crate::server::pipeline::packed_args::PackedArgs;
use mlua::ffi::*;
use mlua::{Function, LightUserData, Lua};
use std::ffi::c_int;
use std::rc::Rc;

/// The arguments and the reply of one `redis.call`.
#[derive(Debug, Default)]
pub(crate) struct Exchange {
    pub words: PackedArgs,
    pub reply: Vec<u8>,
}

impl Exchange {
    pub(crate) fn refuse(&mut self, text: &str) {
        self.reply.clear();
        self.reply.push(b'-');
        self.reply.extend_from_slice(text.as_bytes());
        self.reply.extend_from_slice(b"\r\n");
    }
}

const NO_ARGS: &str = "ERR Please specify at least one argument for this redis lib call";
const BAD_ARG_TYPE: &str = "ERR Lua redis lib command arguments must be strings or integers";
/// The error for a call made outside a running script.
const NOT_RUNNING: &str = "ERR redis.call/pcall can only be called inside a script invocation";

/// Creates `redis.call` if `raises` is set, otherwise `redis.pcall`, which returns errors. The link must live
/// as long as the Lua state.
pub(crate) fn function(lua: &Lua, link: &Rc<Link>, raises: bool) -> mlua::Result<Function> {
    closure(lua, call, (link_upvalue(link), raises))
}

/// Creates `redis.acl_check_cmd`. The link must live as long as the Lua state.
pub(super) fn acl_check_function(lua: &Lua, link: &Rc<Link>) -> mlua::Result<Function> {
    closure(lua, acl_check_cmd, (link_upvalue(link), true))
}

/// The value that [`link`] expects as upvalue 1.
pub(super) fn link_upvalue(link: &Rc<Link>) -> LightUserData {
    LightUserData(Rc::as_ptr(link).cast_mut().cast())
}

/// The link of the running C function, whose upvalue 1 must be a [`link_upvalue`].
pub(super) unsafe fn link<'a>(state: *mut lua_State) -> &'a Link {
    // SAFETY: the link lives as long as the state.
    unsafe { &*lua_touserdata(state, lua_upvalueindex(1)).cast::<Link>() }
}

unsafe extern "C-unwind" fn call(state: *mut lua_State) -> c_int {
    // SAFETY: `function` sets the upvalues.
    unsafe {
        let link = link(state);
        send_command(state, link);
        return_reply(state, link)
    }
}

unsafe extern "C-unwind" fn acl_check_cmd(state: *mut lua_State) -> c_int {
    // SAFETY: `acl_check_function` sets the upvalues.
    unsafe {
        let link = link(state);
        send_acl_check(state, link);
        return_reply(state, link)
    }
}

/// Returns the link's reply from a C function. Raises it instead if it is an error and upvalue 2 is true.
#[inline]
unsafe fn return_reply(state: *mut lua_State, link: &Link) -> c_int {
    // SAFETY: the reply does not change before the next call, because no script code runs while the values are
    // built.
    unsafe {
        lua_settop(state, 0);
        let mut reply = link.reply();
        let failed = reply.first() == Some(&b'-');
        push(state, &mut reply);
        if failed && lua_toboolean(state, lua_upvalueindex(2)) != 0 {
            lua_error(state);
        }
        1
    }
}

/// Asks whether the command is permitted, and stores the answer as a reply. It raises no Lua error, so it may own
/// values.
unsafe fn send_acl_check(state: *mut lua_State, link: &Link) {
    let mut exchange = link.take_exchange();
    exchange.words.clear();
    exchange.reply.clear();
    // SAFETY: the arguments are on the stack.
    let response = unsafe { read(state, &mut exchange.words, link.has_latest_forms()) }.and_then(|()| {
        let argv = exchange.words.argv().iter().map(|word| word.to_vec()).collect();
        link.ask(ScriptRequest::Permitted { argv }).ok_or(NOT_RUNNING)
    });
    match response {
        Ok(ScriptResponse::Yes) => exchange.reply.extend_from_slice(b"#t\r\n"),
        Ok(ScriptResponse::Refused(text)) => exchange.refuse(&text),
        Ok(_) => exchange.reply.extend_from_slice(b"#f\r\n"),
        Err(text) => exchange.refuse(text),
    }
    link.put_exchange(exchange);
}

/// Sends the command to the server. It raises no Lua error, so it may own values.
unsafe fn send_command(state: *mut lua_State, link: &Link) {
    let mut exchange = link.take_exchange();
    exchange.words.clear();
    // SAFETY: the arguments are on the stack.
    let fault = unsafe { read(state, &mut exchange.words, link.has_latest_forms()) }.err();
    let exchange = match fault {
        Some(text) => {
            exchange.refuse(text);
            exchange
        }
        None => match link.ask(ScriptRequest::Call(exchange)) {
            Some(ScriptResponse::Called(exchange)) => exchange,
            // The script is being killed, so there is no reply.
            Some(_) => Exchange::default(),
            None => {
                let mut exchange = Exchange::default();
                exchange.refuse(NOT_RUNNING);
                exchange
            }
        },
    };
    link.put_exchange(exchange);
}

/// Reads the arguments: strings unchanged, numbers at full precision.
unsafe fn read(
    state: *mut lua_State,
    args: &mut PackedArgs,
    has_latest_forms: bool,
) -> Result<(), &'static str> {
    // SAFETY: a string is valid while it stays on the stack, and reading it does not modify it.
    unsafe {
        let count = lua_gettop(state);
        if count == 0 {
            return Err(NO_ARGS);
        }
        for index in 1..=count {
            match lua_type(state, index) {
                LUA_TSTRING => args.push(string_at(state, index)),
                LUA_TNUMBER => push_number(args, lua_tonumber(state, index), has_latest_forms),
                _ => return Err(BAD_ARG_TYPE),
            }
        }
        Ok(())
    }
}

fn push_number(args: &mut PackedArgs, number: f64, has_latest_forms: bool) {
    let whole = number as i64;
    // Redis 7.0 keeps the sign of zero, and current servers drop it.
    let keeps_sign = !has_latest_forms && whole == 0 && number.is_sign_negative();
    if whole as f64 == number && number.abs() < 1e17 && !keeps_sign {
        args.push(itoa::Buffer::new().format(whole).as_bytes());
    } else if has_latest_forms && !number.is_nan() {
        args.push(short_double::format(number).as_bytes());
    } else {
        args.push(format_f64(number).as_bytes());
    }
}

fn line<'a>(reply: &mut &'a [u8]) -> &'a [u8] {
    let end = reply.iter().position(|&byte| byte == b'\n').unwrap_or(reply.len());
    let line = &reply[..end.saturating_sub(1)];
    *reply = reply.get(end + 1..).unwrap_or_default();
    line
}

fn bulk<'a>(reply: &mut &'a [u8], length: i64) -> &'a [u8] {
    let length = usize::try_from(length).unwrap_or(0).min(reply.len());
    let bulk = &reply[..length];
    *reply = reply.get(length + 2..).unwrap_or_default();
    bulk
}

/// Pushes one value of a reply, following Redis's rules for RESP2 and RESP3. The server wrote the reply, so
/// it is complete and well-formed. An empty reply becomes nil.
unsafe fn push(state: *mut lua_State, reply: &mut &[u8]) {
    // SAFETY: an aggregate reserves stack space for itself and one scalar, and Lua copies every string. The
    // locals are slices, which need no dropping.
    unsafe {
        let line = line(reply);
        let Some((kind, rest)) = line.split_first() else { return lua_pushnil(state) };
        if matches!(kind, b'*' | b'>' | b'%' | b'~') {
            luaL_checkstack_(state, 12, c"a reply is nested too deeply".as_ptr());
        }
        let number = || parse_i64(rest).unwrap_or(0);
        let capacity = || c_int::try_from(number()).unwrap_or(0);
        match kind {
            b':' => lua_pushnumber(state, number() as f64),
            b'$' | b'*' if rest == b"-1" => lua_pushboolean(state, 0),
            b'$' => push_bytes(state, bulk(reply, number())),
            b'+' => {
                push_table_and_key(state, b"ok");
                push_bytes(state, rest);
                lua_rawset(state, -3);
            }
            b'-' => push_error(state, rest),
            b'*' | b'>' => {
                let length = capacity();
                lua_createtable(state, length, 0);
                for index in 1..=length {
                    push(state, reply);
                    lua_rawseti_(state, -2, index);
                }
            }
            b'%' => {
                push_table_and_key(state, b"map");
                lua_createtable(state, 0, capacity());
                for _ in 0..number() {
                    push(state, reply);
                    push(state, reply);
                    lua_rawset(state, -3);
                }
                lua_rawset(state, -3);
            }
            b'~' => {
                push_table_and_key(state, b"set");
                lua_createtable(state, 0, capacity());
                for _ in 0..number() {
                    push(state, reply);
                    lua_pushboolean(state, 1);
                    lua_rawset(state, -3);
                }
                lua_rawset(state, -3);
            }
            b'#' => lua_pushboolean(state, c_int::from(rest == b"t")),
            b',' => {
                push_table_and_key(state, b"double");
                lua_pushnumber(state, parse_f64(rest).unwrap_or(f64::NAN));
                lua_rawset(state, -3);
            }
            b'(' => {
                push_table_and_key(state, b"big_number");
                push_bytes(state, rest);
                lua_rawset(state, -3);
            }
            b'=' => {
                let bulk = bulk(reply, number());
                let (format, text) = bulk.split_at_checked(4).unwrap_or((b"txt:", bulk));
                push_table_and_key(state, b"verbatim_string");
                lua_createtable(state, 0, 2);
                push_bytes(state, b"format");
                push_bytes(state, &format[..3]);
                lua_rawset(state, -3);
                push_bytes(state, b"string");
                push_bytes(state, text);
                lua_rawset(state, -3);
                lua_rawset(state, -3);
            }
            _ => lua_pushnil(state),
        }
    }
}

/// Pushes the error table that scripts see. `text` starts with the error code.
pub(super) unsafe fn push_error(state: *mut lua_State, text: &[u8]) {
    // SAFETY: the caller has three free stack slots.
    unsafe {
        lua_createtable(state, 0, 2);
        push_bytes(state, b"err");
        push_bytes(state, text);
        lua_rawset(state, -3);
        push_bytes(state, b"ignore_error_stats_update");
        lua_pushboolean(state, 1);
        lua_rawset(state, -3);
    }
}

/// Pushes a new table and a field name. The caller pushes the value.
pub(super) unsafe fn push_table_and_key(state: *mut lua_State, name: &[u8]) {
    // SAFETY: stack operations only.
    unsafe {
        lua_createtable(state, 0, 1);
        push_bytes(state, name);
    }
}

/// Converts a reply to a Lua value.
#[cfg(test)]
pub(crate) fn value(lua: &Lua, reply: &[u8]) -> mlua::Value {
    // SAFETY: the closure pushes exactly one value, which becomes the result.
    unsafe { lua.exec_raw((), |state| push(state, &mut &*reply)) }.unwrap()
}
