//! Converts Lua values to replies, following Redis's rules for RESP2 and RESP3. `exchange` does the reverse.
//!
//! Tables are traversed on the Lua stack, because `mlua` can hold only a few thousand values at a time and a
//! reply may have millions. As in `native`, a function that can raise a Lua error must own nothing that needs
//! dropping.

#![allow(unsafe_code, reason = "calls Lua's C API")]

use super::lua::closure;
use super::lua::libraries::native::text_at;
use super::lua::stack::string_at;
use crate::base::resp::{Protocol, Writer};
use mlua::ffi::*;
use mlua::{Function, Lua};
use std::borrow::Cow;
use std::ffi::c_int;

/// Maximum table nesting in a reply. Needed because a table may contain itself.
const DEPTH_MAX: usize = 1000;
/// Maximum Lua stack slots used per nesting level.
const SLOTS: c_int = 6;

/// The table fields that select a reply type. Their names are upvalues of the reply writer, in this order, so
/// that a lookup does not have to hash them.
#[derive(Clone, Copy)]
enum Field {
    Error = 1,
    Status,
    Double,
    Map,
    Set,
    BigNumber,
    Verbatim,
    VerbatimText,
    VerbatimFormat,
    IsCounted,
}

/// Creates the C function that [`pop_reply`] calls for a table.
pub(super) fn reply_writer(lua: &Lua) -> mlua::Result<Function> {
    let names = (
        "err",
        "ok",
        "double",
        "map",
        "set",
        "big_number",
        "verbatim_string",
        "string",
        "format",
        "ignore_error_stats_update",
    );
    closure(lua, write_result, names)
}

/// The arguments and the result of the reply writer.
struct Conversion<'a, 'out> {
    script: Protocol,
    out: &'a mut Writer<'out>,
    is_new_error: bool,
}

/// Pops a script's return value and writes it as a reply. `script` is the protocol that the script chose with
/// `redis.setresp`. Returns whether the reply is an error that the statistics do not include yet.
///
/// # Safety
/// The stack has a value and two free slots, and `writer` is the registry reference of a [`reply_writer`].
pub(super) unsafe fn pop_reply(
    state: *mut lua_State,
    writer: c_int,
    script: Protocol,
    out: &mut Writer<'_>,
) -> bool {
    // SAFETY: only a table can make Lua allocate, so only a table needs a protected call. The writer uses the
    // pointer only until it returns, and its only error is Lua's out-of-memory message.
    unsafe {
        let kind = lua_type(state, -1);
        if kind != LUA_TTABLE {
            write_scalar(state, kind, script, out);
            lua_pop(state, 1);
            return false;
        }
        let mark = out.len();
        let mut conversion = Conversion { script, out, is_new_error: false };
        lua_rawgeti_(state, LUA_REGISTRYINDEX, writer);
        lua_pushlightuserdata(state, (&raw mut conversion).cast());
        lua_pushvalue(state, -3);
        if lua_pcall(state, 2, 0, 0) != LUA_OK {
            conversion.out.truncate(mark);
            conversion
                .out
                .error(&format!("ERR {}", String::from_utf8_lossy(text(state).unwrap_or_default())));
            conversion.is_new_error = true;
            lua_pop(state, 1);
        }
        lua_pop(state, 1);
        conversion.is_new_error
    }
}

/// Takes a pointer to a [`Conversion`] and a table.
unsafe extern "C-unwind" fn write_result(state: *mut lua_State) -> c_int {
    // SAFETY: `pop_reply` passes both. Nothing here owns a value at any point where Lua may raise an error.
    unsafe {
        let conversion = &mut *lua_touserdata(state, 1).cast::<Conversion<'_, '_>>();
        let mark = conversion.out.len();
        write_table(state, conversion.script, conversion.out, 0);
        if conversion.out.since(mark).starts_with(b"-") {
            push_field(state, Field::IsCounted);
            conversion.is_new_error = lua_type(state, -1) != LUA_TBOOLEAN || lua_toboolean(state, -1) == 0;
        }
        0
    }
}

/// Writes the value on top of the stack without popping it.
unsafe fn write(state: *mut lua_State, script: Protocol, out: &mut Writer<'_>, depth: usize) {
    // SAFETY: stack space for one nesting level is reserved first, and nothing here changes the value.
    unsafe {
        let kind = lua_type(state, -1);
        if depth > DEPTH_MAX || (kind == LUA_TTABLE && lua_checkstack(state, SLOTS) == 0) {
            out.error("ERR reached lua stack limit");
        } else if kind == LUA_TTABLE {
            write_table(state, script, out, depth);
        } else {
            write_scalar(state, kind, script, out);
        }
    }
}

