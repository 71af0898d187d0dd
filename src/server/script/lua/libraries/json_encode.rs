//! Encodes Lua values as JSON. Tables with integer keys from 1 become arrays. Other tables, including empty
//! ones, become objects in Lua's iteration order. Values are read from the Lua stack, because going through
//! `mlua` costs more than encoding them. Open tables are kept on an explicit stack instead of using
//! recursion.

use super::json::{Invalid, Settings};
use super::native::{Failure, message, text_at};
use super::{OUTPUT_BYTES_MAX, STACK_SLOTS};
use crate::stdx::c_number;
use mlua::ffi::*;
use mlua::{Lua, Value};
use std::ffi::c_int;

/// A table being encoded. It is on the Lua stack; an object also has its last key above it.
enum Open {
    Array { index: i32, length: i32 },
    Object { is_first: bool },
}

pub fn encode(settings: &Settings, lua: &Lua, value: Value) -> Result<Vec<u8>, Failure> {
    let mut writer = Writer { settings, out: Vec::new(), open: Vec::new() };
    let mut result = Ok(());
    // SAFETY: the value is on top of the stack. The closure owns nothing while Lua may raise an out-of-memory
    // error: this function owns the output, and a failure is created only after the last Lua call.
    unsafe {
        lua.exec_raw::<()>(value, |state| {
            result = writer.document(state);
            lua_settop(state, 0);
        })
    }?;
    result.map(|()| writer.out)
}

struct Writer<'a> {
    settings: &'a Settings,
    out: Vec<u8>,
    open: Vec<Open>,
}

