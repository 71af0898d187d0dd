//! `cjson`, compatible with lua-cjson 2.1.0 as configured in Redis. Settings are per table: `cjson.new()`
//! creates a table with its own settings.
//!
//! Every function is a C closure. Upvalue 1 is the state's buffers, and upvalue 2 is the table's settings.

use super::super::stack::{push_bytes, string_argument};
use super::buffers::{self, Buffers};
use super::native::{finish, to_signed};
use super::{json_decode, json_encode};
use mlua::ffi::*;
use mlua::{Lua, Table};
use std::ffi::{CStr, c_char, c_int};
use std::ptr::null;

/// A table whose metatable has this field is encoded as an array, even if it is empty.
pub(crate) const ARRAY_MARK: &[u8] = b"__is_cjson_array";

/// How to encode NaN and infinity, which JSON cannot represent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Invalid {
    Refuse,
    Write,
    Null,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    /// Whether an excessively sparse array is written as an object rather than refused.
    pub sparse_convert: bool,
    /// Maximum ratio of an array's length to its number of entries; 0 means unlimited.
    pub sparse_ratio: i32,
    /// An array no longer than this never counts as excessively sparse.
    pub sparse_safe: i32,
    pub encode_depth_max: i32,
    pub decode_depth_max: i32,
    pub encode_invalid: Invalid,
    pub decode_invalid: bool,
    /// Whether decoded arrays get a metatable with [`ARRAY_MARK`].
    pub marks_arrays: bool,
    pub keep_buffer: bool,
    /// Significant digits of a number.
    pub precision: i32,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            sparse_convert: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth_max: 1000,
            decode_depth_max: 1000,
            encode_invalid: Invalid::Refuse,
            decode_invalid: true,
            marks_arrays: false,
            keep_buffer: true,
            precision: 14,
        }
    }
}

const FUNCTIONS: [(&CStr, lua_CFunction); 11] = [
    (c"encode", encode),
    (c"decode", decode),
    (c"encode_sparse_array", encode_sparse_array),
    (c"encode_max_depth", encode_max_depth),
    (c"decode_max_depth", decode_max_depth),
    (c"encode_number_precision", encode_number_precision),
    (c"encode_keep_buffer", encode_keep_buffer),
    (c"decode_invalid_numbers", decode_invalid_numbers),
    (c"decode_array_with_array_mt", decode_array_with_array_mt),
    (c"encode_invalid_numbers", encode_invalid_numbers),
    (c"new", new),
];

pub(crate) fn table(lua: &Lua) -> mlua::Result<Table> {
    super::super::closure(lua, new, Buffers::upvalue(lua))?.call(())
}

/// Needs only upvalue 1.
unsafe extern "C-unwind" fn new(state: *mut lua_State) -> c_int {
    // SAFETY: Lua aligns userdata for any C value, and settings need no dropping.
    unsafe {
        lua_settop(state, 0);
        lua_newuserdata(state, size_of::<Settings>()).cast::<Settings>().write(Settings::default());
        lua_newtable(state);
        for (name, function) in FUNCTIONS {
            lua_pushvalue(state, lua_upvalueindex(1));
            lua_pushvalue(state, 1);
            lua_pushcclosure(state, function, 2);
            lua_setfield(state, 2, name.as_ptr());
        }
        lua_pushlightuserdata(state, std::ptr::null_mut());
        lua_setfield(state, 2, c"null".as_ptr());
        for (name, text) in [(c"_NAME", b"cjson"), (c"_VERSION", b"2.1.0")] {
            push_bytes(state, text);
            lua_setfield(state, 2, name.as_ptr());
        }
        1
    }
}

/// The settings of the running function. Raises an error if it has more than `arguments` arguments, and
/// otherwise pads them with nil, so that results are not mistaken for them.
unsafe fn settings<'a>(state: *mut lua_State, arguments: c_int) -> &'a mut Settings {
    // SAFETY: upvalue 2 is the userdata that `new` initialized. No caller runs script code while it holds
    // the reference.
    unsafe {
        if lua_gettop(state) > arguments {
            luaL_argerror(state, arguments + 1, c"found too many arguments".as_ptr());
        }
        lua_settop(state, arguments);
        &mut *lua_touserdata(state, lua_upvalueindex(2)).cast::<Settings>()
    }
}

unsafe fn require_one_argument(state: *mut lua_State) {
    // SAFETY: stack operations only.
    unsafe {
        if lua_gettop(state) != 1 {
            luaL_argerror(state, 1, c"expected 1 argument".as_ptr());
        }
    }
}

unsafe extern "C-unwind" fn encode(state: *mut lua_State) -> c_int {
    // SAFETY: the encoder reads tables without metamethods.
    unsafe {
        require_one_argument(state);
        finish(state, json_encode::encode(state, settings(state, 1), buffers::borrow(state)))
    }
}

