//! Records decoded values and then builds them on the Lua stack in one pass. Through `mlua`, each string,
//! table and entry would need one or two protected calls, which cost more than the decoding.
//!
//! Invariants: tables grow entry by entry as in the C libraries, so that `next` returns keys in the same
//! order. Input that cannot fit in Lua's memory limit is rejected while recording. This module does not
//! depend on the input format.

use super::native::Failure;
use mlua::ffi::*;
use mlua::{Lua, MultiValue, Value};
use std::ffi::c_int;

/// Each table entry uses at least 16 bytes of the scripts' memory limit.
const STEPS_MAX: usize = crate::server::script::sandbox::MEMORY_BYTES_MAX / 16;

#[derive(Clone, Copy, Debug)]
enum Step {
    Nil,
    /// The null pointer, as `cjson.null`.
    Null,
    Boolean(bool),
    Number(f64),
    /// A string of this length, taken from the next bytes of `texts`.
    Text(usize),
    /// An array; this many values follow.
    List(c_int),
    /// A map; this many pairs follow.
    Map(c_int),
}

#[derive(Debug, Default)]
pub struct ValueBuilder {
    steps: Vec<Step>,
    texts: Vec<u8>,
}

/// Position of a table whose length is not known yet.
#[derive(Clone, Copy, Debug)]
pub struct TableHandle(usize);

impl ValueBuilder {
    fn put(&mut self, step: Step) -> Result<TableHandle, Failure> {
        if self.steps.len() >= STEPS_MAX {
            return Err(Failure::Bare("not enough memory".to_owned()));
        }
        self.steps.push(step);
        Ok(TableHandle(self.steps.len() - 1))
    }

    pub fn nil(&mut self) -> Result<(), Failure> {
        self.put(Step::Nil).map(drop)
    }

    pub fn null(&mut self) -> Result<(), Failure> {
        self.put(Step::Null).map(drop)
    }

    pub fn boolean(&mut self, value: bool) -> Result<(), Failure> {
        self.put(Step::Boolean(value)).map(drop)
    }

    pub fn number(&mut self, value: f64) -> Result<(), Failure> {
        self.put(Step::Number(value)).map(drop)
    }

    pub fn text(&mut self, text: &[u8]) -> Result<(), Failure> {
        self.texts.extend_from_slice(text);
        self.put(Step::Text(text.len())).map(drop)
    }

    /// Starts an array. Its values follow.
    pub fn list(&mut self) -> Result<TableHandle, Failure> {
        self.put(Step::List(0))
    }

    /// Starts a map. Its keys and values follow alternately.
    pub fn map(&mut self) -> Result<TableHandle, Failure> {
        self.put(Step::Map(0))
    }

    /// Sets a table's entry count.
    pub fn close(&mut self, place: TableHandle, entries: usize) {
        let entries = c_int::try_from(entries).unwrap_or(c_int::MAX);
        if let Some(Step::List(count) | Step::Map(count)) = self.steps.get_mut(place.0) {
            *count = entries;
        }
    }

    /// Builds all top-level values, in order.
    pub fn make(&self, lua: &Lua) -> mlua::Result<MultiValue> {
        // SAFETY: the pushed values become the results. The closure owns nothing whose destructor a Lua error
        // could skip.
        unsafe {
            lua.exec_raw((), |state| {
                let (mut steps, mut texts) = (self.steps.as_slice(), self.texts.as_slice());
                while !steps.is_empty() {
                    push(state, &mut steps, &mut texts);
                }
            })
        }
    }

    /// Builds the single top-level value.
    pub fn make_one(&self, lua: &Lua) -> mlua::Result<Value> {
        Ok(self.make(lua)?.pop_front().unwrap_or(Value::Nil))
    }
}

/// Recurses once per nesting level. The decoders limit the depth.
unsafe fn push(state: *mut lua_State, steps: &mut &[Step], texts: &mut &[u8]) {
    // SAFETY: stack space for a table, a key and a value is reserved first, and Lua copies every string.
    unsafe {
        luaL_checkstack(state, 4, c"too many values at once".as_ptr());
        let Some((step, rest)) = steps.split_first() else { return lua_pushnil(state) };
        *steps = rest;
        match *step {
            Step::Nil => lua_pushnil(state),
            Step::Null => lua_pushlightuserdata(state, std::ptr::null_mut()),
            Step::Boolean(value) => lua_pushboolean(state, value.into()),
            Step::Number(value) => lua_pushnumber(state, value),
            Step::Text(length) => {
                let (text, rest) = texts.split_at_checked(length).unwrap_or((texts, &[]));
                *texts = rest;
                lua_pushlstring(state, text.as_ptr().cast(), text.len());
            }
            Step::List(count) => {
                lua_createtable(state, 0, 0);
                for index in 1..=count {
                    push(state, steps, texts);
                    lua_rawseti(state, -2, index.into());
                }
            }
            Step::Map(count) => {
                lua_createtable(state, 0, 0);
                for _ in 0..count {
                    push(state, steps, texts);
                    push(state, steps, texts);
                    lua_rawset(state, -3);
                }
            }
        }
    }
}
