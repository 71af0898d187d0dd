//! `math.random` and `math.randomseed` as in Redis: one sequence shared by all scripts, identical after every
//! start. It is reproducible and not cryptographically secure.

#![allow(unsafe_code, reason = "calls Lua's C API")]

use super::lua::{closure, fail};
use mlua::ffi::*;
use mlua::{LightUserData, Lua, Table};
use std::cell::Cell;
use std::ffi::c_int;
use std::rc::Rc;

/// Initial 48-bit state of POSIX `lrand48`.
pub(crate) const START: u64 = 0x1234_ABCD_330E;

fn next(state: &Cell<u64>) -> f64 {
    let value = state.get().wrapping_mul(0x5_DEEC_E66D).wrapping_add(0xB) & ((1 << 48) - 1);
    state.set(value);
    const MAX: u64 = 0x7FFF_FFFF;
    ((value >> 17) % MAX) as f64 / MAX as f64
}

/// Replaces the two functions in `math` and returns the generator state.
pub(crate) fn install(lua: &Lua, math: &Table) -> mlua::Result<Rc<Cell<u64>>> {
    let state = Rc::new(Cell::new(START));
    // The functions hold a plain pointer, so the Lua state keeps the generator alive.
    lua.set_app_data(Rc::clone(&state));
    let pointer = LightUserData(Rc::as_ptr(&state).cast_mut().cast());
    math.raw_set("random", closure(lua, random, pointer)?)?;
    math.raw_set("randomseed", closure(lua, randomseed, pointer)?)?;
    Ok(state)
}

unsafe fn generator<'a>(state: *mut lua_State) -> &'a Cell<u64> {
    // SAFETY: upvalue 1 of both functions is the generator.
    unsafe { &*lua_touserdata(state, lua_upvalueindex(1)).cast::<Cell<u64>>() }
}

unsafe extern "C-unwind" fn random(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe {
        let fraction = next(generator(state));
        let count = lua_gettop(state);
        let (low, high) = match count {
            0 => {
                lua_pushnumber(state, fraction);
                return 1;
            }
            1 => (1.0, luaL_checknumber(state, 1).trunc()),
            2 => (luaL_checknumber(state, 1).trunc(), luaL_checknumber(state, 2).trunc()),
            _ => return fail(state, c"wrong number of arguments"),
        };
        if low > high {
            return luaL_argerror(state, count, c"interval is empty".as_ptr());
        }
        lua_pushnumber(state, (fraction * (high - low + 1.0)).floor() + low);
        1
    }
}

unsafe extern "C-unwind" fn randomseed(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe {
        let seed = luaL_checknumber(state, 1) as i64 as u32;
        generator(state).set(u64::from(seed) << 16 | 0x330E);
        0
    }
}
