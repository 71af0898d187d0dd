//! Wrappers around stock Lua functions. The changes to Lua's own source are in `build.rs`.
//!
//! Invariants: a script cannot crash the process through these functions, or change the garbage collector's
//! settings for later scripts, which allowed CVE-2024-46981.

use super::interrupt::create_coroutine;
use super::{closure, fail, stock};
use mlua::ffi::*;
use mlua::{Function, Lua, Table};
use std::ffi::{CStr, c_int};

/// Replaces stock functions with versions that behave like Redis's.
pub(crate) fn patch(lua: &Lua, base: &Table) -> mlua::Result<()> {
    let stock_pcall: Function = base.raw_get("pcall")?;
    base.raw_set("pcall", closure(lua, pcall, stock_pcall)?)?;
    let string: Table = base.raw_get("string")?;
    for name in ["find", "match", "gmatch", "gfind", "gsub"] {
        let stock: Function = string.raw_get(name)?;
        string.raw_set(name, closure(lua, checked_match, (stock, name == "find"))?)?;
    }
    let coroutine: Table = base.raw_get("coroutine")?;
    for name in ["create", "wrap"] {
        let stock: Function = coroutine.raw_get(name)?;
        coroutine.raw_set(name, closure(lua, create_coroutine, stock)?)?;
    }
    base.raw_set("collectgarbage", closure(lua, collectgarbage, ())?)
}

/// Maximum number of quantifiers in a pattern.
const REPETITIONS_MAX: usize = 10_000;

/// The stock matcher recurses for each quantifier without a limit, so a one-line script could overflow the
/// stack and crash the server, as it crashes redis-server 7.0. Upvalue 2 is true if argument 4 can request a
/// plain-text match.
unsafe extern "C-unwind" fn checked_match(state: *mut lua_State) -> c_int {
    // SAFETY: the pattern stays on the stack while it is read.
    unsafe {
        let mut length = 0;
        if lua_type(state, 2) == LUA_TSTRING {
            let bytes = lua_tolstring(state, 2, &raw mut length).cast::<u8>();
            let plain = lua_toboolean(state, lua_upvalueindex(2)) != 0 && lua_toboolean(state, 4) != 0;
            if length > REPETITIONS_MAX && !plain {
                let pattern = std::slice::from_raw_parts(bytes, length);
                let repeats = pattern.iter().filter(|byte| matches!(byte, b'*' | b'+' | b'-' | b'?')).count();
                if repeats > REPETITIONS_MAX {
                    return fail(state, c"pattern too complex");
                }
            }
        }
        stock(state)
    }
}

/// Returns a caught error table's `err` field as a string, which older scripts expect.
unsafe extern "C-unwind" fn pcall(state: *mut lua_State) -> c_int {
    // SAFETY: the stock function leaves `count` results on top of the stack, and the first is the status.
    unsafe {
        let count = stock(state);
        if count == 2 && lua_toboolean(state, -2) == 0 && lua_type(state, -1) == LUA_TTABLE {
            lua_getfield_(state, -1, c"err".as_ptr());
            if lua_isstring(state, -1) != 0 {
                lua_replace(state, -2);
            } else {
                lua_pop(state, 1);
            }
        }
        count
    }
}

/// A restricted `collectgarbage`: a script cannot stop or slow the collector for later scripts.
unsafe extern "C-unwind" fn collectgarbage(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe {
        let option = if lua_type(state, 1) <= LUA_TNIL {
            c"collect"
        } else {
            CStr::from_ptr(luaL_checklstring(state, 1, std::ptr::null_mut()))
        };
        let amount = luaL_optnumber(state, 2, 0.0) as c_int;
        let result = match option.to_bytes() {
            b"collect" => f64::from(lua_gc(state, LUA_GCCOLLECT, 0)),
            b"count" => {
                let bytes = f64::from(lua_gc(state, LUA_GCCOUNTB, 0));
                f64::from(lua_gc(state, LUA_GCCOUNT, 0)) + bytes / 1024.0
            }
            b"step" => {
                let done = lua_gc(state, LUA_GCSTEP, amount.max(0));
                lua_pushboolean(state, done);
                return 1;
            }
            b"stop" | b"restart" => 0.0,
            b"setpause" | b"setstepmul" => 200.0,
            _ => {
                luaL_where(state, 1);
                lua_pushstring(state, c"bad argument #1 to 'collectgarbage' (invalid option '".as_ptr());
                lua_pushvalue(state, 1);
                lua_pushstring(state, c"')".as_ptr());
                lua_concat(state, 4);
                lua_error(state);
            }
        };
        lua_pushnumber(state, result);
        1
    }
}
