//! Decodes MessagePack into Lua values. Open tables are kept on the Lua stack instead of using recursion, with
//! the same depth limit and errors as the C library. They grow entry by entry as they do there, so that `next`
//! returns their keys in the same order.
//!
//! Upvalue 1 of each function is the state's buffers.

use super::super::stack::{push_bytes, string_argument};
use super::STACK_SLOTS;
use super::buffers::{self, Level};
use super::native::{Results, finish, to_signed};
use mlua::ffi::*;
use std::ffi::c_int;

pub(super) unsafe extern "C-unwind" fn unpack(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only. As in the C library, extra arguments keep their stack slots.
    unsafe { finish(state, unpack_some(state, 0, 0)) }
}

pub(super) unsafe extern "C-unwind" fn unpack_one(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe {
        let offset = to_signed(luaL_optnumber(state, 2, 0.0));
        lua_settop(state, lua_gettop(state).min(1));
        finish(state, unpack_some(state, 1, offset))
    }
}

pub(super) unsafe extern "C-unwind" fn unpack_limit(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe {
        let limit = to_signed(luaL_checknumber(state, 2));
        let offset = to_signed(luaL_optnumber(state, 3, 0.0));
        lua_settop(state, 1);
        finish(state, unpack_some(state, limit, offset))
    }
}

/// Pushes the values in argument 1. Unless all were requested, the offset of the next value precedes them.
unsafe fn unpack_some(state: *mut lua_State, limit: i64, offset: i64) -> Results {
    let all = limit == 0 && offset == 0;
    // SAFETY: the data stays at index 1.
    let (data, arguments) = unsafe { (string_argument(state, 1), lua_gettop(state)) };
    let length = data.len();
    if offset < 0 || limit < 0 {
        return Err(format!(
            "Invalid request to unpack with offset of {} and limit of {}.",
            offset as i32, length as i32
        ));
    }
    let start = usize::try_from(offset).unwrap_or(usize::MAX);
    let Some(rest) = data.get(start..) else {
        return Err(format!("Start offset {} greater than input length {}.", offset as i32, length as i32));
    };
    let limit = if all { c_int::MAX } else { limit as c_int };
    let slots = arguments as usize;
    let mut reader = Reader { rest, slots, reserved: slots + LUA_MINSTACK as usize };
    // SAFETY: the reader owns nothing and uses no metamethods, and an error message is created only after the
    // last Lua call.
    unsafe {
        let open = &mut buffers::borrow(state).levels;
        let mut count = 0;
        while !reader.rest.is_empty() && count < limit {
            reader.value(state, open)?;
            reader.slots += 1;
            count += 1;
        }
        if all {
            return Ok(count);
        }
        luaL_checkstack_(state, 1, c"in function mp_unpack_full".as_ptr());
        lua_pushnumber(
            state,
            if reader.rest.is_empty() { -1.0 } else { (length - reader.rest.len()) as f64 },
        );
        lua_insert(state, arguments + 1);
        Ok(count + 1)
    }
}

struct Reader<'a> {
    rest: &'a [u8],
    /// Stack slots that the C library would be using. This decoder never uses more.
    slots: usize,
    /// Stack slots that are known to exist.
    reserved: usize,
}

/// The item that a type marker introduces.
#[derive(Clone, Copy)]
enum Item<'a> {
    Nil,
    Boolean(bool),
    Number(f64),
    Text(&'a [u8]),
    Array(usize),
    Map(usize),
}

impl<'a> Reader<'a> {
    /// Pushes one complete value. It restores `slots`; the caller counts the result's slot. The keys and values
    /// of a map count as separate items.
    unsafe fn value(&mut self, state: *mut lua_State, open: &mut Vec<Level>) -> Result<(), String> {
        // SAFETY: a stack slot is reserved before each push. Lua itself rejects nil and NaN as keys.
        unsafe {
            loop {
                let item = self.read_item()?;
                if self.slots >= self.reserved {
                    luaL_checkstack_(state, 1, c"too many values at once".as_ptr());
                }
                let mut is_complete = true;
                match item {
                    Item::Nil => lua_pushnil(state),
                    Item::Boolean(value) => lua_pushboolean(state, value.into()),
                    Item::Number(value) => lua_pushnumber(state, value),
                    Item::Text(text) => push_bytes(state, text),
                    Item::Array(count) | Item::Map(count) => {
                        let is_array = matches!(item, Item::Array(_));
                        lua_createtable(state, 0, 0);
                        self.slots += 1;
                        if is_array && self.slots + 1 > STACK_SLOTS {
                            return Err("stack overflow (in function mp_decode_to_lua_array)".into());
                        }
                        let length = if is_array { count } else { count.saturating_mul(2) };
                        open.push(Level { is_array, done: 0, length });
                        is_complete = false;
                    }
                }
                // A completed value may also complete its enclosing tables.
                loop {
                    let Some(top) = open.last_mut() else { return Ok(()) };
                    if is_complete {
                        top.done += 1;
                        if top.is_array {
                            lua_rawseti_(state, -2, top.done as c_int);
                            self.slots -= 1;
                        } else if top.done.is_multiple_of(2) {
                            lua_rawset(state, -3);
                            self.slots -= 1;
                        } else {
                            self.slots += 1;
                        }
                    }
                    if top.done < top.length {
                        // The C library pushes an element's index before it reads the element.
                        self.slots += usize::from(top.is_array);
                        break;
                    }
                    open.pop();
                    self.slots -= 1;
                    is_complete = true;
                }
            }
        }
    }

