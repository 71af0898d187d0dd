//! `struct`: packs and unpacks C structures, compatible with Roberto Ierusalimschy's library 0.2 as bundled
//! with Redis. It has the same limits (integers of at most 32 bytes) and follows x86-64 where C leaves
//! behavior to the platform.
//!
//! Nothing here owns a value, so any function may raise a Lua error.

use super::super::stack::{push_bytes, string_argument};
use super::super::{closure, fail};
use super::OUTPUT_BYTES_MAX;
use super::buffers::{self, Buffers};
use super::native::to_signed;
use mlua::ffi::*;
use mlua::{Lua, Table};
use std::ffi::c_int;

const INTEGER_BYTES_MAX: c_int = 32;
const ALIGNMENT_DEFAULT: c_int = 8;

pub(crate) fn table(lua: &Lua) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let functions: [(&str, lua_CFunction); 3] = [("pack", pack), ("unpack", unpack), ("size", size)];
    for (name, function) in functions {
        table.raw_set(name, closure(lua, function, Buffers::upvalue(lua))?)?;
    }
    Ok(table)
}

/// Parser of the format string of the running function.
struct Format<'a> {
    state: *mut lua_State,
    rest: &'a [u8],
    big: bool,
    alignment: usize,
}

/// One option of a format.
struct Item {
    option: u8,
    size: usize,
    /// Number of zero bytes before the item.
    padding: usize,
}

impl Format<'_> {
    /// # Safety
    /// The result is used only by the running C function, which keeps argument 1 on the stack.
    unsafe fn new(state: *mut lua_State) -> Self {
        // SAFETY: guaranteed by the caller.
        Format { state, rest: unsafe { string_argument(state, 1) }, big: false, alignment: 1 }
    }

    /// The next option, for a structure that is `at` bytes long so far.
    #[inline]
    fn next(&mut self, at: usize) -> Option<Item> {
        // As in C, the format ends at its first NUL byte.
        let (&option, rest) = self.rest.split_first().filter(|(option, _)| **option != 0)?;
        self.rest = rest;
        let size = match option {
            b'b' | b'B' | b'x' => 1,
            b'h' | b'H' => 2,
            b'f' => 4,
            b'l' | b'L' | b'T' | b'd' => 8,
            b'c' => self.number(1) as usize,
            b'i' | b'I' => {
                let size = self.number(4);
                if size > INTEGER_BYTES_MAX {
                    let text = c"integral size %d is larger than limit of %d";
                    // SAFETY: the state is running, and the text matches its arguments.
                    unsafe { luaL_error(self.state, text.as_ptr(), size, INTEGER_BYTES_MAX) };
                }
                size as usize
            }
            _ => 0,
        };
        let padding = if size == 0 || option == b'c' {
            0
        } else {
            let unit = size.min(self.alignment);
            unit.wrapping_sub(at & (unit - 1)) & (unit - 1)
        };
        Some(Item { option, size, padding })
    }

    /// Parses the following digits.
    fn number(&mut self, default: c_int) -> c_int {
        if !self.rest.first().is_some_and(u8::is_ascii_digit) {
            return default;
        }
        let mut number: c_int = 0;
        while let Some((&digit, rest)) = self.rest.split_first()
            && digit.is_ascii_digit()
        {
            number = match c_int::try_from(i64::from(number) * 10 + i64::from(digit - b'0')) {
                Ok(number) => number,
                // SAFETY: the state is running.
                Err(_) => unsafe { fail(self.state, c"integral size overflow") },
            };
            self.rest = rest;
        }
        number
    }

    /// Applies an option that controls endianness or alignment.
    fn control(&mut self, option: u8) {
        match option {
            b' ' => {}
            b'>' => self.big = true,
            b'<' => self.big = false,
            b'!' => {
                let alignment = self.number(ALIGNMENT_DEFAULT);
                self.alignment = alignment as usize;
                if !self.alignment.is_power_of_two() {
                    // SAFETY: the state is running, and the text matches its argument.
                    unsafe {
                        luaL_error(self.state, c"alignment %d is not a power of 2".as_ptr(), alignment)
                    };
                }
            }
            // SAFETY: the state is running, and the text matches its argument.
            other => unsafe {
                let text =
                    lua_pushfstring(self.state, c"invalid format option '%c'".as_ptr(), c_int::from(other));
                luaL_argerror(self.state, 1, text);
            },
        }
    }
}

fn is_integer(option: u8) -> bool {
    matches!(option, b'b' | b'B' | b'h' | b'H' | b'l' | b'L' | b'T' | b'i' | b'I')
}

