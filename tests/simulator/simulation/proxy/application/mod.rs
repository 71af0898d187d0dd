//! The clients of the proxy. Each has one connection, knows nothing of failovers or clusters, and never repeats a
//! request. Each checks its own replies.

mod cache;
mod compared;
mod conversation;
mod counter;
mod notifications;
mod reference;
mod scanner;
mod sequence;

use super::{Counts, ProxyPlan, Verdict, excerpt};
use crate::simulation::cluster::{ClusterPlan, Key, key_name};
use crate::simulation::world::MS;
pub use conversation::{CREATE_USER, LARGE_VALUE_BYTES};
use notifications::Notifications;
pub use reference::Reference;
use sequence::{Medium, Read};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use vedette::base::resp::{Reply, encode, reply};
use vedette::base::stdx::Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Sends random commands on private keys for the whole run.
    Mixed,
    /// The same for a few pipelines.
    ShortLived,
    Bulk,
    /// Sends one fixed conversation.
    Scripted,
    Counter,
    Producer(Medium),
    Consumer(Read),
    Cache,
    Scanner,
}

pub const USUAL_ROLES: [Role; 16] = [
    Role::Mixed,
    Role::Mixed,
    Role::ShortLived,
    Role::Counter,
    Role::Counter,
    Role::Producer(Medium::List),
    Role::Producer(Medium::Stream),
    Role::Producer(Medium::Channel),
    Role::Producer(Medium::String),
    Role::Consumer(Read::Pop),
    Role::Consumer(Read::Group),
    Role::Consumer(Read::NewEntries),
    Role::Consumer(Read::Channel),
    Role::Consumer(Read::Pattern),
    Role::Cache,
    Role::Scanner,
];

impl Role {
    /// The counter that rises with each result that such a client has checked.
    pub fn counter(self) -> &'static str {
        match self {
            Role::Mixed | Role::ShortLived | Role::Bulk | Role::Scripted => "compared_replies",
            Role::Counter => "increments",
            Role::Producer(_) => "produced",
            Role::Consumer(Read::Pop) => "pops",
            Role::Consumer(Read::Group) => "group_entries",
            Role::Consumer(Read::NewEntries) => "new_entries",
            Role::Consumer(Read::Channel) => "messages",
            Role::Consumer(Read::Pattern) => "pattern_messages",
            Role::Cache => "invalidations",
            Role::Scanner => "scans",
        }
    }
}

/// What the clients of a world know together.
pub struct Context {
    pub now_us: u64,
    pub plan: ProxyPlan,
    pub rng: Rng,
    pub counts: Counts,
    pub reference: Reference,
    /// An `async` world with unplanned faults. Only checks within one connection apply.
    pub may_lose_writes: bool,
    /// All servers of a group may have restarted, which empties the script cache.
    pub has_power_cuts: bool,
    /// Clients start no new work, and leave when they are done.
    pub is_stopping: bool,
    /// The lists to which clients have appended unique values.
    pub logs: Vec<(Key, String)>,
    pub closed_at_repeat_limit: BTreeSet<Role>,
    cluster: ClusterPlan,
    /// The last number that was sent through each medium.
    produced: BTreeMap<Medium, i64>,
    increments_sent: i64,
    increment_replies: BTreeSet<i64>,
}

impl Context {
    pub fn new(now_us: u64, plan: ProxyPlan, rng: Rng, cluster: ClusterPlan) -> Self {
        Context {
            now_us,
            plan,
            rng,
            counts: Counts::default(),
            reference: Reference::new(),
            may_lose_writes: false,
            has_power_cuts: false,
            is_stopping: false,
            logs: Vec::new(),
            closed_at_repeat_limit: BTreeSet::new(),
            cluster,
            produced: BTreeMap::new(),
            increments_sent: 0,
            increment_replies: BTreeSet::new(),
        }
    }

    /// The commands that create what `USUAL_ROLES` expect, each with the key whose slot it uses.
    pub fn initial_data(&self) -> Vec<(Key, String)> {
        scanner::initial_data(self).into_iter().chain([sequence::create_group(self)]).collect()
    }