    #[inline]
    fn read_item(&mut self) -> Result<Item<'a>, String> {
        let mark = *self.peek(1)?.first().unwrap_or(&0);
        if self.slots + 1 > STACK_SLOTS {
            return Err(
                "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)"
                    .into(),
            );
        }
        Ok(match mark {
            0x00..=0x7f | 0xe0..=0xff => {
                self.take(1)?;
                integer(i64::from(mark as i8))
            }
            0x80..=0x8f => {
                self.take(1)?;
                Item::Map(usize::from(mark & 15))
            }
            0x90..=0x9f => {
                self.take(1)?;
                Item::Array(usize::from(mark & 15))
            }
            0xa0..=0xbf => self.string(1, usize::from(mark & 31))?,
            0xc0 => {
                self.take(1)?;
                Item::Nil
            }
            0xc2 | 0xc3 => {
                self.take(1)?;
                Item::Boolean(mark == 0xc3)
            }
            0xca => {
                let bits = self.unsigned(4)? as u32;
                Item::Number(f64::from(f32::from_bits(bits)))
            }
            0xcb => Item::Number(f64::from_bits(self.unsigned(8)?)),
            0xcc => integer(self.unsigned(1)? as i64),
            0xcd => integer(self.unsigned(2)? as i64),
            0xce => integer(self.unsigned(4)? as i64),
            // Values above `i64::MAX` become negative, as in the C library.
            0xcf | 0xd3 => integer(self.unsigned(8)? as i64),
            0xd0 => integer(i64::from(self.unsigned(1)? as i8)),
            0xd1 => integer(i64::from(self.unsigned(2)? as i16)),
            0xd2 => integer(i64::from(self.unsigned(4)? as i32)),
            0xd9 => {
                let length = self.length(1)?;
                self.string(2, length)?
            }
            0xda => {
                let length = self.length(2)?;
                self.string(3, length)?
            }
            0xdb => {
                let length = self.length(4)?;
                self.string(5, length)?
            }
            0xdc => Item::Array(self.unsigned(2)? as usize),
            0xdd => Item::Array(self.unsigned(4)? as usize),
            0xde => Item::Map(self.unsigned(2)? as usize),
            0xdf => Item::Map(self.unsigned(4)? as usize),
            _ => return Err("Bad data format in input.".into()),
        })
    }

    fn peek(&self, count: usize) -> Result<&'a [u8], String> {
        match self.rest.get(..count) {
            Some(bytes) => Ok(bytes),
            None => Err("Missing bytes in input.".into()),
        }
    }

    fn take(&mut self, count: usize) -> Result<&'a [u8], String> {
        let bytes = self.peek(count)?;
        self.rest = self.rest.get(count..).unwrap_or_default();
        Ok(bytes)
    }

    /// Consumes the marker and the big-endian number after it.
    fn unsigned(&mut self, bytes: usize) -> Result<u64, String> {
        let number = self.length(bytes)? as u64;
        self.take(1 + bytes)?;
        Ok(number)
    }

    /// Peeks at the big-endian number after the marker.
    fn length(&self, bytes: usize) -> Result<usize, String> {
        let found = self.peek(1 + bytes)?.get(1..).unwrap_or_default();
        Ok(found.iter().fold(0, |number, byte| (number << 8) | usize::from(*byte)))
    }

    fn string(&mut self, head: usize, length: usize) -> Result<Item<'a>, String> {
        Ok(Item::Text(self.take(head + length)?.get(head..).unwrap_or_default()))
    }
}

fn integer(number: i64) -> Item<'static> {
    Item::Number(number as f64)
}
