//! What this sentinel sees of each instance with its own eyes. Not replicated, gone with the process;
//! judged by `subjective`, filled by `probe`.

use crate::model::status::ProbeStatus;
use crate::model::{Address, TlsFault};
use crate::sentinel::Rejection;
use crate::sentinel::facts::Facts;
use crate::sentinel::foreign::Own;
use crate::sentinel::latency::Latency;
use crate::sentinel::other_sentinels::Audience;
use crate::sentinel::request::{Request, RequestId};
use crate::sentinel::servers::Ownership;
use crate::stdx::time::{Duration, Instant};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    Down,
    /// Until this moment at the latest; then the attempt counts as failed.
    Dialing {
        until: Instant,
    },
    Up,
}

/// An answer to PING that is neither PONG nor silence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Complaint {
    Loading,
    Busy,
    CannotPersist,
    /// The first master of a new group says that it is a replica.
    NotMaster,
    /// It wants other credentials than ours.
    AuthRefused,
    /// It is there, and there is no TLS session with it.
    Tls(TlsFault),
    Other,
    /// It closes new connections with this error.
    Rejected(Rejection),
}

#[derive(Clone, Debug)]
pub struct Asked {
    pub id: RequestId,
    pub request: Request,
    pub at: Instant,
}

#[derive(Clone, Debug)]
pub struct Instance {
    pub group: String,
    pub link: Link,
    /// Counts connections: what was learned on one is about one process.
    pub generation: u64,
    pub link_since: Instant,
    /// The last answer that says: alive and serving. Begins with the watch.
    pub valid_at: Instant,
    pub ever_valid: bool,
    /// The last valid answer of the process that was agreed to be master, in that role. For people; nothing is judged
    /// by it.
    pub reigned_at: Option<Instant>,
    /// The last PING on this connection was answered so.
    pub served: bool,
    /// While every question is answered, it is presumed to have served until shortly before the next.
    pub presumed_at: Instant,
    /// Any answer at all.
    pub answered_at: Option<Instant>,
    pub complaint: Option<Complaint>,
    /// The link is up, and the next one will not be: the server does not take our credentials any more.
    pub login_refused: bool,
    /// Since when it says that it loads its data set, while it does.
    pub loading_since: Option<Instant>,
    /// First refusal or reset since it last was connected.
    pub refused_since: Option<Instant>,
    /// We closed the link ourselves: its end proves nothing.
    pub hanging_up: bool,
    pub facts: Option<Facts>,
    /// Whether the server that answers here belongs to the group.
    pub(crate) ownership: Ownership,
    /// The last question for all of INFO, and when it was asked.
    pub whole_info: Option<(u64, Instant)>,
    /// What was here when it last held its group's data.
    pub own: Option<Own>,
    /// The words of the last INFO, for those who ask to see them.
    pub info: Option<Arc<str>>,
    /// Since when it reports the role it reports.
    pub role_since: Instant,
    /// Another process answered than before, and that was not told yet.
    pub rebooted: bool,
    /// Certain to have received bytes from its master at this moment or later.
    pub streamed_at: Option<Instant>,
    pub asked: VecDeque<Asked>,
    pub next_ping: Instant,
    pub next_info: Instant,
    pub next_hello: Instant,
    /// Who hears our greetings here.
    pub audience: Audience,
    pub next_dial: Instant,
    pub dial_failures: u32,
    /// From a request to its reply.
    pub(crate) latency: Latency,
    /// For people; nothing is judged by it.
    pub probe: ProbeStatus,
}

impl Instance {
    /// It is there, and reads its data set from its disk.
    pub fn loads(&self) -> bool {
        self.complaint == Some(Complaint::Loading) || self.current().is_some_and(|facts| facts.loading)
    }

    /// It does not take our credentials, now or at the next login.
    pub fn refuses_login(&self) -> bool {
        self.login_refused || self.complaint == Some(Complaint::AuthRefused)
    }

    pub fn new(group: &str, now: Instant) -> Self {
        Instance {
            group: group.to_owned(),
            link: Link::Down,
            generation: 0,
            link_since: now,
            valid_at: now,
            ever_valid: false,
            reigned_at: None,
            served: false,
            presumed_at: Instant::ZERO,
            answered_at: None,
            complaint: None,
            login_refused: false,
            loading_since: None,
            refused_since: None,
            hanging_up: false,
            facts: None,
            ownership: Ownership::default(),
            whole_info: None,
            own: None,
            info: None,
            role_since: now,
            rebooted: false,
            streamed_at: None,
            asked: VecDeque::new(),
            next_ping: now,
            next_info: now,
            next_hello: now,
            audience: Audience::default(),
            next_dial: now,
            dial_failures: 0,
            latency: Latency::default(),
            probe: ProbeStatus::default(),
        }
    }

    pub(crate) fn round_trip(&self) -> Duration {
        self.latency.get()
    }

    pub fn up(&self) -> bool {
        self.link == Link::Up
    }

    /// Connected, and not known to be an alias or somebody else's server.
    pub(crate) fn may_answer(&self) -> bool {
        self.up() && !self.ownership.is_alias() && self.ownership.foreign().is_none()
    }

    /// Since the last valid answer; of one that answered every question so far, no longer than the
    /// open question is old and a little more: it cannot answer what it was not asked.
    pub fn silence(&self, now: Instant) -> Duration {
        now.since(self.valid_at.max(self.presumed_at))
    }

    /// Facts of the process at the other end of the connection that is up now, if it belongs to the group. To every rule
    /// that reads this, an address that another server has taken looks like one that does not answer.
    pub fn current(&self) -> Option<&Facts> {
        self.answering().filter(|_| self.ownership.is_ours())
    }

    /// Facts of the process at the other end of the connection that is up now, whoever it belongs to.
    pub(crate) fn answering(&self) -> Option<&Facts> {
        self.facts.as_ref().filter(|facts| self.up() && facts.generation == self.generation)
    }

    /// Current facts that were asked for after `moment`.
    pub fn since(&self, moment: Instant) -> Option<&Facts> {
        self.current().filter(|facts| facts.asked_at >= moment)
    }

    /// Whether an answer to such a request is awaited on this connection.
    pub fn awaits(&self, of: impl Fn(&Request) -> bool) -> bool {
        self.asked.iter().any(|asked| of(&asked.request))
    }

    /// After a pause of our own: what was observed before proves nothing now.
    pub fn forget(&mut self, now: Instant) {
        self.valid_at = now;
        self.refused_since = None;
        self.streamed_at = None;
        self.next_info = now;
        self.next_ping = now;
    }
}

#[derive(Debug, Default)]
pub struct Registry {
    instances: BTreeMap<Address, Instance>,
}

impl Registry {
    pub fn get(&self, address: &Address) -> Option<&Instance> {
        self.instances.get(address)
    }

    pub fn get_mut(&mut self, address: &Address) -> Option<&mut Instance> {
        self.instances.get_mut(address)
    }

    pub fn insert(&mut self, address: Address, instance: Instance) {
        self.instances.insert(address, instance);
    }

    pub fn remove(&mut self, address: &Address) -> Option<Instance> {
        self.instances.remove(address)
    }

    pub fn len(&self) -> usize {
        self.instances.len()
    }

    pub fn is_empty(&self) -> bool {
        self.instances.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (&Address, &Instance)> {
        self.instances.iter()
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&Address, &mut Instance)> {
        self.instances.iter_mut()
    }
}
