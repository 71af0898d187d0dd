//! Loopback ports that no other thread or test process is given.
//!
//! A block of ports is reserved by binding an abstract Unix socket, which the kernel releases when the process
//! exits. All ports are below the ephemeral range, where an outgoing connection could take a killed process's
//! port before it restarts. `tests/lab/network.py` reserves blocks by the same names.

use socket2::{Domain, Socket, Type};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Mutex;

const SINGLE_PORTS: Range<u16> = 11_000..25_000;
/// One socket per port would exceed the usual limit of 1,024 open files.
const SINGLE_BLOCK: u16 = 50;
/// Starts above the ports of a `vedette up` with default settings.
const FLEET_PORTS: Range<u16> = 7_000..11_000;
/// `vedette up` gives sentinel N the two ports from base + 20,000 + 100 * N. With this distance between bases,
/// those of different fleets cannot overlap for up to 11 sentinels.
const FLEET_BLOCK: u16 = 22;

pub(crate) fn free_port() -> u16 {
    static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut unused = UNUSED.lock().unwrap();
    loop {
        if let Some(port) = unused.find(|&port| is_free(port)) {
            return port;
        }
        *unused = reserve_block(SINGLE_PORTS, SINGLE_BLOCK);
    }
}

pub(crate) fn free_ports(count: usize) -> Vec<u16> {
    (0..count).map(|_| free_port()).collect()
}

/// A value for `--port-base`, with room for 22 servers and 5 sentinels.
pub(crate) fn fleet_port_base() -> u16 {
    loop {
        let servers = reserve_block(FLEET_PORTS, FLEET_BLOCK);
        let base = servers.start;
        let sentinels = (0..5).map(|index| base + 20_000 + 100 * index).flat_map(|port| [port, port + 1]);
        // `vedette up` replaces a port that is in use with the next one, which may belong to another fleet.
        if servers.chain(sentinels).all(is_free) {
            return base;
        }
    }
}

fn reserve_block(ports: Range<u16>, size: u16) -> Range<u16> {
    let count = ports.len() / usize::from(size);
    // Each run starts elsewhere, because sentinels left by an aborted run keep connecting to their old ports.
    let offset = std::process::id() as usize % count;
    for first in ports.clone().step_by(size.into()).take(count).cycle().skip(offset).take(count) {
        let name = SocketAddr::from_abstract_name(format!("vedette-test-ports-{first}")).unwrap();
        match UnixDatagram::bind_addr(&name) {
            Ok(reservation) => {
                std::mem::forget(reservation);
                return first..first + size;
            }
            Err(error) => assert_eq!(error.kind(), std::io::ErrorKind::AddrInUse, "{error}"),
        }
    }
    panic!("all ports in {ports:?} are reserved by running tests");
}

/// Binds without listening. A child that another thread is starting holds a copy of the socket until its
/// `exec`, and a copy that listens would keep the port in use.
fn is_free(port: u16) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_reuse_address(true).unwrap();
    socket.bind(&std::net::SocketAddr::from(([127, 0, 0, 1], port)).into()).is_ok()
}
