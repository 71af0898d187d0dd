//! `cmsgpack`, compatible with lua-cmsgpack 0.4.0. Integral numbers are encoded as integers, tables with keys
//! 1 to n as arrays, and tables nested deeper than 16 levels as nil.

use super::OUTPUT_BYTES_MAX;
use super::msgpack_decode;
use super::native::{Arguments, Failure, function, message, text_at, to_signed};
use mlua::ffi::*;
use mlua::{Lua, MultiValue, Table};

const NESTING_MAX: usize = 16;

pub fn table(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("pack", function(lua, |lua, arguments| Ok(lua.create_string(pack(lua, arguments)?)?))?)?;
    table.raw_set("unpack", function(lua, msgpack_decode::unpack)?)?;
    table.raw_set("unpack_one", function(lua, msgpack_decode::unpack_one)?)?;
    table.raw_set("unpack_limit", function(lua, msgpack_decode::unpack_limit)?)?;
    table.raw_set("_NAME", "cmsgpack")?;
    table.raw_set("_VERSION", "lua-cmsgpack 0.4.0")?;
    table.raw_set("_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo")?;
    table.raw_set("_DESCRIPTION", "MessagePack C implementation for Lua")?;
    Ok(table)
}

fn pack(lua: &Lua, arguments: &Arguments<'_>) -> Result<Vec<u8>, Failure> {
    if arguments.is_empty() {
        return super::native::argument(0, "MessagePack pack needs input.");
    }
    let (mut out, mut fits) = (Vec::new(), true);
    let values = MultiValue::from_vec(arguments.values().to_vec());
    // SAFETY: the stack holds only `values`. `out` is owned outside the closure, so a Lua out-of-memory error
    // that leaves the closure skips no destructor.
    unsafe {
        lua.exec_raw::<()>(values, |state| {
            for index in 1..=lua_gettop(state) {
                lua_pushvalue(state, index);
                fits = fits && put(state, &mut out, 0);
                lua_pop(state, 1);
            }
            lua_settop(state, 0);
        })
    }?;
    if fits { Ok(out) } else { message("result is too large") }
}

/// Encodes the value on top of the stack without popping it. Returns false if the output is too large.
/// Recursion is limited to [`NESTING_MAX`] levels.
unsafe fn put(state: *mut lua_State, out: &mut Vec<u8>, level: usize) -> bool {
    // SAFETY: the value is read in place.
    unsafe {
        match lua_type(state, -1) {
            LUA_TSTRING => put_bytes(out, text_at(state, -1).unwrap_or_default()),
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
        luaL_checkstack(state, 4, c"in function mp_encode_lua_table".as_ptr());
        let (count, is_array) = table_shape(state);
        if is_array {
            put_count(out, count, 0x90, 0xdc);
            for index in (1..).take(count) {
                lua_rawgeti(state, -1, index);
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
            let key = if lua_type(state, -1) == LUA_TNUMBER { lua_tonumber(state, -1) } else { 0.0 };
            if key.floor() == key && (1.0..=f64::from(i32::MAX)).contains(&key) {
                largest = largest.max(key as usize);
            } else {
                whole = false;
            }
            count += 1;
        }
    }
    (count, whole && largest == count)
}
