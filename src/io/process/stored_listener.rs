//! Keeps a listening socket in systemd's file descriptor store, which passes it to the service's next process.
//! Without systemd, or without `FileDescriptorStoreMax`, nothing is kept.

#![allow(unsafe_code, reason = "takes ownership of an inherited descriptor")]

use sd_notify::NotifyState;
use std::net::TcpListener;
use std::os::fd::{AsFd, FromRawFd};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const NAME: NotifyState<'_> = NotifyState::FdName("listener");

pub(crate) fn take() -> Option<TcpListener> {
    static IS_TAKEN: AtomicBool = AtomicBool::new(false);
    let descriptor = sd_notify::listen_fds().ok()?.next().filter(|_| !IS_TAKEN.swap(true, Relaxed))?;
    // SAFETY: systemd has passed this open descriptor to this process, and only the first call takes it.
    Some(unsafe { TcpListener::from_raw_fd(descriptor) })
}

pub(crate) fn store(socket: &TcpListener) {
    // After a failure, the next process binds the port again.
    let _ = sd_notify::notify_with_fds(&[NotifyState::FdStore, NAME], &[socket.as_fd()]);
}

pub(crate) fn remove(socket: TcpListener) {
    drop(socket);
    let _ = sd_notify::notify(&[NotifyState::FdStoreRemove, NAME]);
}