/// Writes the value on top of the stack, which has the type `kind` and is not a table. Raises no error.
unsafe fn write_scalar(state: *mut lua_State, kind: c_int, script: Protocol, out: &mut Writer<'_>) {
    // SAFETY: the value is read in place.
    unsafe {
        let is_true = || lua_toboolean(state, -1) != 0;
        match kind {
            LUA_TSTRING => out.bulk(string_at(state, -1)),
            LUA_TBOOLEAN if script == Protocol::Resp3 => out.boolean(is_true()),
            LUA_TBOOLEAN if is_true() => out.integer(1),
            LUA_TNUMBER => out.integer(truncate_to_i64(lua_tonumber(state, -1))),
            _ => out.null(),
        }
    }
}

/// Converts like a C cast on x86: out-of-range values become `i64::MIN`.
fn truncate_to_i64(value: f64) -> i64 {
    const LIMIT: f64 = 9_223_372_036_854_775_808.0;
    if (-LIMIT..LIMIT).contains(&value) { value as i64 } else { i64::MIN }
}

/// The string on top of the stack. The slice is valid while the string stays there.
unsafe fn text<'a>(state: *mut lua_State) -> Option<&'a [u8]> {
    // SAFETY: the caller keeps the value on the stack.
    unsafe { text_at(state, -1) }
}

/// Pushes a field of the table on top of the stack.
unsafe fn push_field(state: *mut lua_State, field: Field) {
    // SAFETY: the running function is the reply writer.
    unsafe {
        lua_pushvalue(state, lua_upvalueindex(field as c_int));
        lua_rawget_(state, -2);
    }
}

/// Writes the table on top of the stack without popping it. Redis's special fields (`err`, `ok`, `map`, ...)
/// select the reply type.
unsafe fn write_table(state: *mut lua_State, script: Protocol, out: &mut Writer<'_>, depth: usize) {
    // SAFETY: each field is popped before the next one is read.
    unsafe {
        for (field, kind) in [(Field::Error, b'-'), (Field::Status, b'+')] {
            push_field(state, field);
            let line = text(state).map(|line| write_line(kind, line, out));
            lua_pop(state, 1);
            if line.is_some() {
                return;
            }
        }
        push_field(state, Field::Double);
        let double = (lua_type(state, -1) == LUA_TNUMBER).then(|| lua_tonumber(state, -1));
        lua_pop(state, 1);
        if let Some(value) = double {
            return out.double(value);
        }
        for (field, is_map) in [(Field::Map, true), (Field::Set, false)] {
            push_field(state, field);
            let found = lua_type(state, -1) == LUA_TTABLE;
            if found {
                write_pairs(state, is_map, script, out, depth);
            }
            lua_pop(state, 1);
            if found {
                return;
            }
        }
        push_field(state, Field::BigNumber);
        let digits = text(state).map(|digits| match out.protocol() {
            Protocol::Resp3 => write_line(b'(', digits, out),
            Protocol::Resp2 => out.bulk(&without_line_breaks(digits)),
        });
        lua_pop(state, 1);
        if digits.is_some() || write_verbatim(state, out) {
            return;
        }
        write_list(state, script, out, depth);
    }
}

/// Writes the table on top of the stack as a map, or its keys as a set.
unsafe fn write_pairs(
    state: *mut lua_State,
    is_map: bool,
    script: Protocol,
    out: &mut Writer<'_>,
    depth: usize,
) {
    // SAFETY: the table does not change between the two traversals, and keys are written from copies.
    unsafe {
        let mut count = 0;
        lua_pushnil(state);
        while lua_next(state, -2) != 0 {
            count += 1;
            lua_pop(state, 1);
        }
        if is_map {
            out.map(count);
        } else {
            out.set(count);
        }
        lua_pushnil(state);
        while lua_next(state, -2) != 0 {
            lua_pushvalue(state, -2);
            write(state, script, out, depth + 1);
            lua_pop(state, 1);
            if is_map {
                write(state, script, out, depth + 1);
            }
            lua_pop(state, 1);
        }
    }
}

/// Writes the elements from index 1 up to the first nil.
unsafe fn write_list(state: *mut lua_State, script: Protocol, out: &mut Writer<'_>, depth: usize) {
    // SAFETY: stack operations only.
    unsafe {
        let mut count: c_int = 0;
        while count < c_int::MAX {
            lua_rawgeti_(state, -1, count + 1);
            let kind = lua_type(state, -1);
            lua_pop(state, 1);
            if kind == LUA_TNIL {
                break;
            }
            count += 1;
        }
        out.array(usize::try_from(count).unwrap_or(0));
        for index in 1..=count {
            lua_rawgeti_(state, -1, index);
            write(state, script, out, depth + 1);
            lua_pop(state, 1);
        }
    }
}

fn without_line_breaks(text: &[u8]) -> Cow<'_, [u8]> {
    let is_break = |byte: &u8| matches!(byte, b'\r' | b'\n');
    if !text.iter().any(is_break) {
        return Cow::Borrowed(text);
    }
    Cow::Owned(text.iter().map(|byte| if is_break(byte) { b' ' } else { *byte }).collect())
}

fn write_line(kind: u8, text: &[u8], out: &mut Writer<'_>) {
    out.raw(&[kind]);
    out.raw(&without_line_breaks(text));
    out.raw(b"\r\n");
}

