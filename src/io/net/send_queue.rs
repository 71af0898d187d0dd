//! Asks the kernel whether a socket's output has reached the peer.

#![allow(unsafe_code, reason = "SIOCOUTQ and TCP_INFO have no safe wrappers")]

use rustix::ioctl::{Getter, Opcode, ioctl};
use std::ffi::c_int;
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

/// From `asm-generic/ioctls.h`. Some other architectures use another number.
const SIOCOUTQ: Opcode = 0x5411;
const IS_SUPPORTED: bool = cfg!(any(target_arch = "x86_64", target_arch = "aarch64"));

/// Whether the peer has acknowledged every byte. Until then, a reset would discard output. False if unknown.
pub(crate) fn is_empty(socket: impl AsFd) -> bool {
    // SAFETY: SIOCOUTQ writes one `int` and changes nothing.
    IS_SUPPORTED && unsafe { ioctl(socket, Getter::<SIOCOUTQ, c_int>::new()) } == Ok(0)
}

/// The time since the peer's last acknowledgement, if a segment that was sent still lacks one. Output that waits for a
/// closed receive window has not been sent, so a peer that only stops reading gives `None`.
pub(crate) fn unacknowledged(socket: impl AsFd) -> Option<Duration> {
    let mut length = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: `tcp_info` has only integers, and the kernel writes at most `length` bytes of it.
    let (status, info) = unsafe {
        let mut info: libc::tcp_info = std::mem::zeroed();
        let (socket, target) = (socket.as_fd().as_raw_fd(), (&raw mut info).cast());
        (libc::getsockopt(socket, libc::IPPROTO_TCP, libc::TCP_INFO, target, &raw mut length), info)
    };
    (status == 0 && info.tcpi_unacked > 0).then(|| Duration::from_millis(info.tcpi_last_ack_recv.into()))
}
