//! Encodes Lua values as JSON. Tables with integer keys from 1 become arrays. Other tables, including empty
//! ones, become objects in Lua's iteration order. Open tables are kept on the Lua stack instead of using
//! recursion; an object has its last key above it.

use super::super::stack::{push_bytes, string_at};
use super::buffers::{Contents, Level};
use super::json::{ARRAY_MARK, Invalid, Settings};
use super::native::Results;
use super::{OUTPUT_BYTES_MAX, STACK_SLOTS, decimal};
use mlua::ffi::*;
use std::ffi::c_int;

/// For each byte, the character that follows the backslash in its escape, or 0 if it needs none.
const ESCAPES: [u8; 256] = {
    let mut escapes = [0; 256];
    let mut byte = 0;
    while byte < escapes.len() {
        escapes[byte] = match byte as u8 {
            same @ (b'"' | b'\\' | b'/') => same,
            8 => b'b',
            b'\t' => b't',
            b'\n' => b'n',
            12 => b'f',
            b'\r' => b'r',
            0..=31 | 127 => b'u',
            _ => 0,
        };
        byte += 1;
    }
    escapes
};

/// Replaces the value on top of the stack with its JSON text.
pub(super) unsafe fn encode(state: *mut lua_State, settings: &Settings, buffers: &mut Contents) -> Results {
    let mut writer = Writer { settings, out: &mut buffers.bytes, open: &mut buffers.levels };
    // SAFETY: the writer owns nothing, and an error message is created only after the last Lua call.
    unsafe {
        writer.document(state)?;
        push_bytes(state, writer.out);
    }
    Ok(1)
}

struct Writer<'a> {
    settings: &'a Settings,
    out: &'a mut Vec<u8>,
    open: &'a mut Vec<Level>,
}

