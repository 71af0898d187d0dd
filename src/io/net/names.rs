//! Asynchronous host name resolution with a cache.
//!
//! At most one lookup per name is in flight, so a hung resolver costs one thread per name. A caller waits
//! briefly for the lookup and then gets the last good addresses. It waits for the whole lookup only if the
//! name has never resolved.
//!
//! The names of open connections are resolved again periodically, because a connection that was opened on a stale
//! answer would otherwise stay with the wrong server.

use crate::base::model::name_check::NameCheck;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

const FRESH: Duration = Duration::from_secs(1);
/// How long after the start of a lookup a caller with a cached result still waits for it.
const GRACE: Duration = Duration::from_millis(100);
/// Interval of the lookups in `wait_for_move`. The cache limits how many reach the resolver.
const MOVE_CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// Cache size limit, far above the size of any fleet.
const NAMES_MAX: usize = 16_384;

/// The future of one lookup.
pub type Found = Pin<Box<dyn Future<Output = io::Result<Vec<IpAddr>>> + Send>>;

/// The system resolver, or a test's replacement.
pub(crate) type Lookup = dyn Fn(String) -> Found + Send + Sync;

/// Called when a name resolves to a different address, with the name, the old address and the new one.
pub(crate) type Moved = dyn Fn(&str, IpAddr, IpAddr) + Send + Sync;

pub struct Names {
    lookup: Box<Lookup>,
    moved: Box<Moved>,
    /// Results younger than this are served from the cache.
    fresh: Duration,
    known: Arc<Mutex<BTreeMap<String, Entry>>>,
}

#[derive(Default)]
struct Entry {
    good: Option<(Vec<IpAddr>, Instant)>,
    /// The lookup in flight. It completes once `good` is updated, or with the error.
    running: Option<RunningLookup>,
    connections: Vec<OpenConnection>,
    /// The task that checks `connections`.
    checker: Option<JoinHandle<()>>,
}

#[derive(Clone)]
struct RunningLookup {
    result: watch::Receiver<Option<Result<(), Arc<io::Error>>>>,
    started_at: Instant,
}

struct OpenConnection {
    ip: IpAddr,
    check: NameCheck,
    moved: oneshot::Sender<()>,
}

impl Names {
    /// The system's resolver, on the runtime's blocking threads.
    pub(crate) fn of_system(moved: Box<Moved>) -> Arc<Self> {
        let lookup = |host: String| -> Found {
            Box::pin(async move {
                let found = tokio::net::lookup_host((host, 0)).await?;
                Ok(found.map(|address| address.ip()).collect())
            })
        };
        Self::new(Box::new(lookup), moved, FRESH)
    }

    pub fn new(lookup: Box<Lookup>, moved: Box<Moved>, fresh: Duration) -> Arc<Self> {
        Arc::new(Names { lookup, moved, fresh, known: Arc::default() })
    }

    /// Resolves `host`, preferred address first. An IP literal resolves to itself.
    pub(crate) async fn find(self: &Arc<Self>, host: &str) -> io::Result<Vec<IpAddr>> {
        if let Ok(ip) = host.parse() {
            return Ok(vec![ip]);
        }
        let (mut running, good) = {
            let mut known = self.known.lock();
            if known.len() >= NAMES_MAX && !known.contains_key(host) {
                known.retain(|_, entry| entry.running.is_some() || entry.checker.is_some());
            }
            let entry = known.entry(host.to_owned()).or_default();
            if let Some((good, at)) = &entry.good
                && at.elapsed() < self.fresh
            {
                return Ok(good.clone());
            }
            let running = entry.running.clone().unwrap_or_else(|| self.start_lookup(host, entry));
            (running, entry.good.as_ref().map(|(good, _)| good.clone()))
        };
        let deadline = running.started_at + GRACE;
        let answered = async {
            match running.result.wait_for(Option::is_some).await {
                Ok(answer) => answer.clone().and_then(Result::err),
                // The runtime is shutting down.
                Err(_) => Some(Arc::new(io::ErrorKind::Interrupted.into())),
            }
        };
        let error = match &good {
            None => answered.await,
            Some(_) => tokio::time::timeout_at(deadline, answered).await.unwrap_or_default(),
        };
        let now = self.known.lock().get(host).and_then(|entry| entry.good.clone());
        match (error, now.map(|(good, _)| good).or(good)) {
            (_, Some(good)) => Ok(good),
            (Some(error), None) => Err(io::Error::new(error.kind(), error)),
            (None, None) => Err(io::ErrorKind::NotFound.into()),
        }
    }

