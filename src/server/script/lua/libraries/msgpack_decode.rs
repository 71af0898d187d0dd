//! Decodes MessagePack into Lua values. Open tables are kept on an explicit stack instead of using recursion,
//! with the same depth limit and errors as the C library.

use super::STACK_SLOTS;
use super::builder::ValueBuilder;
use super::native::{Arguments, Failure, message};
use mlua::{Lua, MultiValue, Value};

pub fn unpack(lua: &Lua, arguments: &Arguments<'_>) -> Result<MultiValue, Failure> {
    // In the C library, extra arguments occupy stack slots alongside the results.
    unpack_some(lua, arguments, 0, 0, arguments.len())
}

pub fn unpack_one(lua: &Lua, arguments: &Arguments<'_>) -> Result<MultiValue, Failure> {
    let offset = arguments.integer_or(2, 0)?;
    unpack_some(lua, arguments, 1, offset, 1)
}

pub fn unpack_limit(lua: &Lua, arguments: &Arguments<'_>) -> Result<MultiValue, Failure> {
    let limit = arguments.integer(2)?;
    let offset = arguments.integer_or(3, 0)?;
    unpack_some(lua, arguments, limit, offset, 1)
}

fn unpack_some(
    lua: &Lua,
    arguments: &Arguments<'_>,
    limit: i64,
    offset: i64,
    slots: usize,
) -> Result<MultiValue, Failure> {
    let all = limit == 0 && offset == 0;
    let data = arguments.string(1)?;
    let data = data.as_bytes();
    let length = data.len();
    if offset < 0 || limit < 0 {
        return message(format!(
            "Invalid request to unpack with offset of {} and limit of {}.",
            offset as i32, length as i32
        ));
    }
    let start = usize::try_from(offset).unwrap_or(usize::MAX);
    let Some(rest) = data.get(start..) else {
        return message(format!(
            "Start offset {} greater than input length {}.",
            offset as i32, length as i32
        ));
    };
    let limit = if all { i64::from(i32::MAX) } else { i64::from(limit as i32) };
    let limit = usize::try_from(limit).unwrap_or(0);
    let mut reader = Reader { rest, slots, builder: ValueBuilder::default() };
    let mut count = 0;
    while !reader.rest.is_empty() && count < limit {
        reader.value()?;
        reader.slots += 1;
        count += 1;
    }
    let mut results = reader.builder.make(lua)?;
    if !all {
        let at = if reader.rest.is_empty() { -1 } else { (length - reader.rest.len()) as i64 };
        results.push_front(Value::Integer(at));
    }
    Ok(results)
}

struct Reader<'a> {
    rest: &'a [u8],
    /// Stack slots that the C library would be using.
    slots: usize,
    builder: ValueBuilder,
}

/// A table whose contents are being read.
struct Open {
    left: usize,
    is_array: bool,
    /// For a map: a key has been read and its value comes next.
    has_key: bool,
    /// The error for a key that Lua rejects. The C library reports it only after reading the value.
    key_fault: Option<&'static str>,
}

/// The item that a type marker introduces.
enum Item<'a> {
    Nil,
    Boolean(bool),
    Number(f64),
    Text(&'a [u8]),
    Array(usize),
    Map(usize),
}

impl<'a> Reader<'a> {
    /// Decodes one complete value. It restores `slots`; the caller counts the result's slot.
    fn value(&mut self) -> Result<(), Failure> {
        let base = self.slots;
        let mut open: Vec<Open> = Vec::new();
        loop {
            let found = self.read_item()?;
            let mut key_fault = match found {
                Item::Nil => Some("table index is nil"),
                Item::Number(number) if number.is_nan() => Some("table index is NaN"),
                _ => None,
            };
            let mut is_complete = true;
            match found {
                Item::Nil => self.builder.nil()?,
                Item::Boolean(value) => self.builder.boolean(value)?,
                Item::Number(value) => self.builder.number(value)?,
                Item::Text(text) => self.builder.text(text)?,
                Item::Array(count) | Item::Map(count) => {
                    let is_array = matches!(found, Item::Array(_));
                    let place = if is_array { self.builder.list()? } else { self.builder.map()? };
                    self.builder.close(place, count);
                    self.slots += 1;
                    if is_array && self.slots + 1 > STACK_SLOTS {
                        return message("stack overflow (in function mp_decode_to_lua_array)");
                    }
                    open.push(Open { left: count, is_array, has_key: false, key_fault: None });
                    is_complete = false;
                }
            }
            // A completed value may also complete its enclosing tables.
            loop {
                let Some(top) = open.last_mut() else {
                    self.slots = base;
                    return Ok(());
                };
                if is_complete && !top.is_array && !top.has_key {
                    (top.has_key, top.key_fault) = (true, key_fault);
                    self.slots += 1;
                } else if is_complete {
                    if let Some(fault) = top.key_fault {
                        return Err(Failure::Bare(fault.to_owned()));
                    }
                    top.has_key = false;
                    top.left -= 1;
                    self.slots -= 1;
                }
                if top.left > 0 {
                    // The C library pushes an element's index before it reads the element.
                    self.slots += usize::from(top.is_array);
                    break;
                }
                open.pop();
                self.slots -= 1;
                (is_complete, key_fault) = (true, None);
            }
        }
    }

    fn read_item(&mut self) -> Result<Item<'a>, Failure> {
        let mark = *self.peek(1)?.first().unwrap_or(&0);
        if self.slots + 1 > STACK_SLOTS {
            return message(
                "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)",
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
            _ => return message("Bad data format in input."),
        })
    }

    fn peek(&self, count: usize) -> Result<&'a [u8], Failure> {
        match self.rest.get(..count) {
            Some(bytes) => Ok(bytes),
            None => message("Missing bytes in input."),
        }
    }

    fn take(&mut self, count: usize) -> Result<&'a [u8], Failure> {
        let bytes = self.peek(count)?;
        self.rest = self.rest.get(count..).unwrap_or_default();
        Ok(bytes)
    }

    /// Consumes the marker and the big-endian number after it.
    fn unsigned(&mut self, bytes: usize) -> Result<u64, Failure> {
        let number = self.length(bytes)? as u64;
        self.take(1 + bytes)?;
        Ok(number)
    }

    /// Peeks at the big-endian number after the marker.
    fn length(&self, bytes: usize) -> Result<usize, Failure> {
        let found = self.peek(1 + bytes)?.get(1..).unwrap_or_default();
        Ok(found.iter().fold(0, |number, byte| (number << 8) | usize::from(*byte)))
    }

    fn string(&mut self, head: usize, length: usize) -> Result<Item<'a>, Failure> {
        Ok(Item::Text(self.take(head + length)?.get(head..).unwrap_or_default()))
    }
}

fn integer(number: i64) -> Item<'static> {
    Item::Number(number as f64)
}
