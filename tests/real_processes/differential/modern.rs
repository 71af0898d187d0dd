//! Compares the data commands, in their `latest` forms, with Redis 8.8 and Valkey 9.1. Every difference must be
//! explained by one of the `modern_rules`. A recording of each peer's replies is replayed without the peers.

use super::compare::{self, Mode};
use super::executor::{Executor, wall_clock_ms};
use super::generator::Generator;
use super::stock::Stock;
use super::{BATCH, modern_rules, modern_templates, setting, show, streams, templates};
use crate::support::{Peer, Process};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use vedette::base::resp::Protocol;
use vedette::base::stdx::split_args::{quote, split_words};

/// A seed must end before the shortest expiry in it, which is the 100 s of an idempotence record.
const COMMANDS_PER_SEED: u64 = 6000;
/// One seed for each combination of template mix and protocol.
const SEEDS: u64 = 6;
const RECORDED_COMMANDS_PER_SEED: u64 = 400;
/// Differences are grouped by command and kind of reply. This many examples of each group are shown.
const EXAMPLES_MAX: usize = 2;

type Argv = Vec<Vec<u8>>;

/// A command for the peer.
struct Step {
    argv: Argv,
    /// Our reply, if it is to be compared.
    ours: Option<Vec<u8>>,
}

impl Step {
    fn uncompared(argv: Argv) -> Step {
        Step { argv, ours: None }
    }
}

/// The source of the peer's replies.
enum Reference<'a> {
    Live(&'a mut Stock),
    /// Also appends a line for each reply.
    Recording(&'a mut Stock, &'a mut String),
    Replay(std::str::Lines<'a>),
}

impl Reference<'_> {
    /// Sends the commands in one pipeline and returns the replies to those that are compared.
    fn exchange(&mut self, batch: &[Step]) -> Vec<Vec<u8>> {
        let compared = batch.iter().filter(|step| step.ours.is_some());
        match self {
            Reference::Live(server) => pipeline(server, batch),
            Reference::Recording(server, text) => {
                let replies = pipeline(server, batch);
                for (step, reply) in compared.zip(&replies) {
                    text.push_str(&format!("{} {}\n", step.argv[0].escape_ascii(), quote(reply)));
                }
                replies
            }
            Reference::Replay(lines) => {
                let reply =
                    |step: &Step| match split_words(lines.next().unwrap_or_default().as_bytes()).as_deref() {
                        Some([name, reply]) if *name == step.argv[0] => reply.clone(),
                        _ => panic!("the templates have changed: record again with VEDETTE_BLESS=1"),
                    };
                compared.map(reply).collect()
            }
        }
    }
}

fn pipeline(server: &mut Stock, batch: &[Step]) -> Vec<Vec<u8>> {
    let mut requests = Vec::new();
    batch.iter().for_each(|step| vedette::base::resp::encode::command(&mut requests, &step.argv));
    server.send(&requests);
    batch.iter().filter_map(|step| step.ours.is_some().then_some(server.receive())).collect()
}

fn templates_of(peer: Peer, seed: u64) -> Vec<&'static str> {
    let own = match peer {
        Peer::Redis8 => modern_templates::REDIS,
        Peer::Valkey9 => modern_templates::VALKEY,
    };
    let modern = [modern_templates::BOTH, own].concat();
    let is_for_streams = |template: &&str| template.trim_start_matches('(').starts_with('X');
    let (modern_streams, others): (Vec<&str>, Vec<&str>) = modern.into_iter().partition(is_for_streams);
    match seed % 3 {
        0 => [templates::TEMPLATES, &others].concat(),
        1 => [streams::TEMPLATES, streams::AROUND, &modern_streams].concat(),
        _ => others,
    }
}

fn mode_of(argv: &[Vec<u8>]) -> Mode {
    match compare::general_mode_of(argv) {
        // Differences in encodings need a rule.
        Mode::Encoding => Mode::Exact,
        Mode::RandomWrite if argv.get(1).is_some_and(|key| key.starts_with(b"u")) => Mode::Exact,
        mode => mode,
    }
}

fn words(line: &str) -> Argv {
    line.split(' ').map(|word| word.into()).collect()
}

/// Our master and a replica that gets only what the master propagates.
struct Pair {
    master: Executor,
    replica: Executor,
    protocol: Protocol,
}

impl Pair {
    fn new(seed: u64, frozen_ms: Option<u64>) -> Pair {
        let (mut master, mut replica) = (Executor::new(seed), Executor::replica(seed + 1_000_000));
        master.has_latest_forms = true;
        (master.frozen_ms, replica.frozen_ms) = (frozen_ms, frozen_ms);
        Pair {
            master,
            replica,
            protocol: if seed.is_multiple_of(2) { Protocol::Resp3 } else { Protocol::Resp2 },
        }
    }