    /// Registers a connection to `host` at `ip`. The receiver gets a message once the name has moved elsewhere.
    pub(super) fn watch(self: &Arc<Self>, host: &str, ip: IpAddr) -> oneshot::Receiver<()> {
        let (moved, receiver) = oneshot::channel();
        let mut known = self.known.lock();
        let entry = known.entry(host.to_owned()).or_default();
        entry.connections.push(OpenConnection { ip, check: NameCheck::default(), moved });
        if entry.checker.as_ref().is_none_or(JoinHandle::is_finished) {
            entry.checker = Some(tokio::spawn(self.clone().check_connections(host.to_owned())));
        }
        receiver
    }

    /// Runs until the last connection to `host` has ended.
    async fn check_connections(self: Arc<Self>, host: String) {
        let mut last_answer_at = Instant::now();
        while let Some(interval) = self.next_check(&host) {
            tokio::time::sleep(interval).await;
            // The cache is read instead of the result, because only its time tells a new answer from an old one.
            let _ = self.find(&host).await;
            let mut known = self.known.lock();
            let Some(Entry { good: Some((found, at)), connections, .. }) = known.get_mut(&host) else {
                continue;
            };
            let is_new = *at > last_answer_at;
            last_answer_at = *at;
            let has_moved =
                |open: &mut OpenConnection| open.check.record(is_new.then(|| found.contains(&open.ip)));
            // The connection may have ended meanwhile.
            connections.extract_if(.., has_moved).for_each(|open| _ = open.moved.send(()));
        }
    }

    fn next_check(&self, host: &str) -> Option<Duration> {
        let mut known = self.known.lock();
        let names = known.len();
        let entry = known.get_mut(host)?;
        entry.connections.retain(|open| !open.moved.is_closed());
        if entry.connections.is_empty() {
            (entry.connections, entry.checker) = (Vec::new(), None);
        }
        entry.connections.iter().map(|open| open.check.interval(names)).min()
    }

    /// Returns the new addresses of `host` once it resolves to none of `old`.
    pub(super) async fn wait_for_move(self: &Arc<Self>, host: &str, old: &[IpAddr]) -> Vec<IpAddr> {
        loop {
            tokio::time::sleep(MOVE_CHECK_INTERVAL).await;
            if let Ok(found) = self.find(host).await
                && !found.iter().any(|ip| old.contains(ip))
            {
                return found;
            }
        }
    }

    /// The first address of the last successful lookup, without starting a new one.
    pub(crate) fn known(&self, host: &str) -> Option<IpAddr> {
        self.known.lock().get(host)?.good.as_ref()?.0.first().copied()
    }

    /// Every address of the last successful lookup, without starting a new one.
    pub(crate) fn all_known(&self, host: &str) -> Vec<IpAddr> {
        let known = self.known.lock();
        known
            .get(host)
            .and_then(|entry| entry.good.as_ref())
            .map(|(good, _)| good.clone())
            .unwrap_or_default()
    }