unsafe extern "C-unwind" fn pack(state: *mut lua_State) -> c_int {
    // SAFETY: upvalue 1 is the buffers, and the arguments stay on the stack. The first missing one raises an error,
    // so no index is above the top.
    unsafe {
        let mut format = Format::new(state);
        let out = &mut buffers::borrow(state).bytes;
        // The C library reports a missing argument as nil.
        lua_pushnil(state);
        let mut position = 1;
        while let Some(item) = format.next(out.len()) {
            out.resize(out.len() + item.padding, 0);
            match item.option {
                option if is_integer(option) => {
                    position += 1;
                    put(out, to_unsigned(luaL_checknumber(state, position)), item.size, format.big);
                }
                b'x' => out.push(0),
                b'f' => {
                    position += 1;
                    put(
                        out,
                        (luaL_checknumber(state, position) as f32).to_bits().into(),
                        item.size,
                        format.big,
                    );
                }
                b'd' => {
                    position += 1;
                    put(out, luaL_checknumber(state, position).to_bits(), item.size, format.big);
                }
                b'c' | b's' => {
                    position += 1;
                    let text = string_argument(state, position);
                    let size = if item.size == 0 { text.len() } else { item.size };
                    let Some(part) = text.get(..size) else {
                        // The C library increments the argument index before it reports this error.
                        return luaL_argerror(state, position + 1, c"string too short".as_ptr());
                    };
                    out.extend_from_slice(part);
                    if item.option == b's' {
                        out.push(0);
                    }
                }
                control => format.control(control),
            }
            if out.len() > OUTPUT_BYTES_MAX {
                return fail(state, c"result is too large");
            }
        }
        push_bytes(state, out);
        1
    }
}

/// Appends `value`, truncated or extended with zeros to `size` bytes.
fn put(out: &mut Vec<u8>, value: u64, size: usize, big: bool) {
    let start = out.len();
    out.extend_from_slice(&value.to_le_bytes());
    out.resize(start + size, 0);
    if big {
        out[start..].reverse();
    }
}

/// Casts a double to an unsigned long as C does. Negative values go through the signed type.
fn to_unsigned(number: f64) -> u64 {
    const TOP: f64 = 9_223_372_036_854_775_808.0;
    if number >= TOP { (to_signed(number - TOP) as u64) ^ (1 << 63) } else { to_signed(number) as u64 }
}

unsafe extern "C-unwind" fn unpack(state: *mut lua_State) -> c_int {
    // SAFETY: the format and the data stay on the stack, and a slot is reserved for each result and the final offset.
    unsafe {
        let mut format = Format::new(state);
        let data = string_argument(state, 2);
        let Some(mut at) = (to_signed(luaL_optnumber(state, 3, 1.0)) as usize).checked_sub(1) else {
            return luaL_argerror(state, 3, c"offset must be 1 or greater".as_ptr());
        };
        let part = |at: usize, size: usize| {
            let bytes = at.checked_add(size).and_then(|end| data.get(at..end));
            if bytes.is_none() {
                luaL_argerror(state, 2, c"data string too short".as_ptr());
            }
            bytes.unwrap_or_default()
        };
        let arguments = lua_gettop(state);
        while let Some(item) = format.next(at) {
            at = at.wrapping_add(item.padding);
            let mut bytes = part(at, item.size);
            luaL_checkstack_(state, 2, c"too many results".as_ptr());
            match item.option {
                option if is_integer(option) => {
                    lua_pushnumber(state, integer(bytes, format.big, option.is_ascii_lowercase()));
                }
                b'x' => {}
                b'f' => lua_pushnumber(state, f32::from_bits(unsigned(bytes, format.big) as u32).into()),
                b'd' => lua_pushnumber(state, f64::from_bits(unsigned(bytes, format.big))),
                b'c' => {
                    if item.size == 0 {
                        if lua_gettop(state) == arguments || lua_isnumber(state, -1) == 0 {
                            return fail(state, c"format 'c0' needs a previous size");
                        }
                        bytes = part(at, to_unsigned(lua_tonumber(state, -1)) as usize);
                        lua_pop(state, 1);
                    }
                    push_bytes(state, bytes);
                }
                b's' => {
                    let Some(length) = memchr::memchr(0, &data[at..]) else {
                        return fail(state, c"unfinished string in data");
                    };
                    bytes = part(at, length + 1);
                    push_bytes(state, &bytes[..length]);
                }
                control => format.control(control),
            }
            at += bytes.len();
        }
        lua_pushnumber(state, at.wrapping_add(1) as i64 as f64);
        lua_gettop(state) - arguments
    }
}

/// The low 64 bits of an integer.
fn unsigned(bytes: &[u8], big: bool) -> u64 {
    let append = |value: u64, byte: &u8| (value << 8) | u64::from(*byte);
    if big { bytes.iter().fold(0, append) } else { bytes.iter().rfold(0, append) }
}

fn integer(bytes: &[u8], big: bool, signed: bool) -> f64 {
    let mut value = unsigned(bytes, big);
    if !signed {
        return value as f64;
    }
    // As on x86-64, the shift uses only the lowest 6 bits of the count.
    let mask = u64::MAX.wrapping_shl((bytes.len() as u32).wrapping_mul(8).wrapping_sub(1));
    if value & mask != 0 {
        value |= mask;
    }
    value as i64 as f64
}

unsafe extern "C-unwind" fn size(state: *mut lua_State) -> c_int {
    // SAFETY: the format stays on the stack.
    unsafe {
        let mut format = Format::new(state);
        let mut at: usize = 0;
        while let Some(item) = format.next(at) {
            match item.option {
                b's' => return luaL_argerror(state, 1, c"option 's' has no fixed size".as_ptr()),
                b'c' if item.size == 0 => {
                    return luaL_argerror(state, 1, c"option 'c0' has no fixed size".as_ptr());
                }
                option if option.is_ascii_alphanumeric() => {}
                option => format.control(option),
            }
            at = at.wrapping_add(item.padding).wrapping_add(item.size);
        }
        lua_pushnumber(state, at as i64 as f64);
        1
    }
}
