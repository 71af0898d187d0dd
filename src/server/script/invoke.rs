//! The steps of one EVAL or FCALL on the Lua stack: pushing the function and its arguments, calling it, and
//! taking its result. They bypass `mlua`, whose protected call and reference for each value cost more than a
//! short script.
//!
//! Whatever can allocate runs in a C function under `lua_pcall`. These functions are created once and kept in
//! the registry, so that reaching them cannot fail.

#![allow(unsafe_code, reason = "calls Lua's C API")]

use super::convert;
use super::lua::block_cache::{self, BlockCache};
use super::lua::stack::main_state;
use super::lua::{closure, push_list, restore_hook};
use super::sandbox::Sandbox;
use crate::base::resp::{Protocol, Writer};
use mlua::ffi::*;
use mlua::{Lua, RegistryKey, Value};
use std::ffi::c_int;
use std::rc::Rc;

/// The Lua function to run.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Callee {
    /// A cached script, by its registry reference. It reads the globals KEYS and ARGV.
    Script(c_int),
    /// A library function, by its key in the callback table. It takes the keys and arguments as parameters.
    Callback(u64),
}

/// A function and the request's arguments for it.
#[derive(Clone, Copy)]
pub(crate) struct Invocation<'a> {
    pub callee: Callee,
    pub keys: &'a [&'a [u8]],
    pub args: &'a [&'a [u8]],
}

/// Registry key of the table that maps callback numbers to Lua functions.
pub(crate) const CALLBACKS: &str = "vedette.callbacks";

/// Runs invocations on the main thread of one state, one at a time. It must be dropped before that state.
pub(super) struct Invoker {
    state: *mut lua_State,
    push_call: RegistryKey,
    write_reply: RegistryKey,
    /// Passes an error value from the stack to `mlua`. It is never nil, so that setting it cannot allocate.
    error_slot: RegistryKey,
    cache: Rc<BlockCache>,
}

/// An invocation whose error handler, function and arguments are on the stack.
pub(super) struct Prepared {
    state: *mut lua_State,
    handler: c_int,
}

impl Prepared {
    /// Runs the function, and leaves its first result or its error on the stack. Returns whether it succeeded.
    pub(super) fn run(self) -> bool {
        // SAFETY: `prepare` pushed these values, and nothing has used the state since.
        unsafe {
            let arguments = lua_gettop(self.state) - self.handler - 1;
            let status = lua_pcall(self.state, arguments, 1, self.handler);
            block_cache::disable(self.state);
            lua_remove(self.state, self.handler);
            status == LUA_OK
        }
    }
}

impl Invoker {
    pub(super) fn new(sandbox: &Sandbox) -> mlua::Result<Self> {
        let lua = &sandbox.lua;
        let state = main_state(lua)?;
        let upvalues = (&sandbox.handler, &sandbox.globals, "KEYS", "ARGV", CALLBACKS);
        Ok(Invoker {
            state,
            push_call: lua.create_registry_value(closure(lua, push_call, upvalues)?)?,
            write_reply: lua.create_registry_value(convert::reply_writer(lua)?)?,
            error_slot: lua.create_registry_value(false)?,
            // SAFETY: the machine drops its invoker before its sandbox.
            cache: unsafe { BlockCache::new(state) },
        })
    }

    /// Pushes an invocation. If memory runs out, returns `None` and leaves the error on the stack.
    pub(super) fn prepare(&self, invocation: &Invocation<'_>) -> Option<Prepared> {
        let state = self.state;
        // SAFETY: an idle state has more free slots than this needs. `push_call` uses the pointer only until
        // it returns. The cache is disabled on failure, after the run, and when `self` is dropped.
        unsafe {
            let handler = lua_gettop(state) + 1;
            restore_hook(state);
            self.cache.enable(state);
            lua_rawgeti_(state, LUA_REGISTRYINDEX, self.push_call.id());
            lua_pushlightuserdata(state, std::ptr::from_ref(invocation).cast_mut().cast());
            if lua_pcall(state, 1, LUA_MULTRET, 0) != LUA_OK {
                block_cache::disable(state);
                return None;
            }
            Some(Prepared { state, handler })
        }
    }

    /// Pops the error that `prepare` or `run` left.
    pub(super) fn pop_error(&self, lua: &Lua) -> mlua::Result<Value> {
        let (state, slot) = (self.state, self.error_slot.id());
        // SAFETY: the error is on top of the stack. The slot exists, so neither assignment allocates.
        unsafe {
            lua_rawseti_(state, LUA_REGISTRYINDEX, slot);
            let error = lua.registry_value(&self.error_slot);
            lua_pushboolean(state, 0);
            lua_rawseti_(state, LUA_REGISTRYINDEX, slot);
            error
        }
    }

    /// Pops the result that `run` left and writes it. Returns whether it is an error that the statistics do
    /// not include yet.
    pub(super) fn pop_reply(&self, script: Protocol, out: &mut Writer<'_>) -> bool {
        // SAFETY: the result is on top of the stack, and the reference is that of a reply writer.
        unsafe { convert::pop_reply(self.state, self.write_reply.id(), script, out) }
    }
}

impl Drop for Invoker {
    fn drop(&mut self) {
        // SAFETY: the state is still live. The cache is enabled only if a script is suspended.
        unsafe { block_cache::disable(self.state) };
    }
}

/// Takes a pointer to an [`Invocation`], and returns the error handler, the function and its arguments.
unsafe extern "C-unwind" fn push_call(state: *mut lua_State) -> c_int {
    let [handler, globals, keys_name, args_name, callbacks_name] = [1, 2, 3, 4, 5].map(lua_upvalueindex);
    // SAFETY: `prepare` passes the pointer, and `Invoker::new` sets the upvalues. A callback exists only in a
    // state that has the callback table.
    unsafe {
        let Invocation { callee, keys, args } = *lua_touserdata(state, 1).cast::<Invocation<'_>>();
        match callee {
            Callee::Script(reference) => {
                for (name, list) in [(keys_name, keys), (args_name, args)] {
                    lua_pushvalue(state, name);
                    push_list(state, list);
                    lua_rawset(state, globals);
                }
                lua_pushvalue(state, handler);
                lua_rawgeti_(state, LUA_REGISTRYINDEX, reference);
                2
            }
            Callee::Callback(number) => {
                lua_pushvalue(state, callbacks_name);
                lua_rawget_(state, LUA_REGISTRYINDEX);
                lua_pushvalue(state, handler);
                lua_pushnumber(state, number as f64);
                lua_rawget_(state, 2);
                push_list(state, keys);
                push_list(state, args);
                4
            }
        }
    }
}
