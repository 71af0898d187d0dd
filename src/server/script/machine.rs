//! A Lua state and the coroutine stack that its scripts run on. A running script is resumed with a response
//! and yields its next request or its result. The engine can therefore suspend a long script, and no script
//! holds a reference into the server.
//!
//! This module does not depend on keys, sessions or clocks.

#![allow(unsafe_code, reason = "implements Send for the Lua state, and steps its collector")]

use super::cache::{Lru, Program};
use super::channel::{ScriptRequest, ScriptResponse, ScriptYielder};
use super::invoke::{Invocation, Invoker};
use super::lua::libraries::Buffers;
use super::sandbox::{MEMORY_BYTES_MAX, Sandbox};
use crate::base::resp::{Protocol, Writer};
use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, CoroutineResult};
use mlua::{Function, MultiValue, Table, Value, ffi};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The same size as a main thread's stack. Untouched pages use no memory.
const STACK_BYTES: usize = 8 << 20;

/// Above this heap size, every script advances the garbage collector.
const LARGE_HEAP_BYTES: usize = 4 << 20;

/// Less garbage than this is not worth a full collection.
const GARBAGE_BYTES_MIN: usize = 512 << 10;

type Running = Coroutine<ScriptResponse, ScriptRequest, Exit, DefaultStack>;

/// How a coroutine ended.
enum Exit {
    /// An invocation left its result or its error on the Lua stack.
    Invoked { succeeded: bool },
    /// The status and the results of the sandbox's guard function.
    Guarded(mlua::Result<MultiValue>),
}

/// How a script ended.
pub(crate) enum Outcome {
    Returned,
    Failed(Failure),
    /// An invocation has returned. Its result stays in the machine until it is written as a reply.
    Finished,
}

/// An error that the script did not catch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Failure {
    /// The message, starting with its error code.
    pub text: String,
    /// Chunk and line, as `@user_script:1`.
    pub place: Option<String>,
    /// The error was already counted in the stats when the failing command ran.
    pub is_counted: bool,
}

/// What a script does next.
pub(crate) enum Step {
    Asks(ScriptRequest),
    Ends(Outcome),
}

pub(crate) struct Machine {
    /// Declared first, because it must be dropped before the Lua state.
    invoker: Invoker,
    sandbox: Sandbox,
    buffers: Rc<Buffers>,
    stack: Option<DefaultStack>,
    running: Option<Running>,
    /// Cached EVAL scripts, by digest.
    pub programs: BTreeMap<Box<str>, Program>,
    /// Total size of the sources in `programs`.
    pub(super) source_bytes: usize,
    pub(super) lru: Lru,
    /// The smallest heap size that `free_garbage` has seen since its last collection.
    live_bytes: usize,
}

// SAFETY: the engine lock admits one thread at a time, and nothing in a machine is tied to a thread. Lua
// keeps no thread-local state, and neither does `mlua`, which is built without locks. A suspended stack holds
// only frames of Lua, `mlua` and the scripting code, none of which depends on its thread. Only the allocator's
// counters are thread-local, and a move between them can at worst skew `used_memory`.
unsafe impl Send for Machine {}

impl Machine {
    pub(crate) fn new(world: Sandbox) -> std::io::Result<Self> {
        let stack = DefaultStack::new(STACK_BYTES)?;
        Ok(Machine {
            invoker: Invoker::new(&world)
                .map_err(|error| std::io::Error::other(super::lua::text_of(&error)))?,
            buffers: Buffers::of(&world.lua),
            sandbox: world,
            stack: Some(stack),
            running: None,
            programs: BTreeMap::new(),
            source_bytes: 0,
            lru: Lru::default(),
            live_bytes: 0,
        })
    }

    pub(crate) fn world(&self) -> &Sandbox {
        &self.sandbox
    }

    /// Compiles source text, or returns the parser's error. Bytecode is rejected.
    pub(crate) fn compile(&self, name: &str, text: &[u8]) -> Result<Function, String> {
        let lua = &self.sandbox.lua;
        let bytes_before = lua.used_memory();
        let function = lua.load(text).set_name(name).set_mode(mlua::chunk::ChunkMode::Text).into_function();
        // The collector takes one step however large an allocation is, so compiling would outpace it.
        let owed_kib = i32::try_from(lua.used_memory().saturating_sub(bytes_before) >> 10).unwrap_or(0);
        // SAFETY: the closure runs in a protected call and leaves the stack unchanged. A step that fails for lack of
        // memory is repeated by a later allocation.
        let _ = unsafe {
            lua.exec_raw::<()>((), |state| {
                ffi::lua_gc(state, ffi::LUA_GCSTEP, owed_kib);
            })
        };
        function.map_err(|error| match error {
            mlua::Error::SyntaxError { message, .. } => message,
            other => super::lua::text_of(&other),
        })
    }

    /// Starts a script and runs it until its first request.
    pub(crate) fn start(&mut self, function: Function, args: MultiValue) -> Result<Step, String> {
        debug_assert!(self.running.is_none());
        super::lua::reset_hook(&self.sandbox.lua).map_err(|error| super::lua::text_of(&error))?;
        let stack = self.take_stack()?;
        let (guard, handler) = (self.sandbox.guard.clone(), self.sandbox.handler.clone());
        Ok(self.spawn(stack, move || Exit::Guarded(guard.call((handler, function, args)))))
    }

    /// Starts a cached script or a library function, and runs it until its first request. If it ends with
    /// `Outcome::Finished`, the caller must call `write_result`.
    pub(super) fn invoke(&mut self, invocation: &Invocation<'_>) -> Step {
        debug_assert!(self.running.is_none());
        let stack = match self.take_stack() {
            Ok(stack) => stack,
            Err(text) => return Step::Ends(Outcome::Failed(Failure::plain(text))),
        };
        let Some(prepared) = self.invoker.prepare(invocation) else {
            self.stack = Some(stack);
            return Step::Ends(self.pop_failure());
        };
        self.spawn(stack, move || Exit::Invoked { succeeded: prepared.run() })
    }