impl Writer<'_> {
    /// Encodes and pops the value on top of the stack.
    unsafe fn document(&mut self, state: *mut lua_State) -> Result<(), Failure> {
        // Stack slots that the C library would use: the argument, plus those of each open table.
        let mut slots = 1;
        // SAFETY: stack space is reserved for each table, and keys are never converted to strings in place.
        unsafe {
            loop {
                if lua_type(state, -1) == LUA_TTABLE {
                    let depth = self.open.len() + 1;
                    let allowed = usize::try_from(self.settings.encode_depth_max).unwrap_or(0);
                    if depth > allowed || slots + 3 > STACK_SLOTS || lua_checkstack(state, 4) == 0 {
                        return message(format!("Cannot serialise, excessive nesting ({depth})"));
                    }
                    let length = self.array_length(state)?;
                    if length > 0 {
                        self.out.push(b'[');
                        slots += 1;
                        self.open.push(Open::Array { index: 0, length });
                    } else {
                        self.out.push(b'{');
                        slots += 2;
                        self.open.push(Open::Object { is_first: true });
                        lua_pushnil(state);
                    }
                } else {
                    self.scalar(state, -1, "type not supported")?;
                    lua_pop(state, 1);
                }
                if self.out.len() > OUTPUT_BYTES_MAX {
                    return message("Cannot serialise, the text is too large");
                }
                if !self.next(state, &mut slots)? {
                    return Ok(());
                }
            }
        }
    }

    /// Pushes the next value. Returns false when everything has been encoded.
    unsafe fn next(&mut self, state: *mut lua_State, slots: &mut usize) -> Result<bool, Failure> {
        // SAFETY: the innermost open table is on top, an object with its last key above it.
        unsafe {
            loop {
                let Some(top) = self.open.last_mut() else { return Ok(false) };
                match top {
                    Open::Array { index, length } if *index < *length => {
                        if *index > 0 {
                            self.out.push(b',');
                        }
                        *index += 1;
                        lua_rawgeti(state, -1, (*index).into());
                        return Ok(true);
                    }
                    Open::Array { .. } => {
                        self.out.push(b']');
                        *slots -= 1;
                    }
                    Open::Object { is_first } => {
                        if lua_next(state, -2) != 0 {
                            if !std::mem::take(is_first) {
                                self.out.push(b',');
                            }
                            self.key(state)?;
                            return Ok(true);
                        }
                        self.out.push(b'}');
                        *slots -= 2;
                    }
                }
                self.open.pop();
                lua_pop(state, 1);
            }
        }
    }

    /// Array length of the table on top of the stack: 0 if it is empty, -1 if it is an object.
    unsafe fn array_length(&self, state: *mut lua_State) -> Result<i32, Failure> {
        let mut largest: i32 = 0;
        let mut items: i32 = 0;
        // SAFETY: the traversal leaves the table unchanged on top of the stack.
        unsafe {
            lua_pushnil(state);
            while lua_next(state, -2) != 0 {
                lua_pop(state, 1);
                let key = if lua_type(state, -1) == LUA_TNUMBER { lua_tonumber(state, -1) } else { 0.0 };
                if key < 1.0 || key.floor() != key {
                    lua_pop(state, 1);
                    return Ok(-1);
                }
                if key > f64::from(largest) {
                    // As with a C cast, out-of-range values become `i32::MIN`.
                    largest = if key <= f64::from(i32::MAX) { key as i32 } else { i32::MIN };
                }
                items = items.wrapping_add(1);
            }
        }
        let sparse = self.settings.sparse_ratio > 0
            && largest > items.wrapping_mul(self.settings.sparse_ratio)
            && largest > self.settings.sparse_safe;
        if !sparse {
            return Ok(largest);
        }
        if !self.settings.sparse_convert {
            return message("Cannot serialise table: excessively sparse array");
        }
        Ok(-1)
    }

    /// Encodes the non-table value at a stack index.
    unsafe fn scalar(
        &mut self,
        state: *mut lua_State,
        index: c_int,
        refusal: &'static str,
    ) -> Result<(), Failure> {
        // SAFETY: the value is read in place and stays on the stack.
        unsafe {
            match lua_type(state, index) {
                LUA_TSTRING => self.string(text_at(state, index).unwrap_or_default()),
                LUA_TNUMBER => self.number(lua_tonumber(state, index))?,
                LUA_TBOOLEAN if lua_toboolean(state, index) != 0 => self.out.extend_from_slice(b"true"),
                LUA_TBOOLEAN => self.out.extend_from_slice(b"false"),
                LUA_TNIL => self.out.extend_from_slice(b"null"),
                LUA_TLIGHTUSERDATA if lua_touserdata(state, index).is_null() => {
                    self.out.extend_from_slice(b"null");
                }
                other => return refuse(other, refusal),
            }
        }
        Ok(())
    }

    /// Encodes the key that is below the value on top of the stack.
    unsafe fn key(&mut self, state: *mut lua_State) -> Result<(), Failure> {
        const REFUSAL: &str = "table key must be a number or string";
        // SAFETY: the key is read in place and stays on the stack.
        unsafe {
            match lua_type(state, -2) {
                LUA_TSTRING => self.scalar(state, -2, REFUSAL)?,
                LUA_TNUMBER => {
                    self.out.push(b'"');
                    self.scalar(state, -2, REFUSAL)?;
                    self.out.push(b'"');
                }
                other => return refuse(other, REFUSAL),
            }
        }
        self.out.push(b':');
        Ok(())
    }

    fn number(&mut self, number: f64) -> Result<(), Failure> {
        if !number.is_finite() {
            match self.settings.encode_invalid {
                Invalid::Refuse => return message("Cannot serialise number: must not be NaN or Inf"),
                Invalid::Null => {
                    self.out.extend_from_slice(b"null");
                    return Ok(());
                }
                Invalid::Write if number.is_nan() => {
                    self.out.extend_from_slice(b"nan");
                    return Ok(());
                }
                Invalid::Write => {}
            }
        }
        let small = number as i32;
        if f64::from(small).to_bits() == number.to_bits() && self.settings.precision >= 10 {
            let mut digits = itoa::Buffer::new();
            self.out.extend_from_slice(digits.format(small).as_bytes());
            return Ok(());
        }
        let precision = usize::try_from(self.settings.precision).unwrap_or(1);
        self.out.extend_from_slice(c_number::general(number, precision).as_bytes());
        Ok(())
    }

    fn string(&mut self, text: &[u8]) {
        self.out.reserve(text.len() + 2);
        self.out.push(b'"');
        for &byte in text {
            match byte {
                b'"' => self.out.extend_from_slice(b"\\\""),
                b'\\' => self.out.extend_from_slice(b"\\\\"),
                b'/' => self.out.extend_from_slice(b"\\/"),
                8 => self.out.extend_from_slice(b"\\b"),
                b'\t' => self.out.extend_from_slice(b"\\t"),
                b'\n' => self.out.extend_from_slice(b"\\n"),
                12 => self.out.extend_from_slice(b"\\f"),
                b'\r' => self.out.extend_from_slice(b"\\r"),
                0..=31 | 127 => self.out.extend_from_slice(format!("\\u{byte:04x}").as_bytes()),
                _ => self.out.push(byte),
            }
        }
        self.out.push(b'"');
    }
}

fn refuse(kind: c_int, reason: &str) -> Result<(), Failure> {
    let name = match kind {
        LUA_TNIL => "nil",
        LUA_TBOOLEAN => "boolean",
        LUA_TTABLE => "table",
        LUA_TFUNCTION => "function",
        LUA_TTHREAD => "thread",
        _ => "userdata",
    };
    message(format!("Cannot serialise {name}: {reason}"))
}
