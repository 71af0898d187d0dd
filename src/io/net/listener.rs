//! Listening sockets: binding, and the options of accepted connections.

use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use tokio::net::TcpStream;

#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {host} port {port}: {why}")]
pub(crate) struct BindError {
    pub host: String,
    pub port: u16,
    pub kind: io::ErrorKind,
    /// The reason, with advice for a data server. A sentinel builds its own message.
    pub why: String,
}

/// Listens on every address in `hosts`, all on the same port. Port 0 picks a free one. As in Redis, a host
/// prefixed with `-` may be absent on this machine, and so may IPv6 support. `missing` is called in both
/// cases. Does not need an async runtime.
pub(crate) fn bind(
    hosts: &[String],
    port: u16,
    backlog: u32,
    mut missing: impl FnMut(&str),
) -> Result<Vec<std::net::TcpListener>, BindError> {
    let mut port = port;
    let mut listeners = Vec::new();
    for host in hosts {
        let (host, optional) = host.strip_prefix('-').map_or((host.as_str(), false), |host| (host, true));
        let fail = |kind, why| BindError { host: host.to_owned(), port, kind, why };
        let address = resolve(host, port).map_err(|error| {
            let why = format!("not an address of this machine ({error}); write it as 127.0.0.1, ::1 or *");
            fail(error.kind(), why)
        })?;
        match listen(address, backlog) {
            Ok(listener) => {
                if let Ok(address) = listener.local_addr() {
                    port = address.port();
                }
                listeners.push(listener);
            }
            Err(error) if optional && error.kind() == io::ErrorKind::AddrNotAvailable => missing(host),
            Err(error) if is_family_unsupported(&error) => missing(host),
            Err(error) => return Err(fail(error.kind(), remedy(&error))),
        }
    }
    if listeners.is_empty() {
        let why = "this machine has none of these addresses; `bind` one that it has".to_owned();
        return Err(BindError { host: hosts.join(" "), port, kind: io::ErrorKind::NotFound, why });
    }
    Ok(listeners)
}

static WILDCARD_COVERS_IPV6: AtomicBool = AtomicBool::new(false);

/// Makes `0.0.0.0` in a `HOST:PORT` setting of this process stand for all IPv6 addresses too.
pub(crate) fn extend_wildcard_to_ipv6() {
    WILDCARD_COVERS_IPV6.store(true, Relaxed);
}

/// The argument of [`bind`] for the host of a `HOST:PORT` setting.
pub(crate) fn hosts_for(host: &str) -> Vec<String> {
    let ipv6 = (host == "0.0.0.0" && WILDCARD_COVERS_IPV6.load(Relaxed)).then_some("-::*");
    std::iter::once(host).chain(ipv6).map(str::to_owned).collect()
}

/// Prefers a name's first IPv4 address, as Redis does.
pub(crate) fn resolve(host: &str, port: u16) -> io::Result<SocketAddr> {
    match host {
        "*" => return Ok((Ipv4Addr::UNSPECIFIED, port).into()),
        "::*" => return Ok((Ipv6Addr::UNSPECIFIED, port).into()),
        "localhost" => return Ok((Ipv4Addr::LOCALHOST, port).into()),
        _ => {}
    }
    let found: Vec<SocketAddr> = (host, port).to_socket_addrs()?.collect();
    let best = found.iter().find(|address| address.is_ipv4()).or(found.first());
    best.copied().ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// Whether the kernel lacks support for the address family, such as IPv6.
fn is_family_unsupported(error: &io::Error) -> bool {
    use rustix::io::Errno;
    let absent = [Errno::AFNOSUPPORT, Errno::PROTONOSUPPORT, Errno::PFNOSUPPORT, Errno::SOCKTNOSUPPORT];
    Errno::from_io_error(error).is_some_and(|errno| absent.contains(&errno))
}

fn remedy(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => {
            "another process has this port; stop it, or choose another with --port".to_owned()
        }
        io::ErrorKind::PermissionDenied => {
            "not permitted; ports below 1024 need privileges, choose another with --port".to_owned()
        }
        io::ErrorKind::AddrNotAvailable => {
            "this machine does not have that address; choose another with --bind, or write a - before it if it \
             may be missing"
                .to_owned()
        }
        _ => error.to_string(),
    }
}

fn listen(address: SocketAddr, backlog: u32) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into())?;
    // Accepted sockets inherit this. Without exponential backoff, a master on a lossy link hands over sooner.
    let _ = socket.set_tcp_thin_linear_timeouts(true);
    socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
    socket.set_nonblocking(true)?;
    Ok(socket.into())
}

/// The number of concurrent TLS handshakes that a port with `clients_max` clients allows in addition to its free
/// client slots.
pub(crate) fn handshakes_max(clients_max: usize) -> usize {
    (clients_max / 4).clamp(1, 1000)
}

/// Enables TCP keepalive after `idle`. Otherwise a client that vanished would hold its slot forever.
pub(crate) fn keep_alive(stream: &TcpStream, idle: Duration) {
    let interval = (idle / 3).max(Duration::from_secs(1));
    let keepalive = TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(3);
    let _ = SockRef::from(stream).set_tcp_keepalive(&keepalive);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bound(hosts: &[&str]) -> Result<(Vec<SocketAddr>, Vec<String>), BindError> {
        let hosts: Vec<String> = hosts.iter().map(|host| (*host).to_owned()).collect();
        let mut missing = Vec::new();
        let listeners = bind(&hosts, 0, 16, |host| missing.push(host.to_owned()))?;
        Ok((listeners.iter().map(|listener| listener.local_addr().unwrap()).collect(), missing))
    }

    /// 192.0.2.0/24 is reserved for documentation, so no machine has it.
    #[test]
    fn every_address_is_listened_on_and_only_those_with_a_minus_may_be_missing() {
        let (at, missing) = bound(&["127.0.0.1", "-192.0.2.1", "127.0.0.2"]).unwrap();
        let ips: Vec<String> = at.iter().map(|at| at.ip().to_string()).collect();
        assert_eq!(ips, ["127.0.0.1", "127.0.0.2"]);
        assert!(at[0].port() != 0 && at[0].port() == at[1].port());
        assert_eq!(missing, ["192.0.2.1"]);
        let refused = bound(&["127.0.0.1", "192.0.2.1"]).unwrap_err();
        assert_eq!((refused.host.as_str(), refused.kind), ("192.0.2.1", io::ErrorKind::AddrNotAvailable));
        assert!(bound(&["-192.0.2.1"]).unwrap_err().to_string().contains("none of these"));
    }
}
