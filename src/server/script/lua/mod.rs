//! Code that must be written as Lua 5.1 C functions: wrappers that reproduce Redis's patches to the stock
//! functions, read-only proxy tables, and the instruction hook. This module has their shared helpers and
//! converts Rust errors to Lua errors.
//!
//! One rule applies here and in the submodules: a Lua error skips frames with `longjmp`, so a function that
//! can raise one must hold no value that needs dropping.

#![allow(unsafe_code, reason = "calls Lua's C API")]

pub(super) mod block_cache;
mod entry;
mod interrupt;
pub(crate) mod libraries;
mod patches;
mod readonly;
pub(super) mod stack;
#[cfg(test)]
mod tests;

pub(crate) use entry::guard;
pub(super) use entry::push_list;
pub(super) use interrupt::restore_hook;
pub(crate) use interrupt::{reset_hook, set_hook};
use libraries::native::{Failure, failing};
use mlua::ffi::*;
use mlua::{Function, Lua, MultiValue, Value};
pub(crate) use patches::patch;
pub(crate) use readonly::{ReadonlyProxies, nonexistent_global};
use std::ffi::{CStr, c_int};

/// Wraps a Rust function that may raise any Lua value as its error, as `redis.call` raises a table. The
/// error's location is the caller's.
pub(crate) fn raising<F>(lua: &Lua, run: F) -> mlua::Result<Function>
where
    F: Fn(&Lua, MultiValue) -> mlua::Result<Result<MultiValue, Value>> + 'static,
{
    failing(lua, move |lua, args| match run(lua, args) {
        Ok(Ok(values)) => Ok(values),
        Ok(Err(error)) => Err(Failure::Value(error)),
        Err(error) => Err(Failure::Bare(text_of(&error))),
    })
}

/// The message that a script sees for a Rust error.
pub(crate) fn text_of(error: &mlua::Error) -> String {
    match error {
        mlua::Error::CallbackError { cause, .. } => text_of(cause),
        mlua::Error::RuntimeError(text) | mlua::Error::MemoryError(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Creates a C closure of `function` with `values` as its upvalues.
pub(super) fn closure(
    lua: &Lua,
    function: lua_CFunction,
    values: impl mlua::IntoLuaMulti,
) -> mlua::Result<Function> {
    // SAFETY: the values given are on top of the stack and become the upvalues.
    unsafe {
        lua.exec_raw(values, |state| {
            let count = lua_gettop(state);
            lua_pushcclosure(state, function, count);
        })
    }
}

/// Calls the stock function in upvalue 1 within the current frame, so that its errors report the right
/// location.
unsafe fn stock(state: *mut lua_State) -> c_int {
    // SAFETY: upvalue 1 is a C function that reads no upvalues of its own. That holds for all the base, table
    // and string functions wrapped here.
    unsafe {
        match lua_tocfunction(state, lua_upvalueindex(1)) {
            Some(function) => function(state),
            None => 0,
        }
    }
}

/// Raises `text`, prefixed with the caller's location.
pub(super) unsafe fn fail(state: *mut lua_State, text: &CStr) -> c_int {
    // SAFETY: stack operations only.
    unsafe {
        luaL_where(state, 1);
        lua_pushstring(state, text.as_ptr());
        lua_concat(state, 2);
        lua_error(state)
    }
}
