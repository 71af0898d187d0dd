//! The threads that serve clients; connections are dealt out among them. `thread` is what each of them does, `door` how
//! others reach it, `lull` when it has time for other work.

mod door;
mod lull;
mod thread;

use super::ring::Ring;
use super::service::Service;
use door::{Door, Errand};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use thread::Thread;

pub use door::Accepted;

pub struct IoThreads {
    doors: Vec<Arc<Door>>,
    next: AtomicUsize,
}

impl IoThreads {
    pub fn start(count: usize, name: &str, service: &Arc<impl Service>) -> io::Result<Self> {
        let mut doors = Vec::new();
        for number in 0..count.max(1) {
            let thread = Thread::new(service.clone())?;
            doors.push(thread.door.clone());
            std::thread::Builder::new().name(format!("{name}-{number}")).spawn(move || thread.run())?;
        }
        Ok(IoThreads { doors, next: AtomicUsize::new(0) })
    }

    /// Has each thread read and write several sockets in one system call from now on. The error says why the host
    /// does not allow that; all works without.
    pub fn use_rings(&self) -> io::Result<()> {
        Ring::open()?;
        self.doors.iter().for_each(|door| door.hand_in(Errand::OpenRing));
        Ok(())
    }

    /// What has work done by each of the threads, for as long as they run.
    pub fn everywhere(&self) -> impl Fn(fn()) + Send + use<> {
        let doors = self.doors.clone();
        move |work| doors.iter().for_each(|door| door.hand_in(Errand::Do(work)))
    }

    /// Gives a connection to the next thread.
    pub fn serve(&self, accepted: Accepted) {
        let index = self.next.fetch_add(1, Ordering::Relaxed) % self.doors.len();
        self.doors[index].hand_in(Errand::Serve(accepted));
    }
}

impl Drop for IoThreads {
    fn drop(&mut self) {
        self.doors.iter().for_each(|door| door.hand_in(Errand::End));
    }
}
