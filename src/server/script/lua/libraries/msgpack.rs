//! `cmsgpack`, compatible with lua-cmsgpack 0.4.0. Integral numbers are encoded as integers, tables with keys
//! 1 to n as arrays, and tables nested deeper than 16 levels as nil.

use super::super::stack::{push_bytes, string_at};
use super::super::{closure, fail};
use super::buffers::{self, Buffers};
use super::native::to_signed;
use super::{OUTPUT_BYTES_MAX, msgpack_decode};
use mlua::ffi::*;
use mlua::{Lua, Table};
use std::ffi::c_int;

const NESTING_MAX: usize = 16;

pub(crate) fn table(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let functions: [(&str, lua_CFunction); 4] = [
        ("pack", pack),
        ("unpack", msgpack_decode::unpack),
        ("unpack_one", msgpack_decode::unpack_one),
        ("unpack_limit", msgpack_decode::unpack_limit),
    ];
    for (name, function) in functions {
        table.raw_set(name, closure(lua, function, Buffers::upvalue(lua))?)?;
    }
    table.raw_set("_NAME", "cmsgpack")?;
    table.raw_set("_VERSION", "lua-cmsgpack 0.4.0")?;
    table.raw_set("_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo")?;
    table.raw_set("_DESCRIPTION", "MessagePack C implementation for Lua")?;
    Ok(table)
}

unsafe extern "C-unwind" fn pack(state: *mut lua_State) -> c_int {
    // SAFETY: upvalue 1 is the buffers, and tables are read without metamethods.
    unsafe {
        let count = lua_gettop(state);
        if count == 0 {
            return luaL_argerror(state, 0, c"MessagePack pack needs input.".as_ptr());
        }
        let out = &mut buffers::borrow(state).bytes;
        for index in 1..=count {
            lua_pushvalue(state, index);
            let fits = put(state, out, 0);
            lua_pop(state, 1);
            if !fits {
                return fail(state, c"result is too large");
            }
        }
        push_bytes(state, out);
        1
    }
}

/// Encodes the value on top of the stack without popping it. Returns false if the output is too large.
/// Recursion is limited to [`NESTING_MAX`] levels.
unsafe fn put(state: *mut lua_State, out: &mut Vec<u8>, level: usize) -> bool {
    // SAFETY: the value is read in place.
    unsafe {
        match lua_type(state, -1) {
            LUA_TSTRING => put_bytes(out, string_at(state, -1)),
            LUA_TBOOLEAN => out.push(if lua_toboolean(state, -1) != 0 { 0xc3 } else { 0xc2 }),
            LUA_TNUMBER => put_number(out, lua_tonumber(state, -1)),
            LUA_TTABLE if level < NESTING_MAX => return put_table(state, out, level),
            _ => out.push(0xc0),
        }
    }
    out.len() <= OUTPUT_BYTES_MAX
}

fn put_number(out: &mut Vec<u8>, number: f64) {
    let whole = to_signed(number);
    if !number.is_infinite() && whole as f64 == number {
        return put_integer(out, whole);
    }
    let single = number as f32;
    if f64::from(single) == number {
        out.push(0xca);
        out.extend(single.to_be_bytes());
    } else {
        out.push(0xcb);
        out.extend(number.to_be_bytes());
    }
}

fn put_integer(out: &mut Vec<u8>, number: i64) {
    let bytes = number.to_be_bytes();
    let (mark, length) = match number {
        -32..=0x7f => return out.push(number as u8),
        0x80..=0xff => (0xcc, 1),
        0x100..=0xffff => (0xcd, 2),
        0x1_0000..=0xffff_ffff => (0xce, 4),
        0x1_0000_0000.. => (0xcf, 8),
        -0x80..=-33 => (0xd0, 1),
        -0x8000..=-0x81 => (0xd1, 2),
        -0x8000_0000..=-0x8001 => (0xd2, 4),
        _ => (0xd3, 8),
    };
    out.push(mark);
    out.extend_from_slice(bytes.get(8 - length..).unwrap_or_default());
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    match bytes.len() {
        length @ 0..=31 => out.push(0xa0 | length as u8),
        length @ 32..=0xff => out.extend([0xd9, length as u8]),
        length @ 0x100..=0xffff => {
            out.push(0xda);
            out.extend((length as u16).to_be_bytes());
        }
        length => {
            out.push(0xdb);
            out.extend((length as u32).to_be_bytes());
        }
    }
    out.extend_from_slice(bytes);
}

fn put_count(out: &mut Vec<u8>, count: usize, small: u8, large: u8) {
    match count {
        0..=15 => out.push(small | count as u8),
        16..=0xffff => {
            out.push(large);
            out.extend((count as u16).to_be_bytes());
        }
        _ => {
            out.push(large + 1);
            out.extend((count as u32).to_be_bytes());
        }
    }
}

unsafe fn put_table(state: *mut lua_State, out: &mut Vec<u8>, level: usize) -> bool {
    // SAFETY: there is room for a key, its value and a copy. Keys are encoded from copies, so that the
    // traversal sees them unchanged.
    unsafe {
        luaL_checkstack_(state, 4, c"in function mp_encode_lua_table".as_ptr());
        let (count, is_array) = table_shape(state);
        if is_array {
            put_count(out, count, 0x90, 0xdc);
            for index in (1..).take(count) {
                lua_rawgeti_(state, -1, index);
                let fits = put(state, out, level + 1);
                lua_pop(state, 1);
                if !fits {
                    return false;
                }
            }
            return true;
        }
        put_count(out, count, 0x80, 0xde);
        lua_pushnil(state);
        while lua_next(state, -2) != 0 {
            lua_pushvalue(state, -2);
            let mut fits = put(state, out, level + 1);
            lua_pop(state, 1);
            fits = fits && put(state, out, level + 1);
            lua_pop(state, 1);
            if !fits {
                lua_pop(state, 1);
                return false;
            }
        }
        true
    }
}

/// Returns the entry count of the table on top of the stack, and whether its keys are exactly 1 to that
/// count.
unsafe fn table_shape(state: *mut lua_State) -> (usize, bool) {
    let mut count: usize = 0;
    let mut largest: usize = 0;
    let mut whole = true;
    // SAFETY: the traversal leaves the table unchanged on top of the stack.
    unsafe {
        lua_pushnil(state);
        while lua_next(state, -2) != 0 {
            lua_pop(state, 1);
            if whole {
                let key = if lua_type(state, -1) == LUA_TNUMBER { lua_tonumber(state, -1) } else { 0.0 };
                whole = key >= 1.0 && f64::from(key as i32) == key;
                largest = largest.max(key as usize);
            }
            count += 1;
        }
    }
    (count, whole && largest == count)
}
