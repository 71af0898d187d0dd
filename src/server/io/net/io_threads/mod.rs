//! The pool of I/O threads that serve clients. Connections are assigned round-robin. `thread` is the event
//! loop, and `handle` sends messages to a thread.

mod handle;
mod thread;

use super::service::Ring;
use super::service::Service;
use handle::{ThreadHandle, ThreadMessage};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use thread::Thread;

pub(crate) use handle::Accepted;

pub(crate) struct IoThreads {
    handles: Vec<Arc<ThreadHandle>>,
    next: AtomicUsize,
}

impl IoThreads {
    pub(crate) fn start(count: usize, name: &str, service: &Arc<impl Service>) -> io::Result<Self> {
        let mut handles = Vec::new();
        for number in 0..count.max(1) {
            let thread = Thread::new(service.clone())?;
            handles.push(thread.handle.clone());
            std::thread::Builder::new().name(format!("{name}-{number}")).spawn(move || thread.run())?;
        }
        Ok(IoThreads { handles, next: AtomicUsize::new(0) })
    }

    /// Makes each thread batch its socket reads and writes with io_uring. The error says why the host does
    /// not allow it. Everything still works without it.
    pub(crate) fn use_rings(&self) -> io::Result<()> {
        Ring::open()?;
        self.handles.iter().for_each(|handle| handle.send(ThreadMessage::OpenRing));
        Ok(())
    }

    /// Returns a function that runs a job on every I/O thread, for as long as the threads run.
    pub(crate) fn everywhere(&self) -> impl Fn(fn()) + Send + use<> {
        let handles = self.handles.clone();
        move |work| handles.iter().for_each(|handle| handle.send(ThreadMessage::Do(work)))
    }

    /// Gives a connection to the next thread.
    pub(crate) fn serve(&self, accepted: Accepted) {
        let index = self.next.fetch_add(1, Ordering::Relaxed) % self.handles.len();
        self.handles[index].send(ThreadMessage::Serve(accepted));
    }
}

impl Drop for IoThreads {
    fn drop(&mut self) {
        self.handles.iter().for_each(|handle| handle.send(ThreadMessage::End));
    }
}
