//! Decodes JSON into Lua values: null becomes the null pointer and arrays are indexed from 1. It accepts the
//! same input as the C library (which stops at the first NUL byte) and returns the same errors. Open tables
//! are kept on the Lua stack instead of using recursion; an object has its pending key above it. They grow
//! entry by entry as in the C library, so that `next` returns their keys in the same order.

use super::super::stack::push_bytes;
use super::buffers::{Contents, Level};
use super::json::{ARRAY_MARK, Settings};
use super::native::Results;
use super::{STACK_SLOTS, decimal};
use mlua::ffi::*;
use std::ffi::c_int;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Token {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    /// The reader has its text.
    String,
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    Error(&'static str),
}

impl Token {
    /// The token's name in error messages.
    fn name(&self) -> &'static str {
        match self {
            Token::ObjectBegin => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayBegin => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::String => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::End => "T_END",
            Token::Error(what) => what,
        }
    }
}

/// Pushes the value that `text` represents. The stack must hold only the text.
pub(super) unsafe fn decode(
    state: *mut lua_State,
    settings: &Settings,
    text: &[u8],
    buffers: &mut Contents,
) -> Results {
    if text.len() >= 2 && (text.first() == Some(&0) || text.get(1) == Some(&0)) {
        return Err("JSON parser does not support UTF-16 or UTF-32".into());
    }
    let mut reader =
        Reader { settings, text, at: 0, token_start: 0, plain: None, buffer: &mut buffers.bytes };
    // SAFETY: the reader owns nothing, and an error message is created only after the last Lua call.
    unsafe { reader.document(state, &mut buffers.levels) }?;
    match reader.next() {
        Token::End => Ok(1),
        other => reader.unexpected_token("the end", &other),
    }
}

struct Reader<'a> {
    settings: &'a Settings,
    text: &'a [u8],
    at: usize,
    /// Offset where the last token started, or where its error was found.
    token_start: usize,
    /// The last string, if it had no escapes. Otherwise it is in `buffer`.
    plain: Option<&'a [u8]>,
    buffer: &'a mut Vec<u8>,
}

