//! Shutdown signals. The first SIGTERM or SIGINT requests a graceful shutdown, and a second exits
//! immediately. Terminal commands also stop on SIGHUP. A data server may take long to stop or refuse to, so
//! it receives each signal through [`Signals`].
//!
//! Both types must be created inside a tokio runtime.

use std::io;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::watch;

/// A shutdown request. Cheap to clone; every clone sees the same request.
#[derive(Clone, Debug)]
pub(crate) struct Shutdown {
    request: watch::Receiver<Option<&'static str>>,
}

impl Shutdown {
    /// Listens for SIGTERM and SIGINT. SIGHUP does not stop the process; `reload` handles it.
    pub(crate) fn on_signals() -> io::Result<Self> {
        Self::listen(false, true)
    }

    /// Like `on_signals`, but also stops on SIGHUP unless the process was started with nohup.
    pub(crate) fn on_signals_and_hangup() -> io::Result<Self> {
        Self::listen(stops_on_hangup()?, true)
    }

    /// Like `on_signals_and_hangup`, but ignores further signals. For a process whose shutdown has its own time limit,
    /// and whose children would be killed by its exit.
    pub(crate) fn on_first_signal() -> io::Result<Self> {
        Self::listen(stops_on_hangup()?, false)
    }

    fn listen(stop_on_hangup: bool, exit_on_repeat: bool) -> io::Result<Self> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let mut hangup = signal(SignalKind::hangup())?;
        let (sender, request) = watch::channel(None);
        tokio::spawn(async move {
            let name = next_signal(&mut terminate, &mut interrupt, &mut hangup, stop_on_hangup).await;
            let _ = sender.send(Some(name));
            if !exit_on_repeat {
                // The handlers stay installed after their listeners are dropped.
                return;
            }
            // A closing terminal may send SIGHUP twice, which must not force an exit.
            let again = next_signal(&mut terminate, &mut interrupt, &mut hangup, false).await;
            // By convention, the exit status is 128 plus the signal number.
            std::process::exit(if again == "SIGTERM" { 143 } else { 130 });
        });
        Ok(Shutdown { request })
    }

    /// A `Shutdown` that the test triggers by sending a signal name.
    #[cfg(test)]
    fn manual() -> (watch::Sender<Option<&'static str>>, Self) {
        let (sender, request) = watch::channel(None);
        (sender, Shutdown { request })
    }

    /// Returns the signal's name when the process was asked to stop.
    pub(crate) async fn requested(&mut self) -> &'static str {
        let received = self.request.wait_for(Option::is_some).await.map(|name| name.unwrap_or("stop")).ok();
        match received {
            Some(name) => name,
            // The sender is gone, so no request can arrive.
            None => std::future::pending().await,
        }
    }

    #[cfg(test)]
    fn is_requested(&self) -> bool {
        self.request.borrow().is_some()
    }
}

/// Delivers each SIGTERM and SIGINT, for a process that may take long to stop. Service managers repeat their
/// signal every second, which must not abort the final snapshot.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    pub(crate) fn listen() -> io::Result<Self> {
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// Waits for the next signal and returns its name. If `is_ending`, a SIGINT exits immediately, as in
    /// Redis.
    pub(crate) async fn next(&mut self, is_ending: bool) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => {
                if is_ending {
                    std::process::exit(130);
                }
                "SIGINT"
            }
        }
    }
}

fn stops_on_hangup() -> io::Result<bool> {
    Ok(!ignores_hangup(&std::fs::read_to_string("/proc/self/status")?))
}

/// Whether the process was started with SIGHUP ignored. `status` is the text of `/proc/self/status`.
fn ignores_hangup(status: &str) -> bool {
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    mask.is_some_and(|mask| u64::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & 1 != 0))
}

async fn next_signal(
    terminate: &mut Signal,
    interrupt: &mut Signal,
    hangup: &mut Signal,
    stop_on_hangup: bool,
) -> &'static str {
    loop {
        tokio::select! {
            _ = terminate.recv() => return "SIGTERM",
            _ = interrupt.recv() => return "SIGINT",
            _ = hangup.recv() => {
                if stop_on_hangup {
                    return "SIGHUP";
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_clone_sees_the_request() {
        let (sender, mut first) = Shutdown::manual();
        let mut second = first.clone();
        assert!(!first.is_requested());
        sender.send(Some("SIGTERM")).unwrap();
        assert_eq!(first.requested().await, "SIGTERM");
        assert_eq!(second.requested().await, "SIGTERM");
    }

    #[test]
    fn ignored_sighup_is_detected() {
        let status =
            |mask: &str| format!("SigBlk:\t0000000000000001\nSigIgn:\t{mask}\nSigCgt:\t0000000000000001\n");
        assert!(ignores_hangup(&status("0000000000001001")));
        assert!(!ignores_hangup(&status("0000000000001000")));
        assert!(!ignores_hangup(""));
    }
}
