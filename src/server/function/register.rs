//! The environment of a library while it loads: only a `redis` table, also named `server`, with
//! `register_function`, `log` and a few constants. After loading, its globals resolve to the normal script
//! environment.

use super::library::{BAD_NAME, Function, is_name};
use crate::base::config::server::compatibility::Compatibility;
use crate::server::script::lua::libraries::native::{Arguments, Failure, function, message};
use crate::server::script::{CALLBACKS, Flags, set_constants};
use mlua::{Lua, LuaString, Table, Value};

/// Functions and log lines from the library being loaded. Stored in the Lua state.
#[derive(Default)]
pub(crate) struct Collector {
    pub is_open: bool,
    pub functions: Vec<Function>,
    pub said: Vec<(u8, Vec<u8>)>,
    next_callback: u64,
}

/// Log lines beyond this count are dropped while a library loads.
const LINES_MAX: usize = 100;

/// Prepares a Lua state for libraries.
pub(crate) fn prepare(lua: &Lua) -> mlua::Result<()> {
    lua.set_app_data(Collector::default());
    lua.set_named_registry_value(CALLBACKS, lua.create_table()?)
}

pub(crate) fn forget(lua: &Lua, number: u64) {
    // If this fails for lack of memory, the callback remains until the machine is rebuilt.
    if let Ok(callbacks) = lua.named_registry_value::<Table>(CALLBACKS) {
        let _ = callbacks.raw_set(number, Value::Nil);
    }
}

/// The global environment of one library, restricted while the library loads.
pub(crate) struct LibraryEnv {
    /// The library's environment.
    pub table: Table,
    meta: Table,
}

impl LibraryEnv {
    pub(crate) fn new(lua: &Lua, compatibility: Compatibility) -> mlua::Result<Self> {
        let redis = lua.create_table()?;
        set_constants(&redis, compatibility)?;
        redis.raw_set("register_function", function(lua, register)?)?;
        redis.raw_set("log", function(lua, move |lua, arguments| log(lua, arguments, compatibility))?)?;
        forbid_missing_names(lua, &redis)?;
        let visible = lua.create_table()?;
        let (redis, _) = readonly_proxy(lua, &redis)?;
        visible.raw_set("redis", &redis)?;
        visible.raw_set("server", &redis)?;
        forbid_missing_names(lua, &visible)?;
        let (table, meta) = readonly_proxy(lua, &visible)?;
        Ok(LibraryEnv { table, meta })
    }

    /// Resolves names in `globals` from now on.
    pub(crate) fn open(&self, globals: &Table) -> mlua::Result<()> {
        self.meta.raw_set("__index", globals)
    }
}

/// Makes reading an undefined name an error.
fn forbid_missing_names(lua: &Lua, table: &Table) -> mlua::Result<()> {
    let missing = function(lua, |_, arguments| -> Result<(), Failure> {
        let name = match arguments.string(2) {
            Ok(name) => name.to_string_lossy(),
            Err(_) => "?".to_owned(),
        };
        message(format!("Script attempted to access nonexistent global variable '{name}'"))
    })?;
    let meta = lua.create_table()?;
    meta.raw_set("__index", missing)?;
    meta.raw_set("__metatable", false)?;
    table.set_metatable(Some(meta))
}

/// Returns a read-only proxy table for `real`, and the proxy's metatable.
fn readonly_proxy(lua: &Lua, real: &Table) -> mlua::Result<(Table, Table)> {
    let refuse =
        function(lua, |_, _| -> Result<(), Failure> { message("Attempt to modify a readonly table") })?;
    let meta = lua.create_table()?;
    meta.raw_set("__index", real)?;
    meta.raw_set("__newindex", refuse)?;
    meta.raw_set("__metatable", false)?;
    let proxy = lua.create_table()?;
    proxy.set_metatable(Some(meta.clone()))?;
    Ok((proxy, meta))
}

/// Raises an error table, as Redis's built-in functions do.
fn fail<T>(lua: &Lua, text: &str) -> Result<T, Failure> {
    let error = lua.create_table()?;
    error.raw_set("err", format!("ERR {text}"))?;
    Err(Failure::Value(Value::Table(error)))
}

fn log(lua: &Lua, arguments: &Arguments<'_>, compatibility: Compatibility) -> Result<(), Failure> {
    if arguments.len() < 2 {
        return fail(lua, "redis.log() requires two arguments or more.");
    }
    let Some(level) = arguments.number_or_none(1)? else {
        return fail(lua, "First argument must be a number (log level).");
    };
    let Some(level) = u8::try_from(level as i64).ok().filter(|level| *level <= 3) else {
        let kind = if compatibility.has_latest_forms() { "log" } else { "debug" };
        return fail(lua, &format!("Invalid {kind} level."));
    };
    let parts = (2..=arguments.len()).filter_map(|position| arguments.string(position).ok());
    let parts: Vec<Vec<u8>> = parts.map(|word| word.as_bytes().to_vec()).collect();
    if let Some(mut collector) = lua.app_data_mut::<Collector>()
        && collector.said.len() < LINES_MAX
    {
        collector.said.push((level, parts.join(&b' ')));
    }
    Ok(())
}