/// Writes the table on top of the stack if it is a verbatim string, and returns whether it was.
unsafe fn write_verbatim(state: *mut lua_State, out: &mut Writer<'_>) -> bool {
    // SAFETY: both strings are on the stack until they are written.
    unsafe {
        let top = lua_gettop(state);
        push_field(state, Field::Verbatim);
        let mut found = false;
        if lua_type(state, -1) == LUA_TTABLE {
            push_field(state, Field::VerbatimText);
            let string = text(state);
            lua_pushvalue(state, -2);
            push_field(state, Field::VerbatimFormat);
            if let (Some(string), Some(format)) = (string, text(state)) {
                let mut format_code = [b' '; 3];
                for (to, from) in format_code.iter_mut().zip(format) {
                    *to = *from;
                }
                out.verbatim(format_code, string);
                found = true;
            }
        }
        lua_settop(state, top);
        found
    }
}

#[cfg(test)]
mod tests {
    use super::super::exchange::value;
    use super::*;
    use crate::base::stdx::number::format_f64;
    use mlua::Value;

    fn to_reply(lua: &Lua, value: &Value, script: Protocol, out: &mut Writer<'_>) {
        let writer = lua.create_registry_value(reply_writer(lua).unwrap()).unwrap();
        // SAFETY: the value is on top of the stack.
        unsafe {
            lua.exec_raw::<()>(value, |state| {
                pop_reply(state, writer.id(), script, out);
            })
        }
        .unwrap();
    }

    #[test]
    fn numbers_have_all_their_digits() {
        let cases = [
            (3.0, "3"),
            (3.5, "3.5"),
            (0.1, "0.10000000000000001"),
            (1e20, "1e+20"),
            (1e16, "10000000000000000"),
            (1.5e-7, "1.4999999999999999e-07"),
            (-0.0, "-0"),
            (123_456_789.125, "123456789.125"),
            (f64::INFINITY, "inf"),
        ];
        for (value, text) in cases {
            assert_eq!(format_f64(value), text);
        }
    }

    #[test]
    fn replies_become_values_and_values_replies() {
        let lua = Lua::new();
        let cases: &[(&[u8], &[u8])] = &[
            (b"$3\r\nabc\r\n", b"$3\r\nabc\r\n"),
            (b"$-1\r\n", b"$-1\r\n"),
            (b":5\r\n", b":5\r\n"),
            (b"+OK\r\n", b"+OK\r\n"),
            (b"-ERR x\r\n", b"-ERR x\r\n"),
            (b"*2\r\n:1\r\n*1\r\n$1\r\na\r\n", b"*2\r\n:1\r\n*1\r\n$1\r\na\r\n"),
            (b"%1\r\n+a\r\n:1\r\n", b"*2\r\n+a\r\n:1\r\n"),
            (b",1.5\r\n", b"$3\r\n1.5\r\n"),
            (b"#t\r\n", b":1\r\n"),
            (b"_\r\n", b"$-1\r\n"),
            (b"=7\r\ntxt:abc\r\n", b"$3\r\nabc\r\n"),
        ];
        for (reply, back) in cases {
            let value = value(&lua, reply);
            let mut out = Vec::new();
            to_reply(&lua, &value, Protocol::Resp2, &mut Writer::new(&mut out, Protocol::Resp2));
            assert_eq!(out, *back, "{}", String::from_utf8_lossy(reply));
        }
    }

    /// `mlua` can hold only 8000 values; longer replies must not be silently truncated.
    #[test]
    fn long_replies_are_not_truncated() {
        let lua = Lua::new();
        let cases = [
            ("local t = {} for i = 1, 30000 do t[i] = 'v' .. i end return t", 30_000),
            ("local t = {} for i = 1, 20000 do t[i] = {i, 'x'} end return t", 20_000),
            ("local t = {} for i = 1, 30000 do t['v' .. i] = i end return {map = t}", 60_000),
            ("local t = {} for i = 1, 30000 do t['v' .. i] = true end return {set = t}", 30_000),
        ];
        for (script, count) in cases {
            let value: Value = lua.load(script).eval().unwrap();
            let mut out = Vec::new();
            to_reply(&lua, &value, Protocol::Resp2, &mut Writer::new(&mut out, Protocol::Resp2));
            assert!(out.starts_with(format!("*{count}\r\n").as_bytes()), "{script}");
            let items = out.iter().filter(|byte| matches!(byte, b'$' | b':')).count();
            assert!(items >= count, "{script}: {items}");
        }
    }

    #[test]
    fn cyclic_table_hits_depth_limit() {
        let lua = Lua::new();
        let value: Value = lua.load("local t = {} t[1] = t return t").eval().unwrap();
        let mut out = Vec::new();
        to_reply(&lua, &value, Protocol::Resp2, &mut Writer::new(&mut out, Protocol::Resp2));
        assert!(out.ends_with(b"-ERR reached lua stack limit\r\n"));
    }
}