    fn start_lookup(self: &Arc<Self>, host: &str, entry: &mut Entry) -> RunningLookup {
        let (sender, result) = watch::channel(None);
        let running = RunningLookup { result, started_at: Instant::now() };
        entry.running = Some(running.clone());
        let (this, host) = (self.clone(), host.to_owned());
        let pending_lookup = (self.lookup)(host.clone());
        tokio::spawn(async move {
            let answer = pending_lookup.await;
            let mut moved = None;
            let result = {
                let mut known = this.known.lock();
                let entry = known.entry(host.clone()).or_default();
                entry.running = None;
                match answer {
                    Ok(found) if !found.is_empty() => {
                        let before = entry.good.as_ref().and_then(|(good, _)| good.first().copied());
                        // The name has not moved if the old address is still among the results.
                        moved = before.filter(|old| !found.contains(old)).zip(found.first().copied());
                        entry.good = Some((found, Instant::now()));
                        Ok(())
                    }
                    Ok(_) => Err(Arc::new(io::ErrorKind::NotFound.into())),
                    Err(error) => Err(Arc::new(error)),
                }
            };
            if let Some((old, new)) = moved {
                (this.moved)(&host, old, new);
            }
            // All waiters may be gone.
            let _ = sender.send(Some(result));
        });
        running
    }
}

impl std::fmt::Debug for Names {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Names({})", self.known.lock().len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::sync::{Mutex as AsyncMutex, mpsc};

    fn ip(last: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, last])
    }

    /// A mock resolver whose answers and timing the test controls.
    struct MockResolver {
        names: Arc<Names>,
        answers: mpsc::UnboundedSender<io::Result<Vec<IpAddr>>>,
        lookups: Arc<AtomicUsize>,
        moves: Arc<Mutex<Vec<String>>>,
    }

    fn mock_resolver() -> MockResolver {
        let (answers, queue) = mpsc::unbounded_channel::<io::Result<Vec<IpAddr>>>();
        let (queue, asked) = (Arc::new(AsyncMutex::new(queue)), Arc::new(AtomicUsize::new(0)));
        let moves: Arc<Mutex<Vec<String>>> = Arc::default();
        let (counted, noted) = (asked.clone(), moves.clone());
        let lookup = move |_: String| -> Found {
            counted.fetch_add(1, Ordering::Relaxed);
            let queue = queue.clone();
            Box::pin(async move { queue.lock().await.recv().await.unwrap_or_else(|| Ok(Vec::new())) })
        };
        let moved =
            move |host: &str, old: IpAddr, new: IpAddr| noted.lock().push(format!("{host} {old} {new}"));
        MockResolver {
            names: Names::new(Box::new(lookup), Box::new(moved), Duration::ZERO),
            answers,
            lookups: asked,
            moves,
        }
    }

    #[tokio::test]
    async fn hung_resolver_is_queried_once_and_cache_is_used() {
        let resolver = mock_resolver();
        resolver.answers.send(Ok(vec![ip(1)])).unwrap();
        assert_eq!(resolver.names.find("data").await.unwrap(), [ip(1)]);
        // From now on nothing is answered.
        for _ in 0..5 {
            assert_eq!(resolver.names.find("data").await.unwrap(), [ip(1)]);
        }
        assert_eq!(resolver.lookups.load(Ordering::Relaxed), 2, "one lookup at a time");
        assert_eq!(resolver.names.find("10.0.0.7").await.unwrap(), [ip(7)], "an IP literal needs no lookup");
        assert_eq!(resolver.lookups.load(Ordering::Relaxed), 2);
    }

    #[tokio::test]
    async fn failed_lookup_keeps_cache_and_address_change_is_reported() {
        let resolver = mock_resolver();
        resolver.answers.send(Err(io::ErrorKind::NotFound.into())).unwrap();
        assert!(resolver.names.find("data").await.is_err(), "never known");
        for answer in [Ok(vec![ip(1)]), Err(io::ErrorKind::NotFound.into()), Ok(vec![ip(2), ip(1)])] {
            resolver.answers.send(answer).unwrap();
            assert!(resolver.names.find("data").await.unwrap().contains(&ip(1)));
        }
        assert!(
            resolver.moves.lock().is_empty(),
            "a new first address is not a move while the old one is still listed"
        );
        resolver.answers.send(Ok(vec![ip(9)])).unwrap();
        assert_eq!(resolver.names.find("data").await.unwrap(), [ip(9)]);
        assert_eq!(*resolver.moves.lock(), ["data 10.0.0.2 10.0.0.9"]);
    }
}