    /// Only clients with private keys can tell what is right after an error or a request with an unknown outcome.
    pub fn roles(&self) -> Vec<Role> {
        let may_fail = self.plan.has_short_wait || self.plan.has_plain_links;
        let roles = if may_fail { &[Role::Mixed; 6][..] } else { &USUAL_ROLES };
        roles.iter().copied().chain(self.plan.has_bulk_client.then_some(Role::Bulk)).collect()
    }

    pub fn is_cluster(&self) -> bool {
        self.cluster.shards > 0
    }

    /// A name in the slot of `key`.
    fn name(&self, key: Key, suffix: &str) -> String {
        format!("{{{}}}{suffix}", key_name(self.cluster.slot_of(key)))
    }

    fn produced(&self, medium: Medium) -> i64 {
        self.produced.get(&medium).copied().unwrap_or(0)
    }
}

#[derive(Default)]
pub struct Pipeline {
    pub unsent: Vec<u8>,
    /// When a link of this client last ended or refused a request, or the slot map changed.
    pub interrupted_us: u64,
    /// Each with the time at which it was sent.
    unanswered: VecDeque<(String, u64)>,
    /// The answered requests of the open transaction.
    transaction: Vec<(String, u64)>,
}

impl Pipeline {
    /// Spaces separate arguments, and `; ` requests.
    fn send(&mut self, context: &Context, requests: &str) {
        for request in requests.split("; ") {
            encode::command(&mut self.unsent, &Vec::from_iter(request.split(' ')));
            self.unanswered.push_back((request.to_owned(), context.now_us));
        }
    }

    /// The requests that a new master would get, oldest first.
    pub fn unfinished(&self) -> impl Iterator<Item = &(String, u64)> {
        self.transaction.iter().chain(&self.unanswered)
    }

    fn depth(&self) -> usize {
        self.unanswered.len()
    }
}

struct Exchange<'a> {
    request: &'a str,
    sent_us: u64,
    interrupted_us: u64,
    reply: &'a Reply,
    frame: &'a [u8],
}

trait Application {
    /// Sends what is due, and returns the longest pause until the next turn, in ms.
    fn take_turn(&mut self, context: &mut Context, pipeline: &mut Pipeline) -> u64;

    fn check_reply(&mut self, context: &mut Context, exchange: &Exchange<'_>) -> Verdict;

    fn check_message(&mut self, _: &mut Context, message: &[Reply]) -> Verdict {
        Err(violation!(I44, "unexpected message {message:?}"))
    }

    /// The proxy has learned that an `XREAD` is blocked.
    fn on_blocked(&mut self, _: &Context) {}

    fn is_done(&self, context: &Context, pipeline: &Pipeline) -> bool {
        context.is_stopping && pipeline.depth() == 0
    }
}

/// Runs an application, and pairs its requests with their replies.
pub struct Runner {
    pub role: Role,
    pub pipeline: Pipeline,
    pub next_turn_us: u64,
    pub is_reading: bool,
    pub has_left: bool,
    pub last_message_us: u64,
    application: Box<dyn Application>,
    notifications: Notifications,
    unparsed: Vec<u8>,
}

impl Runner {
    pub fn new(id: usize, role: Role, context: &mut Context) -> Self {
        let mut pipeline = Pipeline::default();
        let application: Box<dyn Application> = match role {
            Role::Mixed | Role::ShortLived | Role::Bulk | Role::Scripted => {
                Box::new(compared::Compared::new(id, role, context))
            }
            Role::Counter => Box::new(counter::Counter::default()),
            Role::Producer(medium) => Box::new(sequence::Producer(medium)),
            Role::Consumer(read) => Box::new(sequence::Consumer::new(read, context, &mut pipeline)),
            Role::Cache => Box::new(cache::Cache::new(context, &mut pipeline)),
            Role::Scanner => Box::new(scanner::Scanner::default()),
        };
        let next_turn_us = context.now_us;
        Runner {
            role,
            pipeline,
            next_turn_us,
            is_reading: true,
            has_left: false,
            last_message_us: context.now_us,
            application,
            notifications: Notifications::default(),
            unparsed: Vec::new(),
        }
    }

