//! `redis.call` and `redis.pcall` as C functions that read arguments from the Lua stack and push the reply
//! directly. Through `mlua`, each value would cost as much as the command that produced it.
//!
//! As in `lua`, a function that can raise a Lua error must own nothing that needs dropping. The arguments
//! and the reply therefore stay in the [`Link`] while Lua may run out of memory.

#![allow(unsafe_code, reason = "calls Lua's C API")]

use super::channel::{Link, ScriptRequest, ScriptResponse};
use super::lua::closure;
use crate::server::pipeline::packed_args::PackedArgs;
use crate::stdx::number::{format_f64, parse_f64, parse_i64};
use mlua::ffi::*;
use mlua::{Function, LightUserData, Lua};
use std::ffi::c_int;
use std::rc::Rc;

/// The arguments and the reply of one `redis.call`.
#[derive(Debug, Default)]
pub struct Exchange {
    pub words: PackedArgs,
    pub reply: Vec<u8>,
}

impl Exchange {
    pub fn refuse(&mut self, text: &str) {
        self.reply.clear();
        self.reply.push(b'-');
        self.reply.extend_from_slice(text.as_bytes());
        self.reply.extend_from_slice(b"\r\n");
    }
}

const NO_ARGS: &str = "ERR Please specify at least one argument for this redis lib call";
const BAD_ARG_TYPE: &str = "ERR Lua redis lib command arguments must be strings or integers";
/// The error for a call made outside a running script.
pub const NOT_RUNNING: &str = "ERR redis.call/pcall can only be called inside a script invocation";

/// Creates `redis.call` if `raises` is set, otherwise `redis.pcall`, which returns errors. The link must live
/// as long as the Lua state.
pub fn function(lua: &Lua, link: &Rc<Link>, raises: bool) -> mlua::Result<Function> {
    closure(lua, call, (LightUserData(Rc::as_ptr(link).cast_mut().cast()), raises))
}

unsafe extern "C-unwind" fn call(state: *mut lua_State) -> c_int {
    // SAFETY: upvalue 1 is the link, which lives as long as the state. Its reply does not change before the
    // next call, because no script code runs while the values are built.
    unsafe {
        let link = &*lua_touserdata(state, lua_upvalueindex(1)).cast::<Link>();
        send_command(state, link);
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

/// Sends the command to the server. It raises no Lua error, so it may own values.
unsafe fn send_command(state: *mut lua_State, link: &Link) {
    let mut exchange = link.take_exchange();
    exchange.words.clear();
    // SAFETY: the arguments are on the stack.
    let fault = unsafe { read(state, &mut exchange.words) }.err();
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
unsafe fn read(state: *mut lua_State, args: &mut PackedArgs) -> Result<(), &'static str> {
    // SAFETY: a string is valid while it stays on the stack, and reading it does not modify it.
    unsafe {
        let count = lua_gettop(state);
        if count == 0 {
            return Err(NO_ARGS);
        }
        for index in 1..=count {
            match lua_type(state, index) {
                LUA_TSTRING => {
                    let mut length = 0;
                    let bytes = lua_tolstring(state, index, &raw mut length).cast::<u8>();
                    args.push(std::slice::from_raw_parts(bytes, length));
                }
                LUA_TNUMBER => args.push(format_f64(lua_tonumber(state, index)).as_bytes()),
                _ => return Err(BAD_ARG_TYPE),
            }
        }
        Ok(())
    }
}

unsafe fn push_text(state: *mut lua_State, text: &[u8]) {
    // SAFETY: Lua copies `text`.
    unsafe { lua_pushlstring(state, text.as_ptr().cast(), text.len()) };
}

fn line<'a>(reply: &mut &'a [u8]) -> &'a [u8] {
    let end = memchr::memchr(b'\n', reply).unwrap_or(reply.len());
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
    // SAFETY: stack space for one nesting level is reserved first, and Lua copies every string. The locals
    // are slices, which need no dropping.
    unsafe {
        luaL_checkstack(state, 8, c"a reply is nested too deeply".as_ptr());
        let line = line(reply);
        let Some((kind, rest)) = line.split_first() else { return lua_pushnil(state) };
        let number = || parse_i64(rest).unwrap_or(0);
        let capacity = || c_int::try_from(number()).unwrap_or(0);
        match kind {
            b':' => lua_pushnumber(state, number() as f64),
            b'$' | b'*' if rest == b"-1" => lua_pushboolean(state, 0),
            b'$' => push_text(state, bulk(reply, number())),
            b'+' => {
                push_table_and_key(state, b"ok");
                push_text(state, rest);
                lua_rawset(state, -3);
            }
            b'-' => {
                lua_createtable(state, 0, 2);
                push_text(state, b"err");
                push_text(state, rest);
                lua_rawset(state, -3);
                push_text(state, b"ignore_error_stats_update");
                lua_pushboolean(state, 1);
                lua_rawset(state, -3);
            }
            b'*' | b'>' => {
                lua_createtable(state, capacity(), 0);
                for index in 1..=capacity() {
                    push(state, reply);
                    lua_rawseti(state, -2, index.into());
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
                push_text(state, rest);
                lua_rawset(state, -3);
            }
            b'=' => {
                let bulk = bulk(reply, number());
                let (format, text) = bulk.split_at_checked(4).unwrap_or((b"txt:", bulk));
                push_table_and_key(state, b"verbatim_string");
                lua_createtable(state, 0, 2);
                push_text(state, b"format");
                push_text(state, &format[..3]);
                lua_rawset(state, -3);
                push_text(state, b"string");
                push_text(state, text);
                lua_rawset(state, -3);
                lua_rawset(state, -3);
            }
            _ => lua_pushnil(state),
        }
    }
}

/// Pushes a new table and a field name. The caller pushes the value.
unsafe fn push_table_and_key(state: *mut lua_State, name: &[u8]) {
    // SAFETY: stack operations only.
    unsafe {
        lua_createtable(state, 0, 1);
        push_text(state, name);
    }
}

/// Converts a reply to a Lua value.
#[cfg(test)]
pub fn value(lua: &Lua, reply: &[u8]) -> mlua::Value {
    // SAFETY: the closure pushes exactly one value, which becomes the result.
    unsafe { lua.exec_raw((), |state| push(state, &mut &*reply)) }.unwrap()
}
