//! Working memory of `cjson`, `cmsgpack` and `struct`, one set per Lua state. A Lua error skips destructors, so
//! their functions cannot own buffers. Reuse also saves the allocations of each call.

use mlua::ffi::*;
use mlua::{LightUserData, Lua};
use std::cell::UnsafeCell;
use std::rc::Rc;

/// Capacity that is retained between scripts.
const BYTES_KEPT: usize = 16 << 10;
const LEVELS_KEPT: usize = 64;

/// A table that is being encoded or decoded.
#[derive(Clone, Copy)]
pub(super) struct Level {
    pub is_array: bool,
    /// Items handled so far.
    pub done: usize,
    /// Total number of items, if it is known in advance.
    pub length: usize,
}

#[derive(Default)]
pub(super) struct Contents {
    pub bytes: Vec<u8>,
    /// The open tables, outermost first.
    pub levels: Vec<Level>,
}

#[derive(Default)]
pub(crate) struct Buffers(UnsafeCell<Contents>);

impl Buffers {
    /// The buffers of `lua`, which keeps them alive.
    pub(crate) fn of(lua: &Lua) -> Rc<Buffers> {
        if let Some(buffers) = lua.app_data_ref::<Rc<Buffers>>() {
            return Rc::clone(&buffers);
        }
        let buffers = Rc::new(Buffers::default());
        lua.set_app_data(Rc::clone(&buffers));
        buffers
    }

    /// The value that [`borrow`] expects as upvalue 1.
    pub(super) fn upvalue(lua: &Lua) -> LightUserData {
        LightUserData(Buffers::of(lua).0.get().cast())
    }

    /// Releases the memory that large values needed.
    pub(crate) fn trim(&self) {
        // SAFETY: only library functions borrow the contents, and they call nothing that reaches this method.
        let contents = unsafe { &mut *self.0.get() };
        contents.bytes.clear();
        contents.bytes.shrink_to(BYTES_KEPT);
        contents.levels.clear();
        contents.levels.shrink_to(LEVELS_KEPT);
    }
}

/// The emptied buffers of the running C function.
///
/// # Safety
/// Upvalue 1 is [`Buffers::upvalue`], and the caller runs no script code, such as a metamethod, while it uses
/// the result.
pub(super) unsafe fn borrow<'a>(state: *mut lua_State) -> &'a mut Contents {
    // SAFETY: guaranteed by the caller.
    let contents = unsafe { &mut *lua_touserdata(state, lua_upvalueindex(1)).cast::<Contents>() };
    contents.bytes.clear();
    contents.levels.clear();
    contents
}
