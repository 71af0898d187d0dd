//! Lets one task poll many sockets. Each socket has its own waker that records its number, so the task polls
//! only the sockets that were woken.
//!
//! A woken socket is returned once, by the next [`Ready::poll`].

use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

/// The set of woken sockets.
pub(crate) struct Ready<N> {
    inner: Mutex<Inner<N>>,
}

impl<N> Default for Ready<N> {
    fn default() -> Self {
        Ready { inner: Mutex::default() }
    }
}

struct Inner<N> {
    woken: Vec<Arc<SocketWaker<N>>>,
    task: Option<Waker>,
}

impl<N> Default for Inner<N> {
    fn default() -> Self {
        Inner { woken: Vec::new(), task: None }
    }
}

/// The waker of one socket.
pub(crate) struct SocketWaker<N> {
    number: N,
    is_queued: AtomicBool,
    ready: Arc<Ready<N>>,
}

impl<N: Copy + Send + Sync + 'static> Ready<N> {
    /// Creates the waker for `number`. It starts out woken, so that a new socket is polled.
    pub(crate) fn waker_for(self: &Arc<Self>, number: N) -> Waker {
        let waker = Arc::new(SocketWaker { number, is_queued: AtomicBool::new(false), ready: self.clone() });
        waker.wake_by_ref();
        Waker::from(waker)
    }

    /// Appends the numbers of all woken sockets to `numbers`. Returns `Pending` if there are none.
    pub(crate) fn poll(&self, context: &mut Context<'_>, numbers: &mut Vec<N>) -> Poll<()> {
        let mut inner = self.inner.lock();
        for waker in inner.woken.drain(..) {
            // Cleared before the socket is polled, so that a later event wakes it again. A swap also makes the
            // event of a wake that found the flag set visible to this thread.
            waker.is_queued.swap(false, Ordering::AcqRel);
            numbers.push(waker.number);
        }
        if !inner.task.as_ref().is_some_and(|task| task.will_wake(context.waker())) {
            inner.task = Some(context.waker().clone());
        }
        if numbers.is_empty() { Poll::Pending } else { Poll::Ready(()) }
    }
}

impl<N: Send + Sync> Wake for SocketWaker<N> {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }
        let mut inner = self.ready.inner.lock();
        let first = inner.woken.is_empty();
        inner.woken.push(self.clone());
        // Only the first entry needs to wake the task.
        if first && let Some(task) = &inner.task {
            task.wake_by_ref();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;

    #[tokio::test]
    async fn each_woken_socket_is_returned_once() {
        let ready = Arc::new(Ready::default());
        let (one, two) = (ready.waker_for(1), ready.waker_for(2));
        let next = |ready: Arc<Ready<i32>>| async move {
            let mut numbers = Vec::new();
            poll_fn(|context| ready.poll(context, &mut numbers)).await;
            numbers
        };
        assert_eq!(next(ready.clone()).await, [1, 2]);
        let waiting = tokio::spawn(next(ready.clone()));
        tokio::task::yield_now().await;
        two.wake_by_ref();
        two.wake_by_ref();
        assert_eq!(waiting.await.unwrap(), [2]);
        one.wake();
        assert_eq!(next(ready).await, [1]);
    }
}