    /// Runs a command and appends what the peer must run to stay equal.
    fn prepare(&mut self, peer: Peer, argv: Argv, batch: &mut Vec<Step>) {
        let (ours, propagated) = self.execute(&argv);
        if mode_of(&argv) == Mode::RandomWrite && ours[0] != b'-' {
            return batch.extend(propagated.into_iter().map(Step::uncompared));
        }
        let may_diverge = self.master.is_write(&argv) && modern_rules::may_change_data(peer, &argv, &ours);
        let delete = may_diverge.then(|| [&[b"DEL".to_vec()][..], &argv[1..]].concat());
        batch.push(Step { argv, ours: Some(ours) });
        if let Some(delete) = delete {
            self.execute(&delete);
            batch.push(Step::uncompared(delete));
        }
    }

    /// Returns the reply and the propagated commands.
    fn execute(&mut self, argv: &[Vec<u8>]) -> (Vec<u8>, Vec<Argv>) {
        let reply = self.master.execute(argv, self.protocol);
        let propagated = self.master.take_propagated();
        for command in &propagated {
            let applied = self.replica.execute(command, Protocol::Resp2);
            assert!(applied[0] != b'-', "a replica refuses {} for {}", show(command), show(argv));
        }
        (reply, propagated)
    }
}

struct Comparison {
    peer: Peer,
    commands: u64,
    rule_counts: BTreeMap<&'static str, u64>,
    unexplained: BTreeMap<String, Vec<String>>,
}

impl Comparison {
    fn new(peer: Peer) -> Self {
        let rule_counts = modern_rules::of(peer).map(|rule| (rule.name, 0)).collect();
        Comparison { peer, commands: 0, rule_counts, unexplained: BTreeMap::new() }
    }

    /// With `frozen_ms`, the run is short and repeatable: it has no random writes and no large values.
    fn run_seed(&mut self, seed: u64, reference: &mut Reference<'_>, frozen_ms: Option<u64>) {
        let mut templates = templates_of(self.peer, seed);
        templates.retain(|template| {
            frozen_ms.is_none() || !template.contains("{many") && !template.contains("{big")
        });
        let mut generator = Generator::of(seed, &[&templates]);
        generator.now_s = frozen_ms.unwrap_or_else(wall_clock_ms) / 1000;
        let mut pair = Pair::new(seed, frozen_ms);
        let hello = if pair.protocol == Protocol::Resp3 { "HELLO 3" } else { "HELLO 2" };
        reference.exchange(&["FLUSHALL", hello].map(|line| Step::uncompared(words(line))));
        let commands = if frozen_ms.is_some() { RECORDED_COMMANDS_PER_SEED } else { COMMANDS_PER_SEED };
        let mut history: Vec<Argv> = Vec::new();
        for _ in 0..commands / BATCH as u64 {
            let mut batch = Vec::new();
            let generated = std::iter::repeat_with(|| generator.next());
            for argv in
                generated.filter(|argv| frozen_ms.is_none() || mode_of(argv) != Mode::RandomWrite).take(BATCH)
            {
                pair.prepare(self.peer, argv, &mut batch);
            }
            let replies = reference.exchange(&batch);
            let mut is_equal = self.compare_batch(seed, batch, replies, &mut history);
            if let Some(difference) = pair.master.difference_from(&pair.replica) {
                self.unexplained
                    .entry("replica".into())
                    .or_default()
                    .push(format!("seed {seed}: {difference}"));
                is_equal = false;
            }
            // Start again from equal data, so that one run finds many differences.
            if !is_equal {
                pair.execute(&words("FLUSHALL"));
                reference.exchange(&[Step::uncompared(words("FLUSHALL"))]);
                history.clear();
            }
            self.commands += BATCH as u64;
        }
    }

