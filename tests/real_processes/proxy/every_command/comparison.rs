//! Runs all cases against one shard, directly and through a proxy, and collects the differences that have no row.

use super::case::{CLOSED, Connection, Form, Names};
use super::differences::{Difference, Rows};
use super::samples::{self, Mark, Sample};
use crate::proxy::support::Proxy;
use crate::support::eventually;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Cases that wait for a master do so side by side.
const CONNECTIONS_MAX: usize = 450;
/// The data of this many cases is created or read in one pipeline.
const PIPELINE_CASES: usize = 100;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum State {
    Serving,
    /// The master refuses writes for lack of replicas.
    ReadOnly,
    /// The sentinels reach the master, but its clients do not.
    Unreachable,
    Down,
}

impl State {
    fn name(self) -> &'static str {
        ["serving", "read-only", "unreachable", "down"][self as usize]
    }

    fn is_reachable(self) -> bool {
        matches!(self, State::Serving | State::ReadOnly)
    }
}

struct Case {
    sample: &'static Sample,
    form: Form,
    requests: String,
    /// For the direct connection and for the proxy.
    names: [Names; 2],
}

/// The cases for one shard, by section.
pub(super) struct Cases {
    sections: Vec<Vec<Case>>,
    master: u16,
    state: State,
    /// The state as `differences.txt` names it.
    label: String,
}

impl Cases {
    /// Leaves out the cases whose sample may go to another shard.
    pub(super) fn on_shard_only(mut self) -> Self {
        for section in &mut self.sections {
            section.retain(|it| {
                it.sample.requests.contains('$') || matches!(it.form, Form::Script | Form::Transaction)
            });
        }
        self
    }

    /// Another shard of the cluster is in this state.
    pub(super) fn beside(self, state: State) -> Self {
        Cases { label: format!("other-{}", state.name()), ..self }
    }
}

pub(super) struct Comparison {
    deployment: &'static str,
    samples: &'static [Vec<Sample>],
    rows: Rows,
    failures: usize,
}

