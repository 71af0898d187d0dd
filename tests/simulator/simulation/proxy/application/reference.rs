//! A standalone server without faults. It runs each answered request once, so its replies are the true ones.

use super::CREATE_USER;
use crate::simulation::process::{Directory, Effect, Options, Process};
use vedette::base::model::Address;
use vedette::base::resp::{Reply, encode};
use vedette::base::stdx::time::{Instant, Now, Wall};

pub struct Reference {
    process: Process,
    /// Constant, because no compared reply depends on the time.
    now: Now,
}

impl Reference {
    pub fn new() -> Self {
        let now = Now { mono: Instant::from_millis(1), wall: Wall(1_700_000_000_000) };
        let address = Address::new("127.0.0.1", 6379);
        let process = Process::start(now, 0, &address, None, Options::default(), Directory::default(), 0);
        let mut reference = Reference { process, now };
        assert!(reference.query(CREATE_USER).is_ok());
        reference
    }

    pub fn query(&mut self, request: &str) -> Reply {
        self.process.query(self.now, &Vec::from_iter(request.split(' '))).expect("the query does not block")
    }

    pub fn connect(&mut self, client: usize) {
        self.process.accept(self.now, client as u64, ([127, 0, 0, 1], 50_000).into(), false);
    }

    pub fn disconnect(&mut self, client: usize) {
        self.process.closed(self.now, client as u64);
    }

    pub fn execute(&mut self, client: usize, request: &str) -> Vec<u8> {
        let (mut bytes, mut reply) = (Vec::new(), Vec::new());
        encode::command(&mut bytes, &Vec::from_iter(request.split(' ')));
        self.process.receive(self.now, client as u64, bytes);
        for effect in self.process.take_effects() {
            if let Effect::Send { bytes, .. } = effect {
                reply.extend(bytes);
            }
        }
        reply
    }
}
