//! Hosts whose archivers have different options, and that stop, restart, are edited and are retired.

use super::seeds;
use crate::simulation::Outcome;
use crate::simulation::sweep::sweep;
use std::collections::BTreeMap;
use vedette::archive::policy::{Policies, Policy};
use vedette::base::stdx::Rng;

const STEP_MS: u64 = 3_600_000;
const DAY_MS: u64 = 86_400_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Options {
    pub(super) retain_ms: u64,
    pub(super) has_keys: bool,
}

struct Host {
    /// Its current or last archiver. `stored_ms` is the last time at which it ran.
    last: Option<Policy>,
    is_running: bool,
}

pub(super) struct Hosts {
    now_ms: u64,
    rng: Rng,
    hosts: Vec<Host>,
    /// The stored policies by name.
    store: BTreeMap<String, Policy>,
    refuses_deletion: bool,
}

impl Hosts {
    pub(super) fn new(seed: u64, options: &[Options]) -> Self {
        let mut all = Hosts {
            now_ms: DAY_MS,
            refuses_deletion: seed % 8 == 7,
            rng: Rng::with_seed(seed),
            hosts: options.iter().map(|_| Host { last: None, is_running: false }).collect(),
            store: BTreeMap::new(),
        };
        options.iter().enumerate().for_each(|(index, options)| all.start(index, *options));
        all
    }

    fn start(&mut self, index: usize, options: Options) {
        self.now_ms += 1000;
        let mut policy = Policy::default();
        (policy.host, policy.started_ms, policy.writer) =
            (format!("db-{index}"), self.now_ms, self.rng.u32(..));
        (policy.retain_ms, policy.is_encrypted) = (options.retain_ms, options.has_keys);
        self.hosts[index] = Host { last: Some(policy), is_running: true };
        self.synchronize(index);
    }

    fn options(&self, index: usize) -> Options {
        let last = self.hosts[index].last.as_ref().unwrap();
        Options { retain_ms: last.retain_ms, has_keys: last.is_encrypted }
    }

    fn running(&self) -> Vec<usize> {
        (0..self.hosts.len()).filter(|&index| self.hosts[index].is_running).collect()
    }

    fn view(&self, index: usize) -> Policies {
        let mut own = self.hosts[index].last.clone().unwrap();
        own.stored_ms = self.now_ms;
        let stored = self.store.values().cloned().collect();
        let running = self.running().into_iter().map(|it| self.hosts[it].last.as_ref().unwrap().writer);
        let uptime_ms = self.now_ms - own.started_ms;
        Policies::new(own, stored, running.collect(), uptime_ms)
    }

    fn synchronize(&mut self, index: usize) {
        let view = self.view(index);
        for policy in view.obsolete().into_iter().filter(|_| !self.refuses_deletion) {
            self.store.remove(&policy.to_string());
        }
        if let Some(name) = view.to_store().map(Policy::to_string) {
            self.store.insert(name.clone(), Policy::parse(&name).unwrap());
        }
        self.hosts[index].last.as_mut().unwrap().stored_ms = self.now_ms;
    }

    fn pass(&mut self, duration_ms: u64) {
        for _ in 0..duration_ms / STEP_MS {
            self.now_ms += STEP_MS;
            self.running().into_iter().for_each(|index| self.synchronize(index));
        }
    }

    /// Stops or starts one archiver with its last options. Returns the retention time that any running one applies.
    pub(super) fn retain_ms_after_a_restart(&mut self) -> Option<u64> {
        let index = self.rng.usize(..self.hosts.len());
        match self.hosts[index].is_running {
            true => self.hosts[index].is_running = false,
            false => self.start(index, self.options(index)),
        }
        let active = self.rng.choice(self.running())?;
        Some(self.view(active).retain_ms())
    }

    fn random_options(&mut self) -> Options {
        Options { retain_ms: self.rng.u64(1..4) * DAY_MS, has_keys: self.rng.u8(..3) == 0 }
    }

    /// Each running archiver respects every host that ran within a day, and all hosts just after its own start.
    fn check(&self) -> Result<(), String> {
        let all = || self.hosts.iter().flat_map(|host| &host.last);
        let recent = || all().filter(|it| self.now_ms - it.stored_ms <= DAY_MS);
        let longest = all().map(|it| it.retain_ms).max().unwrap();
        for index in self.running() {
            let (view, own) = (self.view(index), self.options(index));
            let needed = recent().map(|it| it.retain_ms).max().unwrap();
            if !(needed..=longest).contains(&view.retain_ms()) {
                return Err(format!("db-{index} retains {} ms, not {needed} to {longest}", view.retain_ms()));
            }
            let encrypts = own.has_keys || view.keys_from().is_some();
            if recent().any(|it| it.is_encrypted) && !encrypts {
                return Err(format!("db-{index} stores plain text"));
            }
            if encrypts && all().all(|it| !it.is_encrypted) {
                return Err(format!("db-{index} uses keys that every host has given up"));
            }
            let differs = recent().any(|it| (it.retain_ms, it.is_encrypted) != (own.retain_ms, own.has_keys));
            if differs && view.differences().is_empty() {
                return Err(format!("db-{index} reports no difference"));
            }
        }
        Ok(())
    }
}

pub fn run(seed: u64) -> Outcome {
    Outcome::of(Vec::from_iter(check_policies(seed).err().map(|text| violation!(ArchivePolicy, "{text}"))))
}

fn check_policies(seed: u64) -> Result<(), String> {
    let long = Options { retain_ms: 30 * DAY_MS, has_keys: true };
    let mut hosts = Hosts::new(seed, &[long; 3]);
    for _ in 0..60 {
        let index = hosts.rng.usize(..3);
        match hosts.rng.u8(..4) {
            0 => hosts.hosts[index].is_running = false,
            1 => hosts.start(index, hosts.options(index)),
            2 => {
                let options = hosts.random_options();
                hosts.start(index, options);
            }
            _ => {
                let steps = hosts.rng.choice([1, 3, 27]).unwrap();
                hosts.pass(steps * STEP_MS);
            }
        }
        hosts.check()?;
    }

    // The whole fleet is off for days, and the host with the shortest time returns first.
    let short = Options { retain_ms: 1000, has_keys: false };
    [long, long, short].into_iter().enumerate().for_each(|(index, options)| hosts.start(index, options));
    hosts.hosts.iter_mut().for_each(|host| host.is_running = false);
    hosts.pass(3 * DAY_MS);
    hosts.start(2, short);
    let state = |hosts: &Hosts| (hosts.view(2).retain_ms(), hosts.view(2).keys_from().is_some());
    let expect = |what: &str, found, expected| {
        if found == expected { Ok(()) } else { Err(format!("{what}: {found:?}, not {expected:?}")) }
    };
    expect("after the outage", state(&hosts), (long.retain_ms, true))?;
    hosts.pass(DAY_MS);
    expect("after the others are retired", state(&hosts), (short.retain_ms, true))?;
    (0..2).for_each(|index| hosts.start(index, short));
    expect("after every host is edited", state(&hosts), (short.retain_ms, false))?;
    hosts.pass(DAY_MS);
    match hosts.view(2).differences().is_empty() && (hosts.refuses_deletion || hosts.store.len() <= 6) {
        true => Ok(()),
        false => Err(format!("these policies are left: {:?}", hosts.store.keys())),
    }
}

#[test]
fn no_archiver_overrules_the_options_of_another() {
    sweep("archive-hosts", seeds());
}
