//! `bit`: 32-bit operations, compatible with LuaJIT's BitOp 1.0.2. Numbers wrap into the signed range, and
//! shifts use the lowest 5 bits of their count.

use super::super::closure;
use super::super::stack::push_bytes;
use mlua::ffi::*;
use mlua::{Lua, Table};
use std::ffi::c_int;

/// 2^52 + 2^51. Adding it to a number leaves the integer part in the low bits of the double.
const WRAP: f64 = 6_755_399_441_055_744.0;

#[derive(Clone, Copy)]
enum Operation {
    Unary(fn(u32) -> u32),
    /// Combines any number of arguments.
    Fold(fn(u32, u32) -> u32),
    Shift(fn(u32, u32) -> u32),
}

const OPERATIONS: [(&str, Operation); 11] = [
    ("tobit", Operation::Unary(|value| value)),
    ("bnot", Operation::Unary(|value| !value)),
    ("bswap", Operation::Unary(u32::swap_bytes)),
    ("band", Operation::Fold(|a, b| a & b)),
    ("bor", Operation::Fold(|a, b| a | b)),
    ("bxor", Operation::Fold(|a, b| a ^ b)),
    ("lshift", Operation::Shift(|value, by| value << by)),
    ("rshift", Operation::Shift(|value, by| value >> by)),
    ("arshift", Operation::Shift(|value, by| ((value as i32) >> by) as u32)),
    ("rol", Operation::Shift(u32::rotate_left)),
    ("ror", Operation::Shift(u32::rotate_right)),
];

pub(crate) fn table(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    for (index, (name, _)) in OPERATIONS.iter().enumerate() {
        table.raw_set(*name, closure(lua, operate, index)?)?;
    }
    table.raw_set("tohex", closure(lua, to_hex, ())?)?;
    Ok(table)
}

/// Upvalue 1 is an index into [`OPERATIONS`].
unsafe extern "C-unwind" fn operate(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe {
        let first = bits(state, 1);
        let result = match OPERATIONS[lua_tonumber(state, lua_upvalueindex(1)) as usize].1 {
            Operation::Unary(apply) => apply(first),
            Operation::Fold(apply) => (2..=lua_gettop(state))
                .rev()
                .fold(first, |value, position| apply(value, bits(state, position))),
            Operation::Shift(apply) => apply(first, bits(state, 2) & 31),
        };
        lua_pushnumber(state, f64::from(result as i32));
        1
    }
}

/// An argument modulo 2^32. Raises an error if it is not numeric.
unsafe fn bits(state: *mut lua_State, position: c_int) -> u32 {
    // SAFETY: stack operations only.
    let number = unsafe { luaL_checknumber(state, position) };
    (number + WRAP).to_bits() as u32
}

unsafe extern "C-unwind" fn to_hex(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe {
        let value = bits(state, 1);
        let count = if lua_gettop(state) < 2 { 8 } else { bits(state, 2) as i32 };
        let digits = if count < 0 { b"0123456789ABCDEF" } else { b"0123456789abcdef" };
        let text: [u8; 8] = std::array::from_fn(|at| digits[(value >> (28 - 4 * at)) as usize & 15]);
        push_bytes(state, &text[8 - count.unsigned_abs().min(8) as usize..]);
        1
    }
}
