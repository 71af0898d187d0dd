//! Decodes JSON into Lua values: null becomes the null pointer and arrays are indexed from 1. It accepts the
//! same input as the C library (which stops at the first NUL byte) and returns the same errors. Open tables
//! are kept on an explicit stack instead of using recursion.

use super::STACK_SLOTS;
use super::builder::{TableHandle, ValueBuilder};
use super::json::Settings;
use super::native::{Failure, message};
use crate::stdx::c_number;
use mlua::{Lua, Value};

#[derive(Clone, Debug, PartialEq)]
enum Token {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    /// Its text is in the reader's buffer.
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

/// A table being decoded: its position in the builder and its entry count so far.
struct Open {
    place: TableHandle,
    entries: usize,
    is_array: bool,
}

pub fn decode(settings: &Settings, lua: &Lua, text: &[u8]) -> Result<Value, Failure> {
    if text.len() >= 2 && (text.first() == Some(&0) || text.get(1) == Some(&0)) {
        return message("JSON parser does not support UTF-16 or UTF-32");
    }
    let mut reader = Reader {
        settings,
        text,
        at: 0,
        token_start: 0,
        buffer: Vec::new(),
        builder: ValueBuilder::default(),
    };
    reader.document()?;
    match reader.next() {
        Token::End => Ok(reader.builder.make_one(lua)?),
        other => reader.unexpected_token("the end", &other),
    }
}

struct Reader<'a> {
    settings: &'a Settings,
    text: &'a [u8],
    at: usize,
    /// Offset where the last token started, or where its error was found.
    token_start: usize,
    buffer: Vec<u8>,
    builder: ValueBuilder,
}

impl Reader<'_> {
    fn document(&mut self) -> Result<(), Failure> {
        let mut open: Vec<Open> = Vec::new();
        // Stack slots that the C library would use: the argument, plus those of each open table.
        let mut slots = 1;
        let mut token = self.next();
        loop {
            match token {
                Token::String => self.builder.text(&self.buffer)?,
                Token::Number(number) => self.builder.number(number)?,
                Token::Boolean(value) => self.builder.boolean(value)?,
                Token::Null => self.builder.null()?,
                Token::ArrayBegin => {
                    self.descend(open.len() + 1, slots + 2)?;
                    let place = self.builder.list()?;
                    token = self.next();
                    if token != Token::ArrayEnd {
                        slots += 1;
                        open.push(Open { place, entries: 0, is_array: true });
                        continue;
                    }
                }
                Token::ObjectBegin => {
                    self.descend(open.len() + 1, slots + 3)?;
                    let place = self.builder.map()?;
                    token = self.next();
                    if token != Token::ObjectEnd {
                        self.key(&token)?;
                        slots += 2;
                        open.push(Open { place, entries: 0, is_array: false });
                        token = self.next();
                        continue;
                    }
                }
                other => return self.unexpected_token("value", &other),
            }
            // A completed value may also complete its enclosing tables.
            loop {
                let Some(top) = open.last_mut() else { return Ok(()) };
                top.entries += 1;
                let is_array = top.is_array;
                token = self.next();
                match token {
                    Token::Comma => {
                        token = self.next();
                        if !is_array {
                            self.key(&token)?;
                            token = self.next();
                        }
                        break;
                    }
                    Token::ArrayEnd if is_array => slots -= 1,
                    Token::ObjectEnd if !is_array => slots -= 2,
                    other if is_array => return self.unexpected_token("comma or array end", &other),
                    other => return self.unexpected_token("comma or object end", &other),
                }
                if let Some(done) = open.pop() {
                    self.builder.close(done.place, done.entries);
                }
            }
        }
    }

    /// The byte at offset `ahead` from the current position; 0 past the end, as in a C string.
    fn byte(&self, ahead: usize) -> u8 {
        self.text.get(self.at + ahead).copied().unwrap_or(0)
    }

    fn rest(&self) -> &[u8] {
        self.text.get(self.at..).unwrap_or_default()
    }

    fn unexpected_token<T>(&self, expected: &str, found: &Token) -> Result<T, Failure> {
        message(format!(
            "Expected {expected} but found {} at character {}",
            found.name(),
            self.token_start + 1
        ))
    }

    fn descend(&self, depth: usize, slots: usize) -> Result<(), Failure> {
        let allowed = usize::try_from(self.settings.decode_depth_max).unwrap_or(0);
        if depth <= allowed && slots <= STACK_SLOTS {
            return Ok(());
        }
        message(format!("Found too many nested data structures ({depth}) at character {}", self.at))
    }

    /// Consumes `token` as an object key, and the colon after it.
    fn key(&mut self, token: &Token) -> Result<(), Failure> {
        if *token != Token::String {
            return self.unexpected_token("object key string", token);
        }
        self.builder.text(&self.buffer)?;
        match self.next() {
            Token::Colon => Ok(()),
            other => self.unexpected_token("colon", &other),
        }
    }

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
        match c_number::leading_f64(self.rest()) {
            Some((number, length)) => {
                self.at += length;
                Token::Number(number)
            }
            None => self.error_token("invalid number"),
        }
    }

    fn string(&mut self) -> Token {
        self.buffer.clear();
        self.at += 1;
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
