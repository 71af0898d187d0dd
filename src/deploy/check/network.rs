//! Checks listen addresses against this host's addresses, and against the password that protects them.

use super::report::Report;
use crate::base::config::bind::Bind;
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs, UdpSocket};

/// The address that a listener would use: as in Redis, a name's first IPv4 address is preferred.
pub(super) fn resolve(host: &str) -> Option<SocketAddr> {
    let found: Vec<SocketAddr> = (host, 0).to_socket_addrs().ok()?.collect();
    found.iter().find(|address| address.is_ipv4()).or(found.first()).copied()
}

/// Binding a UDP socket asks the kernel without accepting connections or taking the daemon's port.
pub(super) fn is_foreign(address: SocketAddr) -> bool {
    UdpSocket::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

/// Reports the required addresses that this host lacks.
pub(super) fn check_addresses(report: &mut Report, key: &str, bind: &Bind) {
    for host in bind.0.iter().filter(|host| !host.starts_with('-') && !host.contains('*')) {
        if resolve(host).is_some_and(is_foreign) {
            let remedy = "use one that `ip address` lists, or check the file on the host that it is for";
            report.error(key, format!("this host has no address {host}; {remedy}"));
        }
    }
}

/// Who may connect to a daemon's TCP ports.
pub(super) struct Exposure {
    pub requires_password: bool,
    pub protected_mode: bool,
    pub requires_certificate: bool,
    /// A Unix socket or HTTP, to which protected mode does not apply.
    pub has_other_listener: bool,
}

pub(super) fn check_exposure(report: &mut Report, bind: &Bind, exposure: &Exposure) {
    let shown = bind.0.join(" ");
    let is_local = |host: &String| {
        let host = host.trim_start_matches('-');
        let is_local_ip = |ip: IpAddr| ip.is_loopback() || ip.is_unspecified();
        host.contains('*') || resolve(host).is_some_and(|address| is_local_ip(address.ip()))
    };
    let has_loopback = bind.0.iter().any(is_local);
    if !has_loopback {
        report.warning(
            "bind",
            format!(
                "{shown} has no loopback address, but commands on this host connect to {0} by default; add {0}",
                Ipv4Addr::LOCALHOST
            ),
        );
    }
    if bind.is_loopback() || exposure.requires_password {
        return;
    }
    let problem = format!("{shown} accepts remote connections, but there is no password");
    if !exposure.protected_mode {
        if !exposure.requires_certificate {
            let effect = "anyone who can reach the port has full access";
            report.warning(
                "bind",
                format!("{problem} and protected-mode is off, so {effect}; set requirepass-file"),
            );
        }
    } else if has_loopback || exposure.has_other_listener {
        let effect = "protected mode refuses every remote client";
        report.warning("bind", format!("{problem}, so {effect}; set requirepass-file"));
    } else {
        report.error(
            "bind",
            format!("{problem}, so protected mode refuses every client; set requirepass-file"),
        );
    }
}
