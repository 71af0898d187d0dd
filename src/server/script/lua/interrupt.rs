//! The instruction hook: at a fixed instruction interval, a running script asks its [`Link`] whether it may
//! continue.
//!
//! Invariant: a killed script makes no further progress, even if it catches the error.

use super::stock;
use crate::server::script::channel::{Link, ScriptRequest, ScriptResponse};
use mlua::Lua;
use mlua::ffi::*;
use std::ffi::{c_int, c_void};
use std::rc::Rc;

/// Instructions between two hook calls.
const HOOK_INSTRUCTIONS: c_int = 100_000;

/// The address of this static is the link's registry key.
static LINK_KEY: u8 = 0;

fn link_key() -> *mut c_void {
    (&raw const LINK_KEY).cast_mut().cast()
}

/// Installs the hook for all scripts of this state. `link` must live as long as the state.
pub(crate) fn set_hook(lua: &Lua, link: &Rc<Link>) -> mlua::Result<()> {
    let link = Rc::as_ptr(link);
    // SAFETY: stack operations only. A script's coroutines inherit the hook from their creator.
    unsafe {
        lua.exec_raw::<()>((), |state| {
            lua_pushlightuserdata(state, link_key());
            lua_pushlightuserdata(state, link.cast_mut().cast());
            lua_rawset(state, LUA_REGISTRYINDEX);
            lua_sethook(state, Some(hook), LUA_MASKCOUNT, HOOK_INSTRUCTIONS);
        })
    }
}

/// Restores the hook interval, which a killed script leaves at one instruction.
pub(crate) unsafe fn restore_hook(state: *mut lua_State) {
    // SAFETY: the caller passes a live state.
    unsafe { lua_sethook(state, Some(hook), LUA_MASKCOUNT, HOOK_INSTRUCTIONS) };
}

/// Restores the hook interval and restarts the garbage collector.
pub(crate) fn reset_hook(lua: &Lua) -> mlua::Result<()> {
    // SAFETY: neither call touches the Lua stack.
    unsafe {
        lua.exec_raw::<()>((), |state| {
            restore_hook(state);
            lua_gc(state, LUA_GCRESTART, 0);
        })
    }
}

/// `None` before [`set_hook`] is called.
unsafe fn link_of<'a>(state: *mut lua_State) -> Option<&'a Link> {
    // SAFETY: the registry entry is the link pointer stored by `set_hook`, and the link lives as long as the
    // state.
    unsafe {
        lua_pushlightuserdata(state, link_key());
        lua_rawget(state, LUA_REGISTRYINDEX);
        let link = lua_touserdata(state, -1).cast::<Link>();
        lua_pop(state, 1);
        link.as_ref()
    }
}

/// Wraps `coroutine.create` and `coroutine.wrap`. Each coroutine counts its own instructions, so a killed
/// script that keeps creating coroutines would otherwise run a full hook interval in each of them.
pub(super) unsafe extern "C-unwind" fn create_coroutine(state: *mut lua_State) -> c_int {
    // SAFETY: upvalue 1 is the stock function, and the stack is unchanged when it is called.
    unsafe {
        if link_of(state).is_some_and(Link::is_dying) {
            lua_sethook(state, Some(hook), LUA_MASKCOUNT, 1);
        }
        stock(state)
    }
}

unsafe extern "C-unwind" fn hook(state: *mut lua_State, _: *mut lua_Debug) {
    // SAFETY: Lua gives a hook 20 free stack slots, and this frame owns nothing.
    unsafe {
        if link_of(state).is_some_and(is_killed) {
            lua_sethook(state, Some(hook), LUA_MASKCOUNT, 1);
            lua_createtable(state, 0, 1);
            lua_pushstring(state, c"err".as_ptr());
            lua_pushstring(state, c"ERR Script killed by user with SCRIPT KILL...".as_ptr());
            lua_rawset(state, -3);
            lua_error(state);
        }
    }
}

/// A separate function, so that its temporaries are dropped before the hook raises an error.
fn is_killed(link: &Link) -> bool {
    link.is_dying() || matches!(link.ask(ScriptRequest::Breath), Some(ScriptResponse::Die))
}