    fn take_stack(&mut self) -> Result<DefaultStack, String> {
        match self.stack.take() {
            Some(stack) => Ok(stack),
            None => DefaultStack::new(STACK_BYTES)
                .map_err(|error| format!("ERR cannot allocate the stack for a script: {error}")),
        }
    }

    fn spawn(&mut self, stack: DefaultStack, run: impl FnOnce() -> Exit + 'static) -> Step {
        let link = Rc::clone(&self.sandbox.link);
        let body = move |yielder: &ScriptYielder, _: ScriptResponse| link.during(yielder, run);
        self.running = Some(Coroutine::with_stack(stack, body));
        self.resume(ScriptResponse::Yes)
    }

    /// Resumes the script with the response to its last request.
    #[inline]
    pub(crate) fn resume(&mut self, answer: ScriptResponse) -> Step {
        match self.running.as_mut().map(|running| running.resume(answer)) {
            Some(CoroutineResult::Yield(request)) => Step::Asks(request),
            Some(CoroutineResult::Return(exit)) => Step::Ends(self.end(exit)),
            None => Step::Ends(Outcome::Failed(Failure::plain("ERR no script is running".to_owned()))),
        }
    }

    fn end(&mut self, exit: Exit) -> Outcome {
        self.stack = self.running.take().map(Running::into_stack);
        match exit {
            Exit::Invoked { succeeded: true } => Outcome::Finished,
            Exit::Invoked { succeeded: false } => self.pop_failure(),
            Exit::Guarded(Ok(mut values)) => {
                match (values.pop_front(), values.pop_front().unwrap_or(Value::Nil)) {
                    (Some(Value::Boolean(true)), _) => Outcome::Returned,
                    (_, error) => Outcome::Failed(Failure::of(Ok(error))),
                }
            }
            Exit::Guarded(Err(error)) => Outcome::Failed(Failure::of(Err(error))),
        }
    }

    fn pop_failure(&self) -> Outcome {
        Outcome::Failed(Failure::of(self.invoker.pop_error(&self.sandbox.lua)))
    }

    /// Writes the result of a finished invocation. `script` is the protocol that it chose. Returns whether the
    /// reply is an error that the statistics do not include yet.
    pub(super) fn write_result(&self, script: Protocol, out: &mut Writer<'_>) -> bool {
        self.invoker.pop_reply(script, out)
    }

    /// Releases memory after a script that used a lot of it.
    pub(crate) fn tidy(&self) {
        self.buffers.trim();
        let used_bytes = self.used_bytes();
        if used_bytes > MEMORY_BYTES_MAX / 4 {
            // Lua 5.1 does not collect when an allocation fails, so the next script would run out. Collect
            // twice, because objects with finalizers are freed in the second cycle. Finalizer errors are
            // ignored.
            let _ = self.sandbox.lua.gc_collect();
            let _ = self.sandbox.lua.gc_collect();
        } else if used_bytes > LARGE_HEAP_BYTES {
            // The collector pauses until the heap has doubled, so small scripts would leave a large one's
            // garbage in place for a long time. A restart makes the next allocation perform one step.
            self.sandbox.lua.gc_restart();
        }
    }

    /// Runs a full collection if the heap has more than doubled since the last one, which keeps the cost proportional to
    /// what scripts allocate. No script may be running.
    pub(crate) fn free_garbage(&mut self) {
        self.live_bytes = self.live_bytes.min(self.used_bytes());
        if self.used_bytes() < 2 * self.live_bytes + GARBAGE_BYTES_MIN {
            return;
        }
        // A step that fails for lack of memory only leaves some garbage.
        for name in ["KEYS", "ARGV"] {
            let _ = self.sandbox.globals.raw_set(name, Value::Nil);
        }
        // Each cycle only halves Lua's string table and concatenation buffer.
        loop {
            let before = self.used_bytes();
            let _ = self.sandbox.lua.gc_collect();
            self.live_bytes = self.used_bytes();
            if before < self.live_bytes + GARBAGE_BYTES_MIN {
                return;
            }
        }
    }

    pub(crate) fn used_bytes(&self) -> usize {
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
pub(crate) fn is_counted(error: &Table) -> bool {
    matches!(error.raw_get("ignore_error_stats_update"), Ok(Value::Boolean(true)))
}

impl Failure {
    fn plain(text: String) -> Self {
        Failure { text, place: None, is_counted: false }
    }

    /// Describes the value that the error handler returned.
    fn of(error: mlua::Result<Value>) -> Self {
        match error {
            Ok(Value::Table(table)) => {
                let text = match table.raw_get::<mlua::LuaString>("err") {
                    Ok(text) => text.to_string_lossy(),
                    Err(_) => "ERR unknown error".to_owned(),
                };
                let source = table.raw_get::<Option<mlua::LuaString>>("source").ok().flatten();
                let line = table.raw_get::<Option<i64>>("line").ok().flatten();
                let place =
                    source.zip(line).map(|(source, line)| format!("{}:{line}", source.to_string_lossy()));
                Failure { text, place, is_counted: is_counted(&table) }
            }
            // Out of memory: Lua does not call the error handler.
            Ok(Value::String(text)) => Failure::plain(format!("ERR {}", text.to_string_lossy())),
            Ok(_) => Failure::plain("ERR unknown error".to_owned()),
            Err(error) => Failure::plain(format!("ERR {}", super::lua::text_of(&error))),
        }
    }
}