unsafe extern "C-unwind" fn decode(state: *mut lua_State) -> c_int {
    // SAFETY: the text stays at index 1, and the decoder fills tables without metamethods.
    unsafe {
        require_one_argument(state);
        let text = string_argument(state, 1);
        finish(state, json_decode::decode(state, settings(state, 1), text, buffers::borrow(state)))
    }
}

/// Options that precede a rejected one stay applied, as in the C library.
unsafe extern "C-unwind" fn encode_sparse_array(state: *mut lua_State) -> c_int {
    // SAFETY: this is a function of the table.
    unsafe {
        let settings = settings(state, 3);
        switch(state, &mut settings.sparse_convert)
            + integer(state, 2, &mut settings.sparse_ratio, 0, i32::MAX)
            + integer(state, 3, &mut settings.sparse_safe, 0, i32::MAX)
    }
}

unsafe extern "C-unwind" fn encode_max_depth(state: *mut lua_State) -> c_int {
    // SAFETY: this is a function of the table.
    unsafe { integer(state, 1, &mut settings(state, 1).encode_depth_max, 1, i32::MAX) }
}

unsafe extern "C-unwind" fn decode_max_depth(state: *mut lua_State) -> c_int {
    // SAFETY: this is a function of the table.
    unsafe { integer(state, 1, &mut settings(state, 1).decode_depth_max, 1, i32::MAX) }
}

unsafe extern "C-unwind" fn encode_number_precision(state: *mut lua_State) -> c_int {
    // SAFETY: this is a function of the table.
    unsafe { integer(state, 1, &mut settings(state, 1).precision, 1, 14) }
}

unsafe extern "C-unwind" fn encode_keep_buffer(state: *mut lua_State) -> c_int {
    // SAFETY: this is a function of the table.
    unsafe { switch(state, &mut settings(state, 1).keep_buffer) }
}

unsafe extern "C-unwind" fn decode_invalid_numbers(state: *mut lua_State) -> c_int {
    // SAFETY: this is a function of the table.
    unsafe { switch(state, &mut settings(state, 1).decode_invalid) }
}

unsafe extern "C-unwind" fn decode_array_with_array_mt(state: *mut lua_State) -> c_int {
    // SAFETY: this is a function of the table.
    unsafe { switch(state, &mut settings(state, 1).marks_arrays) }
}

unsafe extern "C-unwind" fn encode_invalid_numbers(state: *mut lua_State) -> c_int {
    // SAFETY: this is a function of the table, and the list ends with a null pointer.
    unsafe {
        let setting = &mut settings(state, 1).encode_invalid;
        match choice(state, &[c"off".as_ptr(), c"on".as_ptr(), c"null".as_ptr(), null()]) {
            Some(0) => *setting = Invalid::Refuse,
            Some(1) => *setting = Invalid::Write,
            Some(_) => *setting = Invalid::Null,
            None => {}
        }
        match *setting {
            Invalid::Null => push_bytes(state, b"null"),
            other => lua_pushboolean(state, (other == Invalid::Write).into()),
        }
        1
    }
}

/// The position of argument 1 in `names`, which ends with a null pointer. False is 0 and true is 1.
unsafe fn choice(state: *mut lua_State, names: &[*const c_char]) -> Option<c_int> {
    // SAFETY: guaranteed by the caller.
    unsafe {
        match lua_type(state, 1) {
            LUA_TNIL => None,
            LUA_TBOOLEAN => Some(lua_toboolean(state, 1)),
            _ => Some(luaL_checkoption(state, 1, null(), names.as_ptr())),
        }
    }
}

/// Applies argument 1 unless it is nil, and pushes the setting. Returns the number of values pushed.
unsafe fn switch(state: *mut lua_State, setting: &mut bool) -> c_int {
    // SAFETY: the list ends with a null pointer.
    unsafe {
        if let Some(position) = choice(state, &[c"off".as_ptr(), c"on".as_ptr(), null()]) {
            *setting = position != 0;
        }
        lua_pushboolean(state, (*setting).into());
        1
    }
}

/// Like [`switch`], for the integer argument at `position`.
unsafe fn integer(state: *mut lua_State, position: c_int, setting: &mut i32, least: i32, most: i32) -> c_int {
    // SAFETY: the format matches its arguments.
    unsafe {
        if lua_type(state, position) != LUA_TNIL {
            // Truncate to a C `int`. As in the C library, the error always names argument 1.
            let value = to_signed(luaL_checknumber(state, position)) as i32;
            if !(least..=most).contains(&value) {
                let text =
                    lua_pushfstring(state, c"expected integer between %d and %d".as_ptr(), least, most);
                luaL_argerror(state, 1, text);
            }
            *setting = value;
        }
        lua_pushnumber(state, f64::from(*setting));
        1
    }
}
