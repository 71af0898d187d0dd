//! Wrappers that reproduce Redis's patches to the stock Lua functions.
//!
//! Invariants: a script cannot load bytecode, crash the process through these functions, or change the
//! garbage collector's settings for later scripts.
//!
//! Bytecode allowed CVE-2022-24735 and older escapes, and the collector's settings allowed CVE-2024-46981.

use super::interrupt::create_coroutine;
use super::{closure, fail, stock};
use mlua::ffi::*;
use mlua::{Function, Lua, Table};
use std::ffi::{CStr, c_int};

/// Replaces stock functions with versions that behave like Redis's.
pub fn patch(lua: &Lua, base: &Table) -> mlua::Result<()> {
    let all: [(&str, lua_CFunction); 4] =
        [("pcall", pcall), ("unpack", unpack), ("loadstring", loadstring), ("load", load)];
    for (name, with) in all {
        let stock: Function = base.raw_get(name)?;
        base.raw_set(name, closure(lua, with, stock)?)?;
    }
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
            lua_pushstring(state, c"err".as_ptr());
            lua_rawget(state, -2);
            if lua_isstring(state, -1) != 0 {
                lua_replace(state, -2);
            } else {
                lua_pop(state, 1);
            }
        }
        count
    }
}

/// `unpack` with an overflow-safe length calculation (CVE-2025-46817).
unsafe extern "C-unwind" fn unpack(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe {
        luaL_checktype(state, 1, LUA_TTABLE);
        let first = if lua_type(state, 2) <= LUA_TNIL { 1 } else { luaL_checkinteger(state, 2) as i64 };
        let last = if lua_type(state, 3) <= LUA_TNIL {
            lua_objlen(state, 1) as i64
        } else {
            luaL_checkinteger(state, 3) as i64
        };
        let (first, last) = (i64::from(first as i32), i64::from(last as i32));
        if last - first >= i64::from(LUAI_MAXCSTACK) {
            return fail(state, c"too many results to unpack");
        }
        stock(state)
    }
}

/// Maximum number of stack slots of a Lua C function.
const LUAI_MAXCSTACK: i32 = 8000;

/// Rejects bytecode, and stops garbage collection during parsing, when nothing anchors the chunk name
/// (CVE-2025-49844).
unsafe extern "C-unwind" fn loadstring(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only. With checked arguments the stock function raises no error, so the
    // collector is always restarted.
    unsafe {
        let mut length = 0;
        let bytes = luaL_checklstring(state, 1, &raw mut length);
        if lua_type(state, 2) <= LUA_TNIL {
            // The chunk name defaults to the unmodified source text.
            lua_settop(state, 1);
            lua_pushvalue(state, 1);
        } else {
            luaL_checklstring(state, 2, std::ptr::null_mut());
        }
        if length > 0 && *bytes == 0x1b {
            // With a leading space, bytecode is parsed as source text and fails.
            lua_pushstring(state, c" ".as_ptr());
            lua_pushvalue(state, 1);
            lua_concat(state, 2);
            lua_replace(state, 1);
        }
        lua_gc(state, LUA_GCSTOP, 0);
        let count = stock(state);
        lua_gc(state, LUA_GCRESTART, 0);
        count
    }
}

/// Calls the stock `load` (upvalue 1) with the script's reader wrapped in `reader`.
unsafe extern "C-unwind" fn load(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe {
        luaL_checktype(state, 1, LUA_TFUNCTION);
        if lua_type(state, 2) <= LUA_TNIL {
            lua_settop(state, 1);
            lua_pushstring(state, c"=(load)".as_ptr());
        } else {
            // Truncate the name at its first NUL as the parser does, so that the exact string it uses stays
            // anchored on the stack (CVE-2025-49844).
            let name = luaL_checklstring(state, 2, std::ptr::null_mut());
            lua_settop(state, 2);
            lua_pushstring(state, name);
            lua_replace(state, 2);
        }
        lua_pushvalue(state, 1);
        lua_pushboolean(state, 0);
        lua_pushcclosure(state, reader, 2);
        lua_replace(state, 1);
        stock(state)
    }
}

/// Forwards pieces from the script's reader (upvalue 1). Bytecode is prefixed with a space, so that it is
/// parsed as source text and fails. Upvalue 2 is false before the first piece, then a deferred piece or true.
unsafe extern "C-unwind" fn reader(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only. The string is on the stack while its first byte is read.
    unsafe {
        let (script, progress) = (lua_upvalueindex(1), lua_upvalueindex(2));
        if lua_type(state, progress) == LUA_TSTRING {
            lua_pushvalue(state, progress);
            lua_pushboolean(state, 1);
            lua_replace(state, progress);
            return 1;
        }
        lua_pushvalue(state, script);
        lua_call(state, 0, 1);
        if lua_toboolean(state, progress) == 0 {
            let mut length = 0;
            let is_text = lua_type(state, -1) == LUA_TSTRING;
            if is_text && *lua_tolstring(state, -1, &raw mut length) == 0x1b {
                lua_replace(state, progress);
                lua_pushstring(state, c" ".as_ptr());
                return 1;
            }
            lua_pushboolean(state, 1);
            lua_replace(state, progress);
        }
        1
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
        let result = match option.to_bytes() {
            b"collect" => f64::from(lua_gc(state, LUA_GCCOLLECT, 0)),
            b"count" => {
                let bytes = f64::from(lua_gc(state, LUA_GCCOUNTB, 0));
                f64::from(lua_gc(state, LUA_GCCOUNT, 0)) + bytes / 1024.0
            }
            b"step" => {
                let done = lua_gc(state, LUA_GCSTEP, 0);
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
