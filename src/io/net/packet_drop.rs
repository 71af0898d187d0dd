//! Makes the kernel drop the packets that arrive for one IPv4 socket, without an acknowledgement or a reset.

#![allow(unsafe_code, reason = "IP_MINTTL has no safe wrapper")]

use std::ffi::c_int;
use std::io;
use std::os::fd::{AsFd, AsRawFd};

/// Unlike a firewall rule or a socket filter, a minimum TTL needs no privileges. Packets start with a TTL of 64.
pub(crate) fn set(socket: impl AsFd, is_dropping: bool) -> io::Result<()> {
    let min_ttl: c_int = if is_dropping { 255 } else { 0 };
    let (value, length) = ((&raw const min_ttl).cast(), size_of::<c_int>() as libc::socklen_t);
    // SAFETY: the kernel reads one `int`.
    match unsafe {
        libc::setsockopt(socket.as_fd().as_raw_fd(), libc::IPPROTO_IP, libc::IP_MINTTL, value, length)
    } {
        0 => Ok(()),
        _ => Err(io::Error::last_os_error()),
    }
}