impl Comparison {
    pub(super) fn new(deployment: &'static str) -> Self {
        let limit = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }).unwrap();
        Comparison { deployment, samples: samples::read().leak(), rows: Rows::read(deployment), failures: 0 }
    }

    /// Creates the data, so call it before the master enters `state`.
    pub(super) fn prepare(&self, state: State, master: u16, tag: &'static str) -> Cases {
        static IDS: AtomicUsize = AtomicUsize::new(0);
        let case = |sample: &'static Sample, form: Form| {
            let names =
                [(); 2].map(|()| Names { tag, id: format!("id{:06}x", IDS.fetch_add(1, Ordering::Relaxed)) });
            Case { sample, form, requests: form.requests(sample, state == State::Serving), names }
        };
        let section = |samples: &'static Vec<Sample>| {
            Vec::from_iter(samples.iter().flat_map(|sample| Form::ALL.map(|form| case(sample, form))))
        };
        let sections = Vec::from_iter(self.samples.iter().map(section));
        if state.is_reachable() {
            samples::load_scripts(master);
            let mut connection = Connection::open(master);
            for cases in sections.iter().flat_map(|cases| cases.chunks(PIPELINE_CASES)) {
                let setup = cases
                    .iter()
                    .flat_map(|it| it.names.iter().flat_map(|names| names.encode_setup(&it.requests)));
                connection.send(&Vec::from_iter(setup));
                assert_eq!(connection.receive().iter().find_map(|reply| reply.error()), None);
            }
        }
        Cases { sections, master, state, label: state.name().to_owned() }
    }

    pub(super) fn run(&mut self, cases: &Cases, proxy: &Proxy) {
        // Without a master, no case can disturb another, and one wait serves all sections.
        let sections = match cases.state.is_reachable() {
            true => Vec::from_iter(cases.sections.iter().map(Vec::from_iter)),
            false => vec![Vec::from_iter(cases.sections.iter().flatten())],
        };
        for section in sections {
            let direct = match cases.state.is_reachable() {
                true => run_directly(&section, cases),
                false => vec![vec![CLOSED.to_owned()]; section.len()],
            };
            let (proxied, mut comparable) = (run_side(&section, 1, proxy.port), Vec::new());
            for ((&case, direct), proxied) in section.iter().zip(direct).zip(proxied) {
                self.check_mark(cases, case, &direct);
                let has_same_effects = self.compare_replies(cases, case, &direct, &proxied);
                // A flush also deletes the keys of the other side.
                let flushes = case.sample.requests.starts_with("FLUSH");
                if cases.state == State::ReadOnly
                    || (cases.state == State::Serving && has_same_effects && !flushes)
                {
                    comparable.push(case);
                }
            }
            comparable.chunks(PIPELINE_CASES).for_each(|batch| self.compare_data(cases, batch));
        }
    }

    fn compare_data(&mut self, cases: &Cases, batch: &[&Case]) {
        let mut connection = Connection::open(cases.master);
        for case in batch {
            case.names.iter().for_each(|names| connection.send(&names.encode_reads(&case.requests)));
        }
        for case in batch {
            let [direct, proxied] = case.names.each_ref().map(|names| {
                Vec::from_iter(connection.receive().iter().map(|reply| names.show(reply, Mark::None)))
            });
            if direct != proxied {
                self.fail(cases, case, &format!("leaves {proxied:?}, but directly {direct:?}"));
            }
        }
    }

    /// A sample that is only rejected would compare nothing but the rejection.
    fn check_mark(&mut self, cases: &Cases, case: &Case, direct: &[String]) {
        let fails = direct.iter().any(|reply| reply.starts_with('-'));
        if (self.deployment, cases.state) == ("async", State::Serving)
            && case.form == Form::Alone
            && case.sample.mark != Mark::ErrorVaries
            && fails != (case.sample.mark == Mark::Fails)
        {
            self.fail(cases, case, &format!("must have the mark ! exactly if it fails: {direct:?}"));
        }
    }

    /// Returns whether the same requests succeeded on both sides. The comparison ends where that is no longer so.
    fn compare_replies(&mut self, cases: &Cases, case: &Case, direct: &[String], proxied: &[String]) -> bool {
        let padded = |replies: &[String], index: usize| match (replies.get(index), replies.last()) {
            (Some(reply), _) => reply.clone(),
            (None, Some(last)) if last == CLOSED => CLOSED.to_owned(),
            (None, _) => "nothing".to_owned(),
        };
        for index in 0..proxied.len().max(direct.len()) {
            let (direct, proxied) = (padded(direct, index), padded(proxied, index));
            if direct != proxied {
                let (state, form, commands) = (&cases.label[..], case.form.name(), &case.sample.commands[..]);
                if !self.rows.allow(&Difference { state, form, commands, direct: &direct, proxied: &proxied })
                {
                    self.fail(cases, case, &format!("reply {index} | {direct:.150} | {proxied:.150}"));
                }
                // Whether a transaction succeeds shows at its EXEC.
                if proxied == CLOSED || !(direct.starts_with('-') || direct == CLOSED || direct == "+QUEUED")
                {
                    return false;
                }
            }
        }
        true
    }

    fn fail(&mut self, cases: &Cases, case: &Case, text: &str) {
        // Printed at once, so that a later panic does not hide it.
        eprintln!("{} | {} | {} | {text}", cases.label, case.form.name(), case.sample.requests);
        self.failures += 1;
    }

    pub(super) fn finish(self) {
        let unused = Vec::from_iter(self.rows.unused());
        assert!(
            self.failures == 0 && unused.is_empty(),
            "{} differences have no row. Each is printed above as: state | form | sample | place | direct | proxy\n{}",
            self.failures,
            unused.join("\n")
        );
    }
}

/// On a busy machine, the lease of a cluster's master can lapse for a moment. It then closes a direct client in place of
/// refusing its write. Such a case has changed nothing, so it runs again.
fn run_directly(section: &[&Case], cases: &Cases) -> Vec<Vec<String>> {
    let mut results = run_side(section, 0, cases.master);
    for (&case, replies) in section.iter().zip(&mut results) {
        if cases.state == State::ReadOnly && case.sample.requests != "QUIT" {
            eventually(&format!("`{}` keeps its direct connection", case.requests), || {
                let is_closed = replies.last().is_some_and(|last| last == CLOSED);
                if is_closed {
                    *replies = run_side(&[case], 0, cases.master).remove(0);
                }
                !is_closed
            });
        }
    }
    results
}

/// The replies of each case, as text.
fn run_side(cases: &[&Case], side: usize, port: u16) -> Vec<Vec<String>> {
    let finish = |(case, mut connection): (&Case, Connection)| {
        let (replies, is_closed) = connection.finish();
        let replies = replies.iter().map(|reply| case.names[side].show(reply, case.sample.mark));
        Vec::from_iter(replies.chain(is_closed.then(|| CLOSED.to_owned())))
    };
    let (mut results, mut open) = (Vec::new(), VecDeque::new());
    for &case in cases {
        open.push_back((case, Connection::start(port, &case.names[side], &case.requests)));
        if open.len() == CONNECTIONS_MAX {
            results.extend(open.pop_front().map(finish));
        }
    }
    results.extend(open.into_iter().map(finish));
    results
}
