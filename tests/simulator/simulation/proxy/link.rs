//! A TCP connection from the proxy to a server, which can be cut after any byte in either direction.

use crate::simulation::process::ConnectionId;
use crate::simulation::world::{MS, World};
use vedette::base::stdx::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    ToServer,
    ToProxy,
}

#[derive(Clone, Copy, Debug)]
pub struct Cut {
    pub direction: Direction,
    /// This many more bytes pass in that direction. After that, none pass in either.
    pub after_bytes: usize,
    /// The time from the cut until the proxy's socket reports an error.
    pub proxy_delay_us: u64,
    /// The time from the proxy's close until the server sees it.
    pub server_delay_us: u64,
    /// What the proxy wrote after the cut reaches the server just before the close.
    pub delivers_late: bool,
}

impl Cut {
    pub fn draw(rng: &mut Rng) -> Cut {
        let mut delay_us = || {
            let max_ms = [0, 0, 5, 50, 1_000][rng.usize(..5)];
            rng.u64(..=max_ms * MS)
        };
        let (proxy_delay_us, server_delay_us) = (delay_us(), delay_us());
        let (direction, bytes_max) =
            if rng.bool() { (Direction::ToServer, 400) } else { (Direction::ToProxy, 150) };
        let after_bytes = rng.usize(..bytes_max);
        Cut { direction, after_bytes, proxy_delay_us, server_delay_us, delivers_late: rng.bool() }
    }
}

pub struct Link {
    pub connection: ConnectionId,
    /// What the proxy has not read yet.
    pub received: Vec<u8>,
    /// From then on, the proxy reads an error after `received`.
    pub fails_at_us: Option<u64>,
    /// The next `VPROXY` reaches the server under a name that it does not know.
    hides_attach: bool,
    cut: Option<Cut>,
    is_cut: bool,
    delayed: Vec<u8>,
}

impl Link {
    pub fn new(connection: ConnectionId, hides_attach: bool, cut: Option<Cut>) -> Self {
        Link {
            connection,
            received: Vec::new(),
            fails_at_us: None,
            hides_attach,
            cut,
            is_cut: false,
            delayed: Vec::new(),
        }
    }

    pub fn plan_cut(&mut self, cut: Cut) {
        self.cut.get_or_insert(cut);
    }

    /// The cut, once it has happened.
    pub fn cut(&self) -> Option<Cut> {
        self.cut.filter(|_| self.is_cut)
    }

    pub fn has_delayed_bytes(&self) -> bool {
        !self.delayed.is_empty()
    }

    pub fn write(&mut self, world: &mut World, bytes: &[u8]) {
        let mut bytes = bytes.to_vec();
        if self.hides_attach
            && let Some(initial) = bytes.iter_mut().find(|byte| **byte == b'V')
        {
            (*initial, self.hides_attach) = (b'X', false);
        }
        let (passing, rest) = bytes.split_at(self.pass(world.now_us, Direction::ToServer, bytes.len()));
        world.write_proxy_link(self.connection, passing);
        if self.cut.is_some_and(|cut| cut.delivers_late) {
            self.delayed.extend_from_slice(rest);
        }
    }

    /// `None` is the end of the stream.
    pub fn receive(&mut self, now_us: u64, bytes: Option<Vec<u8>>) {
        match bytes {
            _ if self.fails_at_us.is_some() => {}
            Some(bytes) => {
                let passing = self.pass(now_us, Direction::ToProxy, bytes.len());
                self.received.extend_from_slice(&bytes[..passing]);
            }
            None => self.fails_at_us = Some(now_us),
        }
    }

    pub fn close_at_server(self, world: &mut World) {
        world.write_proxy_link(self.connection, &self.delayed);
        world.close_proxy_link(self.connection);
    }

    /// Returns how many of the next `length` bytes precede the cut.
    fn pass(&mut self, now_us: u64, direction: Direction, length: usize) -> usize {
        if self.is_cut {
            return 0;
        }
        let Some(cut) = self.cut.as_mut().filter(|cut| cut.direction == direction) else { return length };
        let passing = length.min(cut.after_bytes);
        cut.after_bytes -= passing;
        if passing < length {
            self.is_cut = true;
            self.fails_at_us.get_or_insert(now_us + cut.proxy_delay_us);
        }
        passing
    }
}
