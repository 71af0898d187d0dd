//! A Lua state and the coroutine stack that its scripts run on. A running script is resumed with a response
//! and yields its next request or its result. The engine can therefore suspend a long script, and no script
//! holds a reference into the server.
//!
//! This module does not depend on keys, sessions or clocks.

#![allow(unsafe_code, reason = "implements Send for the Lua state")]

use super::channel::{ScriptRequest, ScriptResponse};
use super::sandbox::Sandbox;
use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult};
use mlua::{Function, MultiValue, Table, Value};
use std::collections::BTreeMap;

/// The same size as a main thread's stack. Untouched pages use no memory.
const STACK_BYTES: usize = 8 << 20;

type Running = Coroutine<ScriptResponse, ScriptRequest, Outcome, DefaultStack>;

/// How a script ended.
pub enum Outcome {
    Returned(Value),
    Failed(Failure),
}

/// An error that the script did not catch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The message, starting with its error code.
    pub text: String,
    /// Chunk and line, as `@user_script:1`.
    pub place: Option<String>,
    /// The error was already counted in the stats when the failing command ran.
    pub is_counted: bool,
}

/// What a script does next.
pub enum Step {
    Asks(ScriptRequest),
    Ends(Outcome),
}

pub struct Machine {
    sandbox: Sandbox,
    stack: Option<DefaultStack>,
    running: Option<Running>,
    /// Cached EVAL scripts, by digest.
    pub programs: BTreeMap<Box<str>, super::eval::Program>,
}

// SAFETY: the engine lock admits one thread at a time, and nothing in a machine is tied to a thread. Lua
// keeps no thread-local state, and neither does `mlua`, which is built without locks. A suspended stack holds
// only frames of Lua, `mlua` and the scripting code, none of which depends on its thread.
unsafe impl Send for Machine {}

impl Machine {
    pub fn new(world: Sandbox) -> std::io::Result<Self> {
        Ok(Machine {
            sandbox: world,
            stack: Some(DefaultStack::new(STACK_BYTES)?),
            running: None,
            programs: BTreeMap::new(),
        })
    }

    pub fn world(&self) -> &Sandbox {
        &self.sandbox
    }

    /// Compiles source text, or returns the parser's error. Bytecode is rejected.
    pub fn compile(&self, name: &str, text: &[u8]) -> Result<Function, String> {
        let lua = &self.sandbox.lua;
        // The Lua 5.1 parser does not protect the chunk name from garbage collection (CVE-2025-49844).
        lua.gc_stop();
        let function = lua.load(text).set_name(name).set_mode(mlua::chunk::ChunkMode::Text).into_function();
        lua.gc_restart();
        function.map_err(|error| match error {
            mlua::Error::SyntaxError { message, .. } => message,
            other => super::lua::text_of(&other),
        })
    }

    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// Starts a script and runs it until its first request.
    pub fn start(&mut self, function: Function, args: MultiValue) -> Result<Step, String> {
        debug_assert!(self.running.is_none());
        super::lua::reset_hook(&self.sandbox.lua).map_err(|error| super::lua::text_of(&error))?;
        let stack = match self.stack.take() {
            Some(stack) => stack,
            None => DefaultStack::new(STACK_BYTES)
                .map_err(|error| format!("ERR cannot allocate the stack for a script: {error}"))?,
        };
        let (guard, handler) = (self.sandbox.guard.clone(), self.sandbox.handler.clone());
        let link = self.sandbox.link.clone();
        let running = Coroutine::with_stack(
            stack,
            move |yielder: &super::channel::ScriptYielder, _: ScriptResponse| {
                outcome(link.during(yielder, || guard.call::<MultiValue>((handler, function, args))))
            },
        );
        self.running = Some(running);
        Ok(self.resume(ScriptResponse::Yes))
    }

    /// Resumes the script with the response to its last request.
    pub fn resume(&mut self, answer: ScriptResponse) -> Step {
        let Some(mut running) = self.running.take() else {
            return Step::Ends(Outcome::Failed(Failure {
                text: "ERR no script is running".to_owned(),
                place: None,
                is_counted: false,
            }));
        };
        match running.resume(answer) {
            CoroutineResult::Yield(ask) => {
                self.running = Some(running);
                Step::Asks(ask)
            }
            CoroutineResult::Return(outcome) => {
                self.stack = Some(running.into_stack());
                Step::Ends(outcome)
            }
        }
    }

    /// Collects garbage after a script that used a lot of memory. Lua 5.1 does not collect when an allocation
    /// fails, so the next script would run out.
    pub fn tidy(&self) {
        if self.used_bytes() > super::sandbox::MEMORY_BYTES_MAX / 4 {
            // Collect twice, because objects with finalizers are freed in the second cycle. Finalizer errors
            // are ignored.
            let _ = self.sandbox.lua.gc_collect();
            let _ = self.sandbox.lua.gc_collect();
        }
    }

    pub fn used_bytes(&self) -> usize {
        self.sandbox.lua.used_memory()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        // A suspended script's frames cannot be unwound. Leaking them is safe because the process is exiting.
        std::mem::forget(self.running.take());
    }
}

/// Whether an error table came from `redis.call`, and so is already counted in the stats.
pub fn is_counted(error: &Table) -> bool {
    matches!(error.raw_get("ignore_error_stats_update"), Ok(Value::Boolean(true)))
}

fn outcome(result: mlua::Result<MultiValue>) -> Outcome {
    let mut values = match result {
        Ok(values) => values,
        Err(error) => {
            let text = format!("ERR {}", super::lua::text_of(&error));
            return Outcome::Failed(Failure { text, place: None, is_counted: false });
        }
    };
    let succeeded = matches!(values.pop_front(), Some(Value::Boolean(true)));
    let value = values.pop_front().unwrap_or(Value::Nil);
    if succeeded {
        return Outcome::Returned(value);
    }
    Outcome::Failed(match value {
        Value::Table(table) => {
            let text = match table.raw_get("err") {
                Ok(Value::String(text)) => text.to_string_lossy(),
                _ => "ERR unknown error".to_owned(),
            };
            let source = table.raw_get::<Option<mlua::LuaString>>("source").ok().flatten();
            let line = table.raw_get::<Option<i64>>("line").ok().flatten();
            let place = source.zip(line).map(|(source, line)| format!("{}:{line}", source.to_string_lossy()));
            Failure { text, place, is_counted: is_counted(&table) }
        }
        // Out of memory: Lua does not call the error handler.
        Value::String(text) => {
            Failure { text: format!("ERR {}", text.to_string_lossy()), place: None, is_counted: false }
        }
        _ => Failure { text: "ERR unknown error".to_owned(), place: None, is_counted: false },
    })
}