    pub fn take_turn(&mut self, context: &mut Context) {
        if context.now_us >= self.next_turn_us {
            let pause_max_ms = self.application.take_turn(context, &mut self.pipeline);
            self.next_turn_us = context.now_us + context.rng.u64(100..pause_max_ms * MS);
            self.is_reading = self.role != Role::Bulk || context.rng.bool();
        }
    }

    /// Returns true once, when the application closes its connection.
    pub fn try_to_leave(&mut self, context: &Context) -> bool {
        let leaves = !self.has_left && self.application.is_done(context, &self.pipeline);
        if leaves {
            (self.has_left, self.next_turn_us) = (true, u64::MAX);
            self.pipeline.unsent.clear();
        }
        leaves
    }

    /// Looks for the notices on which a check depends. The proxy is about to read `received[..read]`.
    pub fn observe_link(&mut self, context: &Context, received: &[u8], read: usize) {
        for at in memchr::memchr_iter(b'@', &received[..read]) {
            match received.get(at + 1) {
                Some(b'R') => self.pipeline.interrupted_us = context.now_us,
                Some(b'B') if received[at..read].contains(&b'\n') => self.application.on_blocked(context),
                _ => {}
            }
        }
    }

    pub fn receive(&mut self, context: &mut Context, bytes: &[u8]) -> Verdict {
        let mut input = std::mem::take(&mut self.unparsed);
        input.extend_from_slice(bytes);
        let mut rest = &input[..];
        while let Some((reply, length)) =
            reply::parse(rest, usize::MAX).map_err(|_| violation!(I44, "not RESP: {}", excerpt(rest)))?
        {
            self.check_frame(context, &reply, &rest[..length])?;
            rest = &rest[length..];
        }
        self.unparsed = rest.to_vec();
        Ok(())
    }

    fn check_frame(&mut self, context: &mut Context, reply: &Reply, frame: &[u8]) -> Verdict {
        if let Reply::Array(items) | Reply::Push(items) = reply
            && matches!(items.first().and_then(Reply::as_str), Some("message" | "pmessage" | "invalidate"))
        {
            self.last_message_us = context.now_us;
            return self.application.check_message(context, items);
        }
        if let Reply::Push(items) = reply
            && matches!(items.first().and_then(Reply::as_str), Some("FAILING_OVER" | "FAILED_OVER"))
        {
            return self.notifications.check_push(context, items, &self.pipeline);
        }
        let Some((request, sent_us)) = self.pipeline.unanswered.pop_front() else {
            return Err(violation!(I44, "a reply without a request: {}", excerpt(frame)));
        };
        if matches!(request.as_str(), "EXEC" | "DISCARD" | "RESET") {
            self.pipeline.transaction.clear();
        } else if request == "MULTI" || !self.pipeline.transaction.is_empty() {
            self.pipeline.transaction.push((request.clone(), sent_us));
        }
        let interrupted_us = self.pipeline.interrupted_us;
        let exchange = Exchange { request: &request, sent_us, interrupted_us, reply, frame };
        let expects_errors =
            matches!(self.role, Role::Mixed | Role::ShortLived | Role::Bulk | Role::Scripted);
        let verdict = match reply {
            Reply::Error(_) if !expects_errors => Err(violation!(I45, "an error reply")),
            _ => self.application.check_reply(context, &exchange),
        };
        // A client that reads slowly delays its own replies.
        let reads_at_once = self.role != Role::Bulk;
        let verdict =
            verdict.and_then(|()| self.notifications.check_reply(context, &exchange, reads_at_once));
        verdict.map_err(|it| {
            it.with_detail(format!("`{}` returns {}", excerpt(request.as_bytes()), excerpt(frame)))
        })
    }

    /// The proxy has closed the connection, and the client has read the rest.
    pub fn check_closed(&self) -> Verdict {
        self.notifications.check_restored()
    }

    pub fn describe(&self) -> String {
        let oldest = self.pipeline.unanswered.front();
        let oldest =
            oldest.map(|(request, sent_us)| format!("`{}` of {sent_us} us", excerpt(request.as_bytes())));
        format!("{:?}, awaiting {}", self.role, oldest.as_deref().unwrap_or("no reply"))
    }
}
