//! Helpers for code that works directly on the Lua stack. Functions with a trailing underscore in `mlua::ffi`
//! are Lua 5.1's own; those without one emulate later versions and make an extra call.

use mlua::Lua;
use mlua::ffi::*;
use std::ffi::c_int;

/// The main thread of `lua`. It is valid as long as `lua` is. Must not be called from a script.
pub(crate) fn main_state(lua: &Lua) -> mlua::Result<*mut lua_State> {
    let mut main = std::ptr::null_mut();
    // SAFETY: the closure does not touch the stack.
    unsafe { lua.exec_raw::<()>((), |state| main = state) }?;
    Ok(main)
}

/// Pushes a copy of `bytes` as a string. Raises an error if memory runs out.
#[inline]
pub(crate) unsafe fn push_bytes(state: *mut lua_State, bytes: &[u8]) {
    // C may not be given the dangling pointer of an empty slice.
    let start = if bytes.is_empty() { c"".as_ptr() } else { bytes.as_ptr().cast() };
    // SAFETY: the caller has a free stack slot.
    unsafe { lua_pushlstring_(state, start, bytes.len()) };
}

/// The bytes of the value at `index`, which must be a string. They are valid while it stays on the stack.
#[inline]
pub(crate) unsafe fn string_at<'a>(state: *mut lua_State, index: c_int) -> &'a [u8] {
    let mut length = 0;
    // SAFETY: guaranteed by the caller.
    unsafe {
        let start = lua_tolstring(state, index, &raw mut length);
        std::slice::from_raw_parts(start.cast(), length)
    }
}

/// The argument at `position` as a string. Converts a number in place, and raises an error for other types.
pub(crate) unsafe fn string_argument<'a>(state: *mut lua_State, position: c_int) -> &'a [u8] {
    let mut length = 0;
    // SAFETY: the caller keeps the argument on the stack while it uses the result.
    unsafe {
        let start = luaL_checklstring(state, position, &raw mut length);
        std::slice::from_raw_parts(start.cast(), length)
    }
}
