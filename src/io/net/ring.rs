//! Reads or writes several sockets in one system call, with io_uring(7).
//!
//! Each operation behaves like a non-blocking `recv` or `send` and is complete when the call returns: the
//! kernel keeps no buffer or socket, and sends nothing later. Operations that are not attempted are left to
//! plain system calls, which handle everything if the host forbids io_uring.

#![allow(unsafe_code, reason = "io_uring passes raw buffers to the kernel")]

use io_uring::{IoUring, opcode, squeue, types::Fd};
use rustix::io::Errno;
use rustix::net::{RecvFlags, SendFlags};
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};

/// Bytes transferred for each socket. `None` if the operation was not attempted.
type BatchResults<const N: usize> = [Option<Result<usize, Errno>>; N];

/// Serves up to `N` sockets per call. The default ring is closed and attempts nothing.
#[derive(Default)]
pub(crate) struct SizedRing<const N: usize>(Option<IoUring>);

impl<const N: usize> SizedRing<N> {
    /// Opens a ring that only the calling thread can use. Fails before Linux 6.1, and where seccomp or
    /// `kernel.io_uring_disabled` forbid it.
    pub(crate) fn open() -> io::Result<Self> {
        let ring = IoUring::builder().setup_single_issuer().setup_defer_taskrun().build(N as u32)?;
        Ok(Self(Some(ring)))
    }

    pub(crate) fn is_open(&self) -> bool {
        self.0.is_some()
    }

    /// Appends each socket's available data to its buffer, up to the buffer's capacity.
    pub(crate) fn receive(&mut self, sockets: &[BorrowedFd<'_>], buffers: &mut [Vec<u8>]) -> BatchResults<N> {
        let reads = sockets.iter().zip(&mut *buffers).map(|(socket, buffer)| {
            let room = buffer.spare_capacity_mut();
            let read = opcode::Recv::new(Fd(socket.as_raw_fd()), room.as_mut_ptr().cast(), length(room));
            read.flags(RecvFlags::DONTWAIT.bits() as i32).build()
        });
        // SAFETY: sockets and buffers are borrowed for longer than the call.
        let transferred = unsafe { self.complete(reads) };
        for (buffer, transferred) in buffers.iter_mut().zip(transferred) {
            if let Some(Ok(count)) = transferred {
                // SAFETY: the kernel has initialized `count` bytes at the start of the spare capacity.
                unsafe { buffer.set_len(buffer.len() + count) };
            }
        }
        transferred
    }

    /// Writes to each socket as many of its bytes as it accepts.
    pub(crate) fn send(&mut self, writes: &[(BorrowedFd<'_>, &[u8])]) -> BatchResults<N> {
        let writes = writes.iter().map(|(socket, bytes)| {
            let write = opcode::Send::new(Fd(socket.as_raw_fd()), bytes.as_ptr(), length(bytes));
            write.flags((SendFlags::DONTWAIT | SendFlags::NOSIGNAL).bits() as i32).build()
        });
        // SAFETY: sockets and bytes are borrowed for longer than the call.
        unsafe { self.complete(writes) }
    }

    /// Returns when every operation has completed or can no longer start.
    ///
    /// # Safety
    /// The memory and descriptors that the operations refer to must stay valid until then.
    unsafe fn complete(&mut self, operations: impl Iterator<Item = squeue::Entry>) -> BatchResults<N> {
        let mut transferred = [None; N];
        let Some(ring) = &mut self.0 else { return transferred };
        let (mut queue, mut open) = (ring.submission(), 0);
        for (number, operation) in (0..N as u64).zip(operations) {
            // SAFETY: the caller keeps the operands valid, and the loop below waits for completion.
            open += usize::from(unsafe { queue.push(&operation.user_data(number)) }.is_ok());
        }
        drop(queue);
        while open > 0 {
            let entered = ring.submit_and_wait(open);
            for done in ring.completion() {
                let count =
                    usize::try_from(done.result()).map_err(|_| Errno::from_raw_os_error(-done.result()));
                transferred[done.user_data() as usize] = Some(count);
                open -= 1;
            }
            let is_refused = entered.is_err_and(|error| error.kind() != io::ErrorKind::Interrupted);
            if is_refused && open == ring.submission().len() {
                // Close the ring, so that a later call cannot submit the remaining operations.
                self.0 = None;
                break;
            }
        }
        transferred
    }
}

/// Caps the length at `i32::MAX`. The kernel never transfers more in one call.
fn length<T>(bytes: &[T]) -> u32 {
    bytes.len().min(i32::MAX as usize) as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;

    type Ring = SizedRing<16>;

    /// Tells the test runner if the host has no io_uring.
    fn ring_or_skip() -> Option<Ring> {
        let report = |error: &io::Error| {
            println!("NOT RUN: needs io_uring: use a kernel and container that permit it ({error})")
        };
        Ring::open().inspect_err(report).ok()
    }

    #[test]
    fn each_socket_has_its_own_outcome_and_none_is_waited_for() {
        let Some(mut ring) = ring_or_skip() else { return };
        let [(talker, mut peer), (silent, _peer), (left, gone)] =
            [(); 3].map(|()| UnixStream::pair().unwrap());
        gone.shutdown(std::net::Shutdown::Both).unwrap();
        peer.write_all(b"more than fits").unwrap();
        let mut buffers = [(); 3].map(|()| Vec::with_capacity(5));
        buffers[0].push(b'>');
        let transferred = ring.receive(&[talker.as_fd(), silent.as_fd(), left.as_fd()], &mut buffers);
        assert_eq!(transferred[..4], [Some(Ok(4)), Some(Err(Errno::AGAIN)), Some(Ok(0)), None]);
        assert_eq!(buffers, [&b">more"[..], b"", b""]);

        let flood = vec![0; 32 << 20];
        let transferred =
            ring.send(&[(silent.as_fd(), &flood), (silent.as_fd(), &flood), (left.as_fd(), b"x")]);
        assert!(matches!(transferred[0], Some(Ok(count)) if count < flood.len()));
        assert_eq!(transferred[1..3], [Some(Err(Errno::AGAIN)), Some(Err(Errno::PIPE))]);
    }

    #[test]
    fn rejected_ring_closes_without_attempting_io() {
        // The kernel rejects a ring that another thread created.
        let Some(mut ring) = std::thread::spawn(ring_or_skip).join().unwrap() else {
            return;
        };
        let (socket, _peer) = UnixStream::pair().unwrap();
        assert_eq!(ring.send(&[(socket.as_fd(), b"x")])[0], None);
        assert!(!ring.is_open());
    }
}