    /// Returns false at the first difference that no rule explains.
    fn compare_batch(
        &mut self,
        seed: u64,
        batch: Vec<Step>,
        replies: Vec<Vec<u8>>,
        history: &mut Vec<Argv>,
    ) -> bool {
        let mut replies = replies.into_iter();
        for Step { argv, ours } in batch {
            if let Some(ours) = ours {
                let theirs = replies.next().expect("a reply for each compared command");
                if let Err(difference) = self.compare(&argv, &ours, &theirs) {
                    let cut = |reply: &[u8], bytes: usize| {
                        reply[..reply.len().min(bytes)].escape_ascii().to_string()
                    };
                    let kind = |reply: &[u8]| cut(reply, if reply[0] == b'-' { 20 } else { 1 });
                    let name = argv[0].to_ascii_uppercase();
                    let group = format!("{} {} {}", name.escape_ascii(), kind(&ours), kind(&theirs));
                    let shares_key =
                        |earlier: &&Argv| earlier.iter().any(|word| is_key(word) && argv.contains(word));
                    let related: Vec<String> =
                        history.iter().rev().filter(shares_key).take(12).map(|argv| show(argv)).collect();
                    self.unexplained.entry(group).or_default().push(format!(
                        "seed {seed}: {}\n  ours: {}\n  peer: {}\n  {difference}\n  newest first: {}",
                        show(&argv),
                        cut(&ours, 400),
                        cut(&theirs, 400),
                        related.join("; ")
                    ));
                    return false;
                }
            }
            history.push(argv);
        }
        true
    }

    fn compare(&mut self, argv: &[Vec<u8>], ours: &[u8], theirs: &[u8]) -> Result<(), String> {
        let mode = mode_of(argv);
        let Err(difference) = compare::compare(mode, ours, theirs) else { return Ok(()) };
        let explained = modern_rules::explain(self.peer, argv, mode, ours, theirs);
        for rule in explained.map_err(|remaining| remaining.unwrap_or(difference))? {
            *self.rule_counts.entry(rule.name).or_default() += 1;
        }
        Ok(())
    }

    fn finish(self) {
        println!("{}: {} commands; differences by rule:", self.peer.name(), self.commands);
        self.rule_counts.iter().for_each(|(name, count)| println!("{count:>8} {name}"));
        let describe = |(group, all): (&String, &Vec<String>)| {
            format!("{} times {group}\n{}", all.len(), all[..all.len().min(EXAMPLES_MAX)].join("\n"))
        };
        let report: Vec<String> = self.unexplained.iter().map(describe).collect();
        assert!(
            report.is_empty(),
            "unexplained differences from {}:\n{}",
            self.peer.name(),
            report.join("\n\n")
        );
    }
}

/// Generated keys are a letter and a digit. Fields, members and consumers look the same.
fn is_key(word: &[u8]) -> bool {
    matches!(word, [letter, digit] if letter.is_ascii_lowercase() && !b"fmw".contains(letter) && digit.is_ascii_digit())
}

fn start(peer: Peer) -> Option<(Process, Stock)> {
    let process = Process::peer(peer, &[])?;
    let connection = Stock::connect(process.port);
    Some((process, connection))
}

fn compare_live(peer: Peer) {
    let Some((_process, mut server)) = start(peer) else { return };
    let seeds =
        setting("VEDETTE_DIFFERENTIAL_COMMANDS", SEEDS * COMMANDS_PER_SEED).div_ceil(COMMANDS_PER_SEED);
    let first = setting("VEDETTE_DIFFERENTIAL_FIRST", 1);
    let mut comparison = Comparison::new(peer);
    for seed in first..first + seeds {
        comparison.run_seed(seed, &mut Reference::Live(&mut server), None);
    }
    comparison.finish();
}

#[test]
fn live_replies_match_redis_8() {
    compare_live(Peer::Redis8);
}

#[test]
fn live_replies_match_valkey_9() {
    compare_live(Peer::Valkey9);
}

/// The first line is the time of the recording. Each further line is a command name and the reply.
fn recording_path(peer: Peer) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join(format!("tests/real_processes/differential/recorded/{}.txt", peer.name()))
}

fn record(peer: Peer) {
    let (_process, mut server) = start(peer).expect("recording needs every peer");
    let now_ms = wall_clock_ms();
    let (mut text, mut comparison) = (format!("{now_ms}\n"), Comparison::new(peer));
    for seed in 1..=SEEDS {
        comparison.run_seed(seed, &mut Reference::Recording(&mut server, &mut text), Some(now_ms));
    }
    std::fs::write(recording_path(peer), text).expect("the recording is written");
}

#[test]
fn recorded_replies_match() {
    if std::env::var_os("VEDETTE_BLESS").is_some() {
        Peer::ALL.into_iter().for_each(record);
    }
    for peer in Peer::ALL {
        let text = std::fs::read_to_string(recording_path(peer)).expect("a recording");
        let mut lines = text.lines();
        let frozen_ms = lines.next().and_then(|line| line.parse().ok()).expect("the time of the recording");
        let (mut reference, mut comparison) = (Reference::Replay(lines), Comparison::new(peer));
        for seed in 1..=SEEDS {
            comparison.run_seed(seed, &mut reference, Some(frozen_ms));
        }
        comparison.finish();
    }
}
