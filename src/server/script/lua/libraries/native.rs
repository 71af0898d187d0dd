//! Wraps Rust functions so that they fail like Lua C functions: with a string that starts with the script
//! location, which `pcall` returns and a script may compare.
//!
//! An error returned by a Rust function reaches the script as `mlua` userdata, without a location. A Lua
//! wrapper would report its own location instead of the script's, because a tail call leaves no frame. So one
//! generic C trampoline calls the Rust function, reads the outcome from its first result, and raises the
//! error.

use super::super::block_cache;
use super::super::stack::push_bytes;
use mlua::ffi;
use mlua::{Function, IntoLuaMulti, Lua, LuaString, MultiValue, Value};
use std::ffi::c_int;

/// The ways a library function can fail.
#[derive(Debug)]
pub(crate) enum Failure {
    /// `bad argument #position to 'name' (message)`, formatted like `luaL_argerror`.
    Argument { position: usize, message: String },
    /// The message prefixed with the script location, like `luaL_error`.
    Message(String),
    /// The message without a location, as the VM reports errors inside a C function.
    Bare(String),
    /// Any value, raised as it is.
    Value(Value),
    /// Lua ran out of memory, or `mlua` ran out of reference slots.
    Lua(mlua::Error),
}

impl From<mlua::Error> for Failure {
    fn from(error: mlua::Error) -> Self {
        Failure::Lua(error)
    }
}

pub(crate) fn argument<T>(position: usize, message: impl Into<String>) -> Result<T, Failure> {
    Err(Failure::Argument { position, message: message.into() })
}

pub(crate) fn message<T>(message: impl Into<String>) -> Result<T, Failure> {
    Err(Failure::Message(message.into()))
}

const DONE: i64 = 0;
const ARGUMENT: i64 = 1;
const MESSAGE: i64 = 2;
const BARE: i64 = 3;

/// Makes `function` callable by scripts.
pub(crate) fn function<R: IntoLuaMulti>(
    lua: &Lua,
    function: impl Fn(&Lua, &Arguments) -> Result<R, Failure> + 'static,
) -> mlua::Result<Function> {
    failing(lua, move |lua, values| {
        let arguments = Arguments { lua, values: values.into_vec() };
        Ok(function(lua, &arguments)?.into_lua_multi(lua)?)
    })
}

/// Like `function`, but passes the raw arguments.
pub(crate) fn failing(
    lua: &Lua,
    run: impl Fn(&Lua, MultiValue) -> Result<MultiValue, Failure> + 'static,
) -> mlua::Result<Function> {
    let inner = lua.create_function(move |lua, values: MultiValue| {
        let (status, mut results) = match run(lua, values) {
            Ok(results) => (DONE, results),
            Err(Failure::Argument { position, message }) => {
                let position = i64::try_from(position).unwrap_or(0);
                (ARGUMENT, (message, position).into_lua_multi(lua)?)
            }
            Err(Failure::Message(message)) => (MESSAGE, message.into_lua_multi(lua)?),
            Err(Failure::Bare(message)) => (BARE, message.into_lua_multi(lua)?),
            Err(Failure::Value(value)) => (BARE, value.into_lua_multi(lua)?),
            Err(Failure::Lua(mlua::Error::StackError)) => {
                (MESSAGE, "stack overflow (too many values at once)".into_lua_multi(lua)?)
            }
            Err(Failure::Lua(error)) => return Err(error),
        };
        results.push_front(Value::Integer(status));
        Ok(results)
    })?;
    // SAFETY: this is a protected call. `inner` is the only value on the stack and becomes the upvalue of the
    // closure that replaces it.
    unsafe { lua.exec_raw(inner, |state| ffi::lua_pushcclosure(state, call, 1)) }
}

