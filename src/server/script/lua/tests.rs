//! Tests of the changes that `build.rs` makes to Lua. They use a state without the sandbox's wrappers.

use super::stack::{main_state, push_bytes, string_at};
use mlua::Lua;
use mlua::ffi::*;
use std::collections::BTreeSet;

/// The hash that Lua has stored for `text`. The C API does not expose it.
fn stored_hash(state: *mut lua_State, text: &[u8]) -> u32 {
    // SAFETY: the header that precedes a string's bytes ends with its hash and its length.
    unsafe {
        push_bytes(state, text);
        let length = string_at(state, -1).as_ptr().cast::<usize>().sub(1);
        assert_eq!(length.read(), text.len());
        let hash = length.cast::<u32>().sub(1).read();
        lua_pop(state, 1);
        hash
    }
}

#[test]
fn every_byte_of_a_string_changes_its_hash() {
    let lua = Lua::new();
    let state = main_state(&lua).unwrap();
    for length in (1..=200).chain([300, 1024, 4099]) {
        let mut text = vec![b'a'; length];
        let original = stored_hash(state, &text);
        for position in 0..length {
            text[position] = b'b';
            assert_ne!(stored_hash(state, &text), original, "byte {position} of {length}");
            text[position] = b'a';
        }
    }
}

#[test]
fn similar_strings_spread_over_the_buckets() {
    const COUNT: u32 = 1024;
    let lua = Lua::new();
    let state = main_state(&lua).unwrap();
    for length in [40, 128, 129, 300, 5000] {
        for position in [0, 5, 29, length / 2, length - 6] {
            let mut text = vec![b'a'; length];
            let buckets = BTreeSet::from_iter((0..COUNT).map(|number| {
                text[position..][..6].copy_from_slice((100_000 + number).to_string().as_bytes());
                stored_hash(state, &text) % COUNT
            }));
            // Random hashes would fill 63% of the buckets.
            assert!(
                buckets.len() > COUNT as usize / 3,
                "{} buckets, byte {position} of {length}",
                buckets.len()
            );
        }
    }
}

/// The expected order is that of Redis 7.0 and 8.8.
#[test]
fn long_keys_are_visited_in_the_same_order_as_in_redis() {
    let script = "local t = {} for i = 1, 12 do t[('k'):rep(i * 10) .. i .. 'suffix'] = i end
        local order = {} for _, i in pairs(t) do order[#order + 1] = i end return table.concat(order, ' ')";
    assert_eq!(Lua::new().load(script).eval::<String>().unwrap(), "1 10 12 11 4 3 9 5 7 6 8 2");
}

#[test]
fn bytecode_is_parsed_as_text() {
    let script = "return select(2, loadstring(string.dump(function() end), '=dump'))";
    let error = Lua::new().load(script).eval::<Option<String>>().unwrap();
    assert_eq!(error.as_deref(), Some("dump:1: unexpected symbol near 'char(27)'"));
}

/// CVE-2025-49844. The parser cuts the name at its NUL byte, so the argument does not keep that string alive. After
/// an empty first piece, it calls the reader again before it has stored the name.
#[test]
fn chunk_name_survives_a_collection_during_parsing() {
    let script = "
        local pieces, count, others = {'', 'error(', '\"failed\")'}, 0, {}
        local function read()
            collectgarbage()
            for i = 1, 100 do others[#others + 1] = '=' .. 10000 + #others end
            count = count + 1
            return pieces[count]
        end
        return select(2, pcall(load(read, '=chunk\\0suffix')))";
    assert_eq!(Lua::new().load(script).eval::<String>().unwrap(), "chunk:1: failed");
}

/// CVE-2025-46817.
#[test]
fn extreme_indexes_stay_inside_a_table() {
    let lua = Lua::new();
    for index in [i32::MIN, i32::MAX] {
        let script = format!("return unpack({{1, 2, 3}}, {index}, {index})");
        assert_eq!(lua.load(script).eval::<Option<i64>>().unwrap(), None);
    }
    for (first, last) in [(i32::MIN, i32::MAX), (0, i32::MAX), (-2, i32::MAX), (i32::MIN, 0)] {
        let error = lua.load(format!("return unpack({{1, 2, 3}}, {first}, {last})")).exec().unwrap_err();
        assert!(error.to_string().contains("too many results to unpack"), "{first} to {last}: {error}");
    }
}
