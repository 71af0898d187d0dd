//! The channel from a script to the server: the script's coroutine yields a request and is resumed with the
//! response. It is the only access that Lua, its native functions and the instruction hook have to the
//! server.

#![allow(unsafe_code, reason = "holds a raw pointer to the yielder of the running coroutine")]

use super::exchange::Exchange;
use corosensei::Yielder;
use std::cell::{Cell, UnsafeCell};

/// A request from a running script.
#[derive(Debug)]
pub(crate) enum ScriptRequest {
    /// `redis.call`: run this command. The response is `Called`.
    Call(Exchange),
    /// `redis.acl_check_cmd`; answered by `Yes`, `No` or `Refused`.
    Permitted { argv: Vec<Vec<u8>> },
    /// `redis.log`, with a level of `redis.LOG_*`.
    Log { level: u8, message: Vec<u8> },
    /// `redis.setresp`.
    Protocol { version: u8 },
    /// `redis.set_repl`, with bits of `redis.REPL_*`.
    Replicate { targets: u8 },
    /// The instruction hook fired. The server may resume, suspend or kill the script.
    Breath,
    /// `os.clock`; answered by `Seconds`.
    Clock,
}

/// The server's response to a `ScriptRequest`.
#[derive(Debug)]
pub(crate) enum ScriptResponse {
    /// The command's reply, in the script's protocol.
    Called(Exchange),
    /// The text of an error, with its code.
    Refused(String),
    Yes,
    No,
    /// Kill the script.
    Die,
    Seconds(f64),
}

pub(crate) type ScriptYielder = Yielder<ScriptResponse, ScriptRequest>;

/// Shared by all native functions of one Lua state.
#[derive(Debug, Default)]
pub(crate) struct Link {
    yielder: Cell<Option<*const ScriptYielder>>,
    /// The script was killed. Every further instruction fails, so that `pcall` cannot keep it running.
    killed: Cell<bool>,
    /// Buffers of the last call, reused by the next one.
    exchange: UnsafeCell<Exchange>,
    has_latest_forms: bool,
}

impl Link {
    pub(super) fn new(has_latest_forms: bool) -> Self {
        Link { has_latest_forms, ..Link::default() }
    }

    /// Whether numbers and error texts have the forms of current servers.
    pub(super) fn has_latest_forms(&self) -> bool {
        self.has_latest_forms
    }

    /// Sends requests through `yielder` for the duration of `run`.
    pub(crate) fn during<T>(&self, yielder: &ScriptYielder, run: impl FnOnce() -> T) -> T {
        self.killed.set(false);
        self.yielder.set(Some(std::ptr::from_ref(yielder)));
        let result = run();
        self.yielder.set(None);
        result
    }

    /// Suspends the script until the server responds to `ask`. Returns `None` if no script is running, as
    /// while a library loads.
    #[inline]
    pub(crate) fn ask(&self, ask: ScriptRequest) -> Option<ScriptResponse> {
        let yielder = self.yielder.get()?;
        // SAFETY: the pointer is set only by `during`, which holds the reference and clears the pointer
        // before it returns. Lua errors cannot jump past `during`, because `run` is a protected call.
        let answer = unsafe { &*yielder }.suspend(ask);
        if matches!(answer, ScriptResponse::Die) {
            self.killed.set(true);
        }
        Some(answer)
    }

    pub(crate) fn take_exchange(&self) -> Exchange {
        // SAFETY: no reference into the exchange outlives the call it was created for, and only one thread
        // runs here at a time.
        std::mem::take(unsafe { &mut *self.exchange.get() })
    }

    pub(crate) fn put_exchange(&self, exchange: Exchange) {
        // SAFETY: as above.
        unsafe { *self.exchange.get() = exchange };
    }

    /// The last reply. The caller must drop the reference before the next call begins.
    pub(super) unsafe fn reply(&self) -> &[u8] {
        // SAFETY: guaranteed by the caller.
        unsafe { &(*self.exchange.get()).reply }
    }

    pub(crate) fn is_dying(&self) -> bool {
        self.killed.get()
    }
}