/// The C trampoline; upvalue 1 is the Rust function. Its frame holds nothing that needs dropping, so an error
/// may `longjmp` over it.
unsafe extern "C-unwind" fn call(state: *mut ffi::lua_State) -> c_int {
    // SAFETY: `state` is the running Lua state. Lua guarantees a C function 20 free stack slots, and this one
    // pushes at most two values; `lua_call` grows the stack for its results. Every index refers to a result
    // of that call. The message strings stay on the stack until the error is raised.
    unsafe {
        block_cache::disable(state);
        let arguments = ffi::lua_gettop(state);
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(1));
        ffi::lua_insert(state, 1);
        ffi::lua_call(state, arguments, ffi::LUA_MULTRET);
        match ffi::lua_tointeger(state, 1) {
            ARGUMENT => {
                let position = c_int::try_from(ffi::lua_tointeger(state, 3)).unwrap_or(0);
                ffi::luaL_argerror(state, position, ffi::lua_tostring(state, 2))
            }
            MESSAGE => {
                ffi::luaL_where(state, 1);
                ffi::lua_pushvalue(state, 2);
                ffi::lua_concat(state, 2);
                ffi::lua_error(state);
            }
            BARE => {
                ffi::lua_pushvalue(state, 2);
                ffi::lua_error(state);
            }
            _ => ffi::lua_gettop(state) - 1,
        }
    }
}

/// The result of a C function that works directly on the stack: its number of results, or an error message.
pub(super) type Results = Result<c_int, String>;

/// Returns the number of results, or raises the message with the script location, like `luaL_error`.
#[inline]
pub(super) unsafe fn finish(state: *mut ffi::lua_State, results: Results) -> c_int {
    match results {
        Ok(count) => count,
        // SAFETY: `state` is the running Lua state.
        Err(message) => unsafe { raise(state, message) },
    }
}

#[cold]
unsafe fn raise(state: *mut ffi::lua_State, message: String) -> c_int {
    // The message is freed first, because any of the Lua calls may leave this frame. The libraries' messages
    // quote no input, so they fit.
    let mut text = [0; 160];
    let length = message.len().min(text.len());
    text[..length].copy_from_slice(&message.as_bytes()[..length]);
    drop(message);
    // SAFETY: emptying the frame makes room for two values.
    unsafe {
        ffi::lua_settop(state, 0);
        ffi::luaL_where(state, 1);
        push_bytes(state, &text[..length]);
        ffi::lua_concat(state, 2);
        ffi::lua_error(state)
    }
}

/// The string at a stack index, valid while it stays there. Returns `None` for a number, because reading it
/// as a string would convert it in place.
///
/// # Safety
/// `state` is a live Lua state, `index` is an acceptable index, and the value stays on the stack while the
/// result is used.
pub(crate) unsafe fn text_at<'a>(state: *mut ffi::lua_State, index: c_int) -> Option<&'a [u8]> {
    // SAFETY: the caller keeps the value on the stack.
    unsafe {
        if ffi::lua_type(state, index) != ffi::LUA_TSTRING {
            return None;
        }
        let mut length = 0;
        let bytes = ffi::lua_tolstring(state, index, &raw mut length).cast::<u8>();
        Some(std::slice::from_raw_parts(bytes, length))
    }
}

/// A function's arguments, read by the rules of Lua's auxiliary library.
pub(crate) struct Arguments<'a> {
    lua: &'a Lua,
    values: Vec<Value>,
}

impl Arguments<'_> {
    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    /// The argument at a 1-based position.
    pub(crate) fn get(&self, position: usize) -> Option<&Value> {
        self.values.get(position.checked_sub(1)?)
    }

    /// The argument as a string. A number is converted.
    pub(crate) fn string(&self, position: usize) -> Result<LuaString, Failure> {
        if let Some(value @ (Value::String(_) | Value::Integer(_) | Value::Number(_))) = self.get(position)
            && let Some(text) = self.lua.coerce_string(value.clone())?
        {
            return Ok(text);
        }
        argument(position, self.expected("string", position, "no value"))
    }

    pub(crate) fn number_or_none(&self, position: usize) -> Result<Option<f64>, Failure> {
        Ok(match self.get(position) {
            Some(Value::Integer(number)) => Some(*number as f64),
            Some(Value::Number(number)) => Some(*number),
            Some(value @ Value::String(_)) => self.lua.coerce_number(value.clone())?,
            _ => None,
        })
    }

    pub(crate) fn expected(&self, wanted: &str, position: usize, absent: &'static str) -> String {
        format!("{wanted} expected, got {}", self.get(position).map_or(absent, type_name))
    }
}

/// The type as Lua names it.
pub(crate) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) | Value::Number(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}

/// Converts a double to 64 bits as x86-64 does: out-of-range values become `i64::MIN`.
pub(crate) fn to_signed(number: f64) -> i64 {
    if (-9_223_372_036_854_775_808.0..9_223_372_036_854_775_808.0).contains(&number) {
        number as i64
    } else {
        i64::MIN
    }
}
