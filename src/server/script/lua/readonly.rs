//! Read-only proxies for the tables that all scripts share, so that no script can change them for the next.
//! Stock functions that would bypass a proxy, or see it as empty, are wrapped to handle it.
//!
//! This module does not depend on the tables' contents, except that reading an undefined global is an error.

use super::{closure, fail, stock};
use mlua::ffi::*;
use mlua::{Function, Lua, Table};
use std::ffi::{CStr, c_int};

const READONLY: &CStr = c"Attempt to modify a readonly table";

/// Registry of read-only proxies: empty tables that forward reads to a real table. `targets` maps a proxy to
/// its real table, and `metas` maps it to the value that `getmetatable` returns.
pub(crate) struct ReadonlyProxies {
    pub targets: Table,
    pub metas: Table,
}

impl ReadonlyProxies {
    pub(crate) fn new(lua: &Lua) -> mlua::Result<Self> {
        Ok(ReadonlyProxies { targets: lua.create_table()?, metas: lua.create_table()? })
    }

    /// Creates a read-only proxy for `real`.
    pub(crate) fn proxy(&self, lua: &Lua, real: &Table) -> mlua::Result<Table> {
        let proxy = lua.create_table()?;
        let meta = lua.create_table()?;
        meta.raw_set("__index", real)?;
        meta.raw_set("__newindex", closure(lua, refuse_change, ())?)?;
        meta.raw_set("__metatable", false)?;
        proxy.set_metatable(Some(meta))?;
        self.targets.raw_set(&proxy, real)?;
        Ok(proxy)
    }

    /// Wraps the stock functions that could modify a proxy or would see it as empty.
    pub(crate) fn guard(&self, lua: &Lua, base: &Table) -> mlua::Result<()> {
        let table: Table = base.raw_get("table")?;
        for (owner, name) in [(base, "rawset"), (base, "setmetatable")] {
            self.wrap(lua, owner, name, reject_proxy)?;
        }
        for name in ["insert", "remove", "sort", "setn"] {
            self.wrap(lua, &table, name, reject_proxy)?;
        }
        let stock_next: Function = base.raw_get("next")?;
        for name in ["rawget", "next"] {
            self.wrap(lua, base, name, read_through)?;
        }
        for name in ["foreach", "foreachi"] {
            self.wrap(lua, &table, name, read_copy)?;
        }
        let next: Function = base.raw_get("next")?;
        base.raw_set("pairs", closure(lua, proxy_pairs, (stock_next, &self.targets, next))?)?;
        let getmetatable: Function = base.raw_get("getmetatable")?;
        base.raw_set(
            "getmetatable",
            closure(lua, proxy_getmetatable, (getmetatable, &self.targets, &self.metas))?,
        )?;
        Ok(())
    }

    fn wrap(&self, lua: &Lua, owner: &Table, name: &str, with: lua_CFunction) -> mlua::Result<()> {
        let stock: Function = owner.raw_get(name)?;
        owner.raw_set(name, closure(lua, with, (stock, &self.targets))?)
    }
}

/// Whether argument 1 is a proxy. If so, pushes its real table.
unsafe fn is_proxy(state: *mut lua_State) -> bool {
    // SAFETY: in every caller, upvalue 2 is the table of proxies.
    unsafe {
        // Most tables have no metatable, which is cheaper to find out than a lookup.
        if lua_type(state, 1) != LUA_TTABLE || lua_getmetatable(state, 1) == 0 {
            return false;
        }
        lua_pop(state, 1);
        lua_pushvalue(state, 1);
        lua_rawget(state, lua_upvalueindex(2));
        if lua_type(state, -1) == LUA_TTABLE {
            return true;
        }
        lua_pop(state, 1);
        false
    }
}

unsafe extern "C-unwind" fn reject_proxy(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe {
        if is_proxy(state) {
            lua_pushstring(state, READONLY.as_ptr());
            lua_error(state);
        }
        stock(state)
    }
}

unsafe extern "C-unwind" fn read_through(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only. The wrapped functions return fields of the real table, never the table
    // itself.
    unsafe {
        if is_proxy(state) {
            lua_replace(state, 1);
        }
        stock(state)
    }
}

unsafe extern "C-unwind" fn read_copy(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe {
        if is_proxy(state) {
            let real = lua_gettop(state);
            lua_newtable(state);
            lua_pushnil(state);
            while lua_next(state, real) != 0 {
                lua_pushvalue(state, -2);
                lua_insert(state, -2);
                lua_rawset(state, real + 1);
            }
            lua_replace(state, 1);
            lua_settop(state, real - 1);
        }
        stock(state)
    }
}

unsafe extern "C-unwind" fn proxy_pairs(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only. Upvalue 1 is the stock `next`, and upvalue 3 the proxy-aware one.
    unsafe {
        if is_proxy(state) {
            lua_pushvalue(state, lua_upvalueindex(3));
            lua_pushvalue(state, 1);
            lua_pushnil(state);
            return 3;
        }
        // The stock `pairs` needs its own upvalue for `next`, so it is reimplemented here.
        luaL_checktype(state, 1, LUA_TTABLE);
        lua_pushvalue(state, lua_upvalueindex(1));
        lua_pushvalue(state, 1);
        lua_pushnil(state);
        3
    }
}

unsafe extern "C-unwind" fn proxy_getmetatable(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only. Upvalue 3 maps proxies to their visible metatables.
    unsafe {
        if is_proxy(state) {
            lua_pushvalue(state, 1);
            lua_rawget(state, lua_upvalueindex(3));
            return 1;
        }
        stock(state)
    }
}

/// `__newindex` of a proxy.
unsafe extern "C-unwind" fn refuse_change(state: *mut lua_State) -> c_int {
    // SAFETY: stack operations only.
    unsafe { fail(state, READONLY) }
}

/// `__index` of the real globals: raises an error for an undefined name.
unsafe extern "C-unwind" fn nonexistent(state: *mut lua_State) -> c_int {
    // SAFETY: argument 2 is the missing key.
    unsafe {
        luaL_where(state, 1);
        lua_pushstring(state, c"Script attempted to access nonexistent global variable '".as_ptr());
        if lua_isstring(state, 2) != 0 {
            lua_pushvalue(state, 2);
        } else {
            lua_pushstring(state, c"?".as_ptr());
        }
        lua_pushstring(state, c"'".as_ptr());
        lua_concat(state, 4);
        lua_error(state)
    }
}

pub(crate) fn nonexistent_global(lua: &Lua) -> mlua::Result<Function> {
    closure(lua, nonexistent, ())
}