impl Reader<'_> {
    unsafe fn document(&mut self, state: *mut lua_State, open: &mut Vec<Level>) -> Result<(), String> {
        // Stack slots in use: the argument, plus those of each open table.
        let mut slots = 1;
        let mut token = self.next();
        // SAFETY: `open_table` reserves stack space for a table, its key and its value.
        unsafe {
            loop {
                match token {
                    Token::String => self.push_string(state),
                    Token::Number(number) => lua_pushnumber(state, number),
                    Token::Boolean(value) => lua_pushboolean(state, value.into()),
                    Token::Null => lua_pushlightuserdata(state, std::ptr::null_mut()),
                    Token::ArrayBegin => {
                        self.open_table(state, open.len() + 1, slots, 2)?;
                        if self.settings.marks_arrays {
                            mark_as_array(state);
                        }
                        token = self.next();
                        if !matches!(token, Token::ArrayEnd) {
                            slots += 1;
                            open.push(Level { is_array: true, done: 0, length: 0 });
                            continue;
                        }
                    }
                    Token::ObjectBegin => {
                        self.open_table(state, open.len() + 1, slots, 3)?;
                        token = self.next();
                        if !matches!(token, Token::ObjectEnd) {
                            self.key(state, token)?;
                            slots += 2;
                            open.push(Level { is_array: false, done: 0, length: 0 });
                            token = self.next();
                            continue;
                        }
                    }
                    other => return self.unexpected_token("value", &other),
                }
                // A completed value may also complete its enclosing tables.
                loop {
                    let Some(top) = open.last_mut() else { return Ok(()) };
                    top.done += 1;
                    let is_array = top.is_array;
                    if is_array {
                        lua_rawseti_(state, -2, top.done as c_int);
                    } else {
                        lua_rawset(state, -3);
                    }
                    match self.next() {
                        Token::Comma => {
                            token = self.next();
                            if !is_array {
                                self.key(state, token)?;
                                token = self.next();
                            }
                            break;
                        }
                        Token::ArrayEnd if is_array => slots -= 1,
                        Token::ObjectEnd if !is_array => slots -= 2,
                        other if is_array => return self.unexpected_token("comma or array end", &other),
                        other => return self.unexpected_token("comma or object end", &other),
                    }
                    open.pop();
                }
            }
        }
    }

    unsafe fn push_string(&self, state: *mut lua_State) {
        // SAFETY: the caller has a free stack slot.
        unsafe { push_bytes(state, self.plain.unwrap_or(self.buffer.as_slice())) };
    }

    /// The byte at offset `ahead` from the current position; 0 past the end, as in a C string.
    fn byte(&self, ahead: usize) -> u8 {
        self.text.get(self.at + ahead).copied().unwrap_or(0)
    }

    fn rest(&self) -> &[u8] {
        self.text.get(self.at..).unwrap_or_default()
    }

    #[cold]
    fn unexpected_token<T>(&self, expected: &str, found: &Token) -> Result<T, String> {
        Err(format!("Expected {expected} but found {} at character {}", found.name(), self.token_start + 1))
    }

    /// Pushes a new table that needs `more` stack slots in addition to the `slots` in use.
    unsafe fn open_table(
        &self,
        state: *mut lua_State,
        depth: usize,
        slots: usize,
        more: u8,
    ) -> Result<(), String> {
        let allowed = usize::try_from(self.settings.decode_depth_max).unwrap_or(0);
        let is_allowed = depth <= allowed && slots + usize::from(more) <= STACK_SLOTS;
        // SAFETY: the table is pushed only if there is room for it.
        unsafe {
            if is_allowed && lua_checkstack(state, more.into()) != 0 {
                lua_createtable(state, 0, 0);
                return Ok(());
            }
        }
        Err(format!("Found too many nested data structures ({depth}) at character {}", self.at))
    }

    /// Pushes `token` as an object key, and consumes the colon after it.
    unsafe fn key(&mut self, state: *mut lua_State, token: Token) -> Result<(), String> {
        if !matches!(token, Token::String) {
            return self.unexpected_token("object key string", &token);
        }
        // SAFETY: the open object has reserved a slot for its key.
        unsafe { self.push_string(state) };
        match self.next() {
            Token::Colon => Ok(()),
            other => self.unexpected_token("colon", &other),
        }
    }

    #[inline]
    fn next(&mut self) -> Token {
        while matches!(self.byte(0), b' ' | b'\t' | b'\n' | b'\r') {
            self.at += 1;
        }
        self.token_start = self.at;
        let single = match self.byte(0) {
            b'{' => Token::ObjectBegin,
            b'}' => Token::ObjectEnd,
            b'[' => Token::ArrayBegin,
            b']' => Token::ArrayEnd,
            b',' => Token::Comma,
            b':' => Token::Colon,
            0 => return Token::End,
            b'"' => return self.string(),
            b'-' | b'0'..=b'9' => {
                if !self.settings.decode_invalid && self.is_invalid_number() {
                    return self.error_token("invalid number");
                }
                return self.number();
            }
            _ => return self.literal(),
        };
        self.at += 1;
        single
    }

    fn error_token(&mut self, what: &'static str) -> Token {
        self.token_start = self.at;
        Token::Error(what)
    }

    fn literal(&mut self) -> Token {
        let literals =
            [(&b"true"[..], Token::Boolean(true)), (b"false", Token::Boolean(false)), (b"null", Token::Null)];
        for (word, token) in literals {
            if self.rest().starts_with(word) {
                self.at += word.len();
                return token;
            }
        }
        let numeric = matches!(self.byte(0), b'+' | b'i' | b'I' | b'n' | b'N');
        if numeric && self.settings.decode_invalid && self.is_invalid_number() {
            return self.number();
        }
        self.error_token("invalid token")
    }

    /// Whether the input is a number that C accepts but JSON does not.
    fn is_invalid_number(&self) -> bool {
        if self.byte(0) == b'+' {
            return true;
        }
        let start = usize::from(self.byte(0) == b'-');
        match self.byte(start) {
            b'0' => matches!(self.byte(start + 1), b'x' | b'X' | b'0'..=b'9'),
            b'1'..=b'9' => false,
            _ => {
                let word = self.rest().get(start..start + 3).unwrap_or_default();
                word.eq_ignore_ascii_case(b"inf") || word.eq_ignore_ascii_case(b"nan")
            }
        }
    }

    fn number(&mut self) -> Token {
        match decimal::read(self.rest()) {
            Some((number, length)) => {
                self.at += length;
                Token::Number(number)
            }
            None => self.error_token("invalid number"),
        }
    }

    fn string(&mut self) -> Token {
        self.at += 1;
        let rest = self.text.get(self.at..).unwrap_or_default();
        let length = rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0)).unwrap_or(rest.len());
        self.at += length;
        if self.byte(0) == b'"' {
            self.at += 1;
            self.plain = Some(&rest[..length]);
            return Token::String;
        }
        self.plain = None;
        self.buffer.clear();
        self.buffer.extend_from_slice(&rest[..length]);
        self.escaped_string()
    }

    /// Appends the remainder of a string to the buffer.
    fn escaped_string(&mut self) -> Token {
        loop {
            let byte = match self.byte(0) {
                b'"' => break,
                0 => return self.error_token("unexpected end of string"),
                b'\\' => {
                    let escaped = match self.byte(1) {
                        byte @ (b'"' | b'\\' | b'/') => byte,
                        b'b' => 8,
                        b't' => b'\t',
                        b'n' => b'\n',
                        b'f' => 12,
                        b'r' => b'\r',
                        b'u' => {
                            if !self.unicode_escape() {
                                return self.error_token("invalid unicode escape code");
                            }
                            continue;
                        }
                        _ => return self.error_token("invalid escape code"),
                    };
                    self.at += 1;
                    escaped
                }
                byte => byte,
            };
            self.buffer.push(byte);
            self.at += 1;
        }
        self.at += 1;
        Token::String
    }

    /// Consumes `\uXXXX`, or two such escapes for a surrogate pair.
    fn unicode_escape(&mut self) -> bool {
        let Some(high) = self.hexadecimal(2) else { return false };
        let (code, length) = if (0xd800..0xdc00).contains(&high) {
            let low = match (self.byte(6), self.byte(7)) {
                (b'\\', b'u') => self.hexadecimal(8),
                _ => None,
            };
            let Some(low) = low.filter(|low| (0xdc00..0xe000).contains(low)) else { return false };
            (0x10000 + ((high & 0x3ff) << 10) + (low & 0x3ff), 12)
        } else {
            (high, 6)
        };
        let Some(character) = char::from_u32(code) else { return false };
        self.buffer.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        self.at += length;
        true
    }

    fn hexadecimal(&self, ahead: usize) -> Option<u32> {
        (0..4)
            .try_fold(0, |code, index| Some((code << 4) | char::from(self.byte(ahead + index)).to_digit(16)?))
    }
}

/// Gives the table on top of the stack a metatable with [`ARRAY_MARK`]. Each array gets its own, because a
/// script could change a shared one for later scripts.
unsafe fn mark_as_array(state: *mut lua_State) {
    // SAFETY: stack space is reserved first.
    unsafe {
        luaL_checkstack_(state, 3, c"too many nested data structures".as_ptr());
        lua_createtable(state, 0, 1);
        push_bytes(state, ARRAY_MARK);
        lua_pushboolean(state, 1);
        lua_rawset(state, -3);
        lua_setmetatable(state, -2);
    }
}
