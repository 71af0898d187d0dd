//! Asks the kernel whether a socket's output has reached the peer.

#![allow(unsafe_code, reason = "SIOCOUTQ has no safe wrapper")]

use rustix::ioctl::{Getter, Opcode, ioctl};
use std::ffi::c_int;
use std::os::fd::AsFd;

/// From `asm-generic/ioctls.h`. Some other architectures use another number.
const SIOCOUTQ: Opcode = 0x5411;
const IS_SUPPORTED: bool = cfg!(any(target_arch = "x86_64", target_arch = "aarch64"));

/// Whether the peer has acknowledged every byte. Until then, a reset would discard output. False if unknown.
pub(crate) fn is_empty(socket: impl AsFd) -> bool {
    // SAFETY: SIOCOUTQ writes one `int` and changes nothing.
    IS_SUPPORTED && unsafe { ioctl(socket, Getter::<SIOCOUTQ, c_int>::new()) } == Ok(0)
}