/// `redis.register_function(name, callback)`, or with one table of named arguments.
fn register(lua: &Lua, arguments: &Arguments<'_>) -> Result<(), Failure> {
    if !lua.app_data_ref::<Collector>().is_some_and(|collector| collector.is_open) {
        return fail(lua, "redis.register_function can only be called on FUNCTION LOAD command");
    }
    let given = match arguments.len() {
        1 => named(lua, arguments)?,
        2 => positional(lua, arguments)?,
        _ => return fail(lua, "wrong number of arguments to redis.register_function"),
    };
    if !is_name(&given.name) {
        return fail(lua, BAD_NAME);
    }
    let name = String::from_utf8_lossy(&given.name).into_owned();
    let Some(mut collector) = lua.app_data_mut::<Collector>() else {
        return fail(lua, "redis.register_function can only be called on FUNCTION LOAD command");
    };
    if collector.functions.iter().any(|function| function.name == name) {
        drop(collector);
        return fail(lua, "Function already exists in the library");
    }
    collector.next_callback += 1;
    let number = collector.next_callback;
    collector.functions.push(Function {
        name,
        description: given.description,
        flags: given.flags,
        callback: number,
    });
    drop(collector);
    lua.named_registry_value::<Table>(CALLBACKS)?.raw_set(number, given.callback)?;
    Ok(())
}

struct Registration {
    name: Vec<u8>,
    description: Option<Vec<u8>>,
    flags: Flags,
    callback: mlua::Function,
}

fn positional(lua: &Lua, arguments: &Arguments<'_>) -> Result<Registration, Failure> {
    let Ok(name) = arguments.string(1) else {
        return fail(lua, "first argument to redis.register_function must be a string");
    };
    let Some(Value::Function(callback)) = arguments.get(2) else {
        return fail(lua, "second argument to redis.register_function must be a function");
    };
    let name = name.as_bytes().to_vec();
    Ok(Registration { name, description: None, flags: Flags::NONE, callback: callback.clone() })
}

fn named(lua: &Lua, arguments: &Arguments<'_>) -> Result<Registration, Failure> {
    let Some(Value::Table(table)) = arguments.get(1) else {
        return fail(
            lua,
            "calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).",
        );
    };
    let (mut name, mut description, mut callback, mut flags) = (None, None, None, Flags::NONE);
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        let Some(key) = text(lua, &key)? else {
            return fail(lua, "named argument key given to redis.register_function is not a string");
        };
        match key.as_bytes().to_ascii_lowercase().as_slice() {
            b"function_name" => match text(lua, &value)? {
                Some(given) => name = Some(given.as_bytes().to_vec()),
                None => {
                    return fail(
                        lua,
                        "function_name argument given to redis.register_function must be a string",
                    );
                }
            },
            b"description" => match text(lua, &value)? {
                Some(given) => description = Some(given.as_bytes().to_vec()),
                None => {
                    return fail(
                        lua,
                        "description argument given to redis.register_function must be a string",
                    );
                }
            },
            b"callback" => match value {
                Value::Function(given) => callback = Some(given),
                _ => {
                    return fail(
                        lua,
                        "callback argument given to redis.register_function must be a function",
                    );
                }
            },
            b"flags" => {
                let Value::Table(names) = value else {
                    return fail(
                        lua,
                        "flags argument to redis.register_function must be a table representing function flags",
                    );
                };
                match read_flags(lua, &names)? {
                    Some(given) => flags = given,
                    None => return fail(lua, "unknown flag given"),
                }
            }
            _ => return fail(lua, "unknown argument given to redis.register_function"),
        }
    }
    let Some(name) = name else {
        return fail(lua, "redis.register_function must get a function name argument");
    };
    let Some(callback) = callback else {
        return fail(lua, "redis.register_function must get a callback argument");
    };
    Ok(Registration { name, description, flags, callback })
}

/// Converts a string or a number to a string.
fn text(lua: &Lua, value: &Value) -> Result<Option<LuaString>, Failure> {
    match value {
        Value::String(_) | Value::Integer(_) | Value::Number(_) => Ok(lua.coerce_string(value.clone())?),
        _ => Ok(None),
    }
}

/// Returns `None` if a flag is unknown.
fn read_flags(lua: &Lua, names: &Table) -> Result<Option<Flags>, Failure> {
    let mut flags = Flags::NONE;
    for index in 1.. {
        let value: Value = names.raw_get(index)?;
        if value.is_nil() {
            break;
        }
        let Some(name) = text(lua, &value)? else { return Ok(None) };
        if !flags.add(&name.as_bytes().to_ascii_lowercase()) {
            return Ok(None);
        }
    }
    Ok(Some(flags))
}
