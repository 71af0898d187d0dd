//! Script entry: passes arguments as Lua tables, and makes the protected call that catches errors.

use super::closure;
use super::stack::push_bytes;
use mlua::ffi::*;
use mlua::{Function, Lua};
use std::ffi::c_int;

/// `xpcall` with arguments, which Lua 5.1 lacks. It takes the handler, the function and the function's
/// arguments.
pub(crate) fn guard(lua: &Lua) -> mlua::Result<Function> {
    closure(lua, guarded, ())
}

unsafe extern "C-unwind" fn guarded(state: *mut lua_State) -> c_int {
    // SAFETY: the handler stays at the bottom of the stack until the call returns, and the results are above
    // it.
    unsafe {
        let succeeded = lua_pcall(state, lua_gettop(state) - 2, LUA_MULTRET, 1) == LUA_OK;
        lua_pushboolean(state, succeeded.into());
        lua_replace(state, 1);
        lua_gettop(state)
    }
}

/// Pushes an array of request arguments.
pub(crate) unsafe fn push_list(state: *mut lua_State, args: &[&[u8]]) {
    // SAFETY: Lua copies each argument, and one stack slot is enough for all of them.
    unsafe {
        lua_createtable(state, c_int::try_from(args.len()).unwrap_or(0), 0);
        for (index, arg) in (1..).zip(args) {
            push_bytes(state, arg);
            lua_rawseti_(state, -2, index);
        }
    }
}