impl Writer<'_> {
    /// Encodes and pops the value on top of the stack.
    unsafe fn document(&mut self, state: *mut lua_State) -> Result<(), String> {
        // Stack slots that the C library would use: the argument, plus those of each open table.
        let mut slots = 1;
        // SAFETY: stack space is reserved for each table, and keys are never converted to strings in place.
        unsafe {
            loop {
                let kind = lua_type(state, -1);
                if kind == LUA_TTABLE {
                    let depth = self.open.len() + 1;
                    let allowed = usize::try_from(self.settings.encode_depth_max).unwrap_or(0);
                    if depth > allowed || slots + 3 > STACK_SLOTS || lua_checkstack(state, 4) == 0 {
                        return Err(format!("Cannot serialise, excessive nesting ({depth})"));
                    }
                    if let Some(length) = self.array_length(state)? {
                        self.out.push(b'[');
                        slots += 1;
                        self.open.push(Level { is_array: true, done: 0, length });
                    } else {
                        self.out.push(b'{');
                        slots += 2;
                        self.open.push(Level { is_array: false, done: 0, length: 0 });
                        lua_pushnil(state);
                    }
                } else {
                    self.scalar(state, kind)?;
                    lua_pop(state, 1);
                }
                if self.out.len() > OUTPUT_BYTES_MAX {
                    return Err("Cannot serialise, the text is too large".into());
                }
                if !self.next(state, &mut slots)? {
                    return Ok(());
                }
            }
        }
    }

    /// Pushes the next value. Returns false when everything has been encoded.
    unsafe fn next(&mut self, state: *mut lua_State, slots: &mut usize) -> Result<bool, String> {
        // SAFETY: the innermost open table is on top, an object with its last key above it.
        unsafe {
            loop {
                let Some(top) = self.open.last_mut() else { return Ok(false) };
                let has_next = if top.is_array { top.done < top.length } else { lua_next(state, -2) != 0 };
                if has_next {
                    if top.done > 0 {
                        self.out.push(b',');
                    }
                    top.done += 1;
                    if top.is_array {
                        lua_rawgeti_(state, -1, top.done as c_int);
                    } else {
                        self.key(state)?;
                    }
                    return Ok(true);
                }
                self.out.push(if top.is_array { b']' } else { b'}' });
                *slots -= if top.is_array { 1 } else { 2 };
                self.open.pop();
                lua_pop(state, 1);
            }
        }
    }

    /// Array length of the table on top of the stack, or `None` if it is encoded as an object.
    unsafe fn array_length(&self, state: *mut lua_State) -> Result<Option<usize>, String> {
        let mut largest: i32 = 0;
        let mut items: i32 = 0;
        // SAFETY: the traversal leaves the table unchanged on top of the stack.
        unsafe {
            if is_marked_as_array(state) {
                return Ok(Some(lua_objlen(state, -1)));
            }
            lua_pushnil(state);
            while lua_next(state, -2) != 0 {
                lua_pop(state, 1);
                let key = if lua_type(state, -1) == LUA_TNUMBER { lua_tonumber(state, -1) } else { 0.0 };
                if key < 1.0 || (f64::from(key as i32) != key && key.floor() != key) {
                    lua_pop(state, 1);
                    return Ok(None);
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
            return Ok(usize::try_from(largest).ok().filter(|&length| length > 0));
        }
        if !self.settings.sparse_convert {
            return Err("Cannot serialise table: excessively sparse array".into());
        }
        Ok(None)
    }

    /// Encodes the value on top of the stack, which has the type `kind` and is not a table.
    unsafe fn scalar(&mut self, state: *mut lua_State, kind: c_int) -> Result<(), String> {
        // SAFETY: the value is read in place and stays on the stack.
        unsafe {
            match kind {
                LUA_TSTRING => self.string(string_at(state, -1)),
                LUA_TNUMBER => self.number(lua_tonumber(state, -1))?,
                LUA_TBOOLEAN if lua_toboolean(state, -1) != 0 => self.out.extend_from_slice(b"true"),
                LUA_TBOOLEAN => self.out.extend_from_slice(b"false"),
                LUA_TNIL => self.out.extend_from_slice(b"null"),
                LUA_TLIGHTUSERDATA if lua_touserdata(state, -1).is_null() => {
                    self.out.extend_from_slice(b"null");
                }
                other => return refuse(other, "type not supported"),
            }
        }
        Ok(())
    }

    /// Encodes the key that is below the value on top of the stack.
    unsafe fn key(&mut self, state: *mut lua_State) -> Result<(), String> {
        // SAFETY: the key is read in place and stays on the stack.
        unsafe {
            match lua_type(state, -2) {
                LUA_TSTRING => self.string(string_at(state, -2)),
                LUA_TNUMBER => {
                    self.out.push(b'"');
                    self.number(lua_tonumber(state, -2))?;
                    self.out.push(b'"');
                }
                other => return refuse(other, "table key must be a number or string"),
            }
        }
        self.out.push(b':');
        Ok(())
    }

    fn number(&mut self, number: f64) -> Result<(), String> {
        if !number.is_finite() {
            match self.settings.encode_invalid {
                Invalid::Refuse => return Err("Cannot serialise number: must not be NaN or Inf".into()),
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
        decimal::write(self.out, number, usize::try_from(self.settings.precision).unwrap_or(1));
        Ok(())
    }

    fn string(&mut self, mut text: &[u8]) {
        self.out.reserve(text.len() + 2);
        self.out.push(b'"');
        while let Some(at) = text.iter().position(|&byte| ESCAPES[usize::from(byte)] != 0) {
            let byte = usize::from(text[at]);
            self.out.extend_from_slice(&text[..at]);
            self.out.extend_from_slice(&[b'\\', ESCAPES[byte]]);
            if ESCAPES[byte] == b'u' {
                const DIGITS: &[u8; 16] = b"0123456789abcdef";
                self.out.extend_from_slice(&[b'0', b'0', DIGITS[byte >> 4], DIGITS[byte & 15]]);
            }
            text = &text[at + 1..];
        }
        self.out.extend_from_slice(text);
        self.out.push(b'"');
    }
}

/// Whether the metatable of the table on top of the stack has [`ARRAY_MARK`].
unsafe fn is_marked_as_array(state: *mut lua_State) -> bool {
    // SAFETY: the caller has two free stack slots.
    unsafe {
        if lua_getmetatable(state, -1) == 0 {
            return false;
        }
        push_bytes(state, ARRAY_MARK);
        lua_rawget_(state, -2);
        let is_marked = lua_toboolean(state, -1) != 0;
        lua_pop(state, 2);
        is_marked
    }
}

fn refuse(kind: c_int, reason: &str) -> Result<(), String> {
    let name = match kind {
        LUA_TNIL => "nil",
        LUA_TBOOLEAN => "boolean",
        LUA_TTABLE => "table",
        LUA_TFUNCTION => "function",
        LUA_TTHREAD => "thread",
        _ => "userdata",
    };
    Err(format!("Cannot serialise {name}: {reason}"))
}
