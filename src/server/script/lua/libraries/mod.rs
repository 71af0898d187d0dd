//! The extra Lua libraries of Redis: `cjson`, `cmsgpack`, `struct` and `bit`. Each matches the C library
//! of that name byte for byte, including error texts. Output size and recursion depth are bounded, so no
//! input can overflow a buffer or the stack, or exhaust memory. They do not depend on the server.

mod bits;
mod buffers;
mod decimal;
mod json;
mod json_decode;
mod json_encode;
mod msgpack;
mod msgpack_decode;
pub(crate) mod native;
mod structs;
#[cfg(test)]
mod tests;

pub(crate) use buffers::Buffers;
use mlua::Lua;

/// Maximum output size of a library, equal to the maximum size of a value.
const OUTPUT_BYTES_MAX: usize = 512 * 1024 * 1024;

/// Maximum number of stack slots of a Lua C function (`LUAI_MAXCSTACK`). The C libraries keep their state on
/// that stack, so it determines their depth limits.
const STACK_SLOTS: usize = 8000;

/// Sets the libraries as globals.
pub(crate) fn install(lua: &Lua) -> mlua::Result<()> {
    let globals = lua.globals();
    globals.raw_set("cjson", json::table(lua)?)?;
    globals.raw_set("cmsgpack", msgpack::table(lua)?)?;
    globals.raw_set("struct", structs::table(lua)?)?;
    globals.raw_set("bit", bits::table(lua)?)
}
