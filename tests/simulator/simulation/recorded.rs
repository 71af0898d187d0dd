//! Validates the modelled data node against real servers, because simulation results depend on the model
//! being right. Scripts run on the model, on redis-server and on `vedette server`, and all replies must
//! match.
//!
//! Each line is one step:
//!
//! - `a ARGS` sends a command to server a. `@b` expands to b's host and port as two arguments, `=b` as one.
//! - `a set` writes a key, and `a set 1` adds WAIT 1.
//! - `lease a 3 1 2 =b` (epoch, quorum, version, members) grants a lease twice, to echo the first stamp.
//! - `until b follows a`, `until b is awaiting` and `later 500` wait.
//! - `until b reaches c` waits until b's replication offset is at least that of c.
//! - `kill a` and `start a` stop and start a server.
//! - `look` compares INFO and DBSIZE of every server.

use super::data_node::{DataNode, Output, ReplMessage};
use crate::support::{Process, Wire};
use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};
use vedette::base::model::Address;
use vedette::base::resp::Reply;

const PATIENCE: Duration = Duration::from_secs(30);
/// Delay before comparing again, because an acknowledgement or GETACK may be in flight.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Longer than the stalls of a busy machine.
const LEASE_MS: u64 = 60_000;
/// For the scripts that wait for a lease to end.
const SHORT_LEASE_MS: u64 = 2000;

/// The model or the real servers that run the script.
trait Side {
    fn address(&self, node: usize) -> Address;
    fn ask(&mut self, node: usize, args: &[String]) -> Reply;
    /// Writes a new value. Returns `OK`, the error code or, with `wait`, the number of acknowledgements.
    fn write(&mut self, node: usize, wait: Option<usize>) -> String;
    fn keys(&mut self, node: usize) -> i64;
    fn kill(&mut self, node: usize);
    fn start(&mut self, node: usize);
    fn later(&mut self, ms: u64);
    /// Lets a little time pass. Returns whether the wait may continue.
    fn waits_on(&mut self) -> bool;
    fn begins_to_wait(&mut self);
    /// Sets the expected output of this step, if known, as a condition to wait for.
    fn expects(&mut self, _line: Option<&str>) {}
}

struct Model {
    nodes: Vec<DataNode>,
    now_us: u64,
    deadline_us: u64,
    next_value: u64,
    written: BTreeMap<u64, Result<usize, &'static str>>,
    in_flight: VecDeque<(usize, usize, u64, ReplMessage)>,
}

impl Model {
    fn new(count: usize, bundled: bool) -> Self {
        let address = |index: usize| Address::new("127.0.0.1", 7001 + index as u16);
        let node =
            |index: usize| DataNode::new(address(index), bundled, index as u64 + 1, Default::default());
        Model {
            nodes: (0..count).map(node).collect(),
            now_us: 5_000_000,
            deadline_us: 0,
            next_value: 0,
            written: BTreeMap::new(),
            in_flight: VecDeque::new(),
        }
    }

    fn execute_outputs(&mut self, from: usize, outputs: Vec<Output>) {
        for output in outputs {
            match output {
                Output::Repl { to, message } => {
                    let target = self.nodes.iter().position(|node| node.address == to && node.alive);
                    if let Some(to) = target {
                        self.in_flight.push_back((from, to, self.nodes[to].run, message));
                    }
                }
                Output::Written { value, result } => drop(self.written.insert(value, result)),
                Output::BecameMaster { .. }
                | Output::TookOver { .. }
                | Output::Resynced { .. }
                | Output::Pushed { .. }
                | Output::Answered { .. }
                | Output::Observed(_)
                | Output::MoveChanged => {}
            }
        }
    }

    /// Delivers all in-flight messages immediately.
    fn deliver(&mut self) {
        while let Some((from, to, run, message)) = self.in_flight.pop_front() {
            let from = self.nodes[from].address.clone();
            if self.nodes[to].alive && self.nodes[to].run == run {
                let mut out = Vec::new();
                self.nodes[to].on_repl(self.now_us, &from, message, &mut out);
                self.execute_outputs(to, out);
            }
        }
    }

    fn advance(&mut self, us: u64) {
        let until = self.now_us + us;
        while self.now_us < until {
            self.now_us += 10_000;
            for index in 0..self.nodes.len() {
                if self.nodes[index].alive {
                    let mut out = Vec::new();
                    self.nodes[index].tick(self.now_us, &mut out);
                    self.execute_outputs(index, out);
                }
            }
            self.deliver();
        }
    }
}

impl Side for Model {
    fn address(&self, node: usize) -> Address {
        self.nodes[node].address.clone()
    }

    fn ask(&mut self, node: usize, args: &[String]) -> Reply {
        let argv: Vec<Vec<u8>> = args.iter().map(|word| word.clone().into_bytes()).collect();
        let mut out = Vec::new();
        let reply = self.nodes[node].command(self.now_us, &argv, &mut out);
        self.execute_outputs(node, out);
        self.deliver();
        reply
    }

    fn write(&mut self, node: usize, wait: Option<usize>) -> String {
        self.next_value += 1;
        let (value, mut out) = (self.next_value, Vec::new());
        self.nodes[node].write(self.now_us, value, wait.unwrap_or(0), &mut out);
        self.execute_outputs(node, out);
        self.deliver();
        self.begins_to_wait();
        while !self.written.contains_key(&value) && self.waits_on() {}
        match (self.written.get(&value), wait) {
            (Some(Ok(acks)), Some(_)) => format!("{acks} acknowledged"),
            (Some(Ok(_)), None) => "OK".into(),
            (Some(Err(error)), _) => error.split(' ').next().unwrap_or("").into(),
            (None, _) => "nothing".into(),
        }
    }

    fn keys(&mut self, node: usize) -> i64 {
        self.nodes[node].writes().count() as i64
    }

    fn kill(&mut self, node: usize) {
        let from = node;
        for (to, link) in self.nodes[node].kill(false) {
            if let Some(to) = self.nodes.iter().position(|node| node.address == to && node.alive) {
                self.in_flight.push_back((from, to, self.nodes[to].run, ReplMessage::Closed { link }));
            }
        }
        self.deliver();
    }

    fn start(&mut self, node: usize) {
        self.nodes[node].restart(false, true);
    }

    fn later(&mut self, ms: u64) {
        self.advance(ms * 1000);
    }

    fn begins_to_wait(&mut self) {
        self.deadline_us = self.now_us + PATIENCE.as_micros() as u64;
    }

    fn waits_on(&mut self) -> bool {
        self.advance(20_000);
        self.now_us < self.deadline_us
    }
}

struct Real {
    processes: Vec<Process>,
    admins: Vec<Wire>,
    clients: Vec<Wire>,
    deadline: Instant,
    next_value: u64,
    expected: Option<String>,
}

impl Real {
    fn new(count: usize, bundled: bool) -> Self {
        let start = |_| match bundled {
            true => Process::vedette(&[]),
            // A PING that reaches only some servers before a change of master would cause a full sync.
            false => Process::redis(&[
                "--repl-diskless-sync-delay",
                "0",
                "--repl-ping-replica-period",
                "3600",
                "--repl-timeout",
                "7200",
            ]),
        };
        let processes: Vec<Process> = (0..count).map(start).collect();
        Real {
            admins: processes.iter().map(Process::connect).collect(),
            clients: processes.iter().map(Process::connect).collect(),
            processes,
            deadline: Instant::now(),
            next_value: 0,
            expected: None,
        }
    }
}

impl Side for Real {
    fn address(&self, node: usize) -> Address {
        Address::new("127.0.0.1", self.processes[node].port)
    }

    fn ask(&mut self, node: usize, args: &[String]) -> Reply {
        self.admins[node].ask(&args.iter().map(String::as_str).collect::<Vec<_>>())
    }

    fn write(&mut self, node: usize, wait: Option<usize>) -> String {
        self.next_value += 1;
        let key = format!("key-{}", self.next_value);
        // A demoted server closes its client connections.
        let set = ["SET", &key, "x"];
        let answered = self.clients[node].try_ask(&set).or_else(|| {
            self.clients[node] = self.processes[node].connect();
            self.clients[node].try_ask(&set)
        });
        // The model has no connections. It returns the refusal that a sentinel gets instead of a close.
        let reply = answered.unwrap_or_else(|| {
            let mut sentinel = self.processes[node].connect();
            assert!(sentinel.ask(&["CLIENT", "SETNAME", "sentinel-test-cmd"]).is_ok());
            sentinel.ask(&set)
        });
        if let Some(error) = reply.error() {
            return error.split(' ').next().unwrap_or("").into();
        }
        match wait {
            None => "OK".into(),
            Some(n) => {
                // Wait fully if enough replicas are expected to acknowledge, and only briefly otherwise.
                let enough =
                    self.expected.as_ref().is_some_and(|line| line.ends_with(&format!("{n} acknowledged")));
                let limit_ms = if enough { "20000" } else { "1000" };
                let reply = self.clients[node].ask(&["WAIT", &n.to_string(), limit_ms]);
                format!("{} acknowledged", reply.as_integer().unwrap_or(-1))
            }
        }
    }

    fn keys(&mut self, node: usize) -> i64 {
        self.admins[node].ask(&["DBSIZE"]).as_integer().unwrap_or(-1)
    }

    fn kill(&mut self, node: usize) {
        self.processes[node].kill();
    }

    fn start(&mut self, node: usize) {
        self.processes[node].restart();
        self.admins[node] = self.processes[node].connect();
        self.clients[node] = self.processes[node].connect();
    }

    fn later(&mut self, ms: u64) {
        std::thread::sleep(Duration::from_millis(ms));
    }

    fn begins_to_wait(&mut self) {
        self.deadline = Instant::now() + PATIENCE;
    }

    fn expects(&mut self, line: Option<&str>) {
        self.expected = line.map(str::to_owned);
    }

    fn waits_on(&mut self) -> bool {
        std::thread::sleep(POLL_INTERVAL);
        Instant::now() < self.deadline
    }
}

/// Normalizes IDs so that both sides are comparable: the first replication ID seen is #1.
#[derive(Default)]
struct Names {
    replids: Vec<String>,
}

impl Names {
    fn replid(&mut self, id: &str) -> String {
        if id.bytes().all(|byte| byte == b'0') {
            return "-".into();
        }
        let known = self.replids.iter().position(|known| known == id);
        let index = known.unwrap_or_else(|| {
            self.replids.push(id.to_owned());
            self.replids.len() - 1
        });
        format!("#{}", index + 1)
    }
}

fn index_of(name: &str) -> usize {
    name.bytes().next().map_or(0, |byte| usize::from(byte - b'a'))
}

fn name_of(side: &dyn Side, count: usize, host: &str, port: &str) -> String {
    let text = format!("{host}:{port}");
    let found = (0..count).find(|node| side.address(*node).to_string() == text);
    found.map_or_else(|| "nobody".to_owned(), |node| char::from(b'a' + node as u8).to_string())
}

fn info(side: &mut dyn Side, node: usize) -> BTreeMap<String, String> {
    let reply = side.ask(node, &["INFO".into()]);
    let text = reply.as_str().unwrap_or("").to_owned();
    text.lines().filter_map(|l| l.trim().split_once(':')).map(|(k, v)| (k.to_owned(), v.to_owned())).collect()
}

fn number(args: &BTreeMap<String, String>, name: &str) -> i64 {
    args.get(name).and_then(|text| text.parse().ok()).unwrap_or(-1)
}

/// The observable state of every server.
fn observe(side: &mut dyn Side, names: &mut Names, alive: &[bool]) -> Vec<String> {
    let infos: Vec<_> = (0..alive.len()).map(|node| alive[node].then(|| info(side, node))).collect();
    let most = |replid: &str| {
        let same = infos.iter().flatten().filter(|i| i.get("master_replid").is_some_and(|id| id == replid));
        same.map(|i| number(i, "master_repl_offset")).max()
    };
    let mut lines = Vec::new();
    for (node, shown) in infos.iter().enumerate() {
        let Some(shown) = shown else { continue };
        let of = |name: &str| shown.get(name).map_or("", String::as_str).to_owned();
        let replid = of("master_replid");
        let offset = number(shown, "master_repl_offset");
        let mut line = format!(
            "{} role={} replid={} replid2={} second={} offset={} slaves={} keys={}",
            char::from(b'a' + node as u8),
            of("role"),
            names.replid(&replid),
            names.replid(&of("master_replid2")),
            if number(shown, "second_repl_offset") > 0 { "set" } else { "-1" },
            match (of("master_link_status").as_str(), most(&replid) == Some(offset)) {
                // It may or may not have missed keep-alives.
                ("down", _) => "any",
                (_, true) => "most",
                (_, false) => "less",
            },
            of("connected_slaves"),
            side.keys(node),
        );
        if of("role") == "slave" && of("vedette_role") != "awaiting" {
            let master = name_of(side, alive.len(), &of("master_host"), &of("master_port"));
            line += &format!(
                " of={master} link={} syncing={} read_only={} priority={}",
                of("master_link_status"),
                of("master_sync_in_progress"),
                of("slave_read_only"),
                of("slave_priority")
            );
        }
        for name in ["group", "epoch", "role", "vouched", "synced", "set_version"] {
            if let Some(value) = shown.get(&format!("vedette_{name}")) {
                line += &format!(" {name}={value}");
            }
        }
        lines.push(line);
    }
    lines
}

fn normalize_reply(reply: &Reply, args: &[String], names: &mut Names) -> String {
    if let Some(error) = reply.error() {
        let mut text = error.split(' ');
        let code = text.next().unwrap_or("");
        // The epoch or group follows the error code.
        let more = matches!(code, "STALEEPOCH").then(|| text.next().unwrap_or(""));
        return more.map_or_else(|| code.to_owned(), |more| format!("{code} {more}"));
    }
    if let (Some("FENCE"), Some([_, id, _, id2, second, silence, synced])) =
        (args.get(1).map(String::as_str), reply.as_array())
    {
        let ids = [id, id2].map(|id| names.replid(id.as_str().unwrap_or("?")));
        return format!(
            "fenced {} {} second={} silence={} synced={:?}",
            ids[0],
            ids[1],
            second.as_integer().is_some_and(|n| n > 0),
            if silence.as_integer().is_some_and(|n| n >= 0) { "some" } else { "never heard" },
            synced.as_integer()
        );
    }
    if let Some(items) = reply.as_array() {
        return items.first().and_then(Reply::as_str).unwrap_or("?").to_owned();
    }
    match reply.as_integer() {
        Some(number) => number.to_string(),
        None => reply.as_str().unwrap_or("?").to_owned(),
    }
}

/// Runs a script and returns one line of output per step. A `look` step adds a line per server.
fn play(side: &mut dyn Side, count: usize, steps: &[&str], expected: &[String]) -> Vec<String> {
    let (mut names, mut transcript) = (Names::default(), Vec::new());
    let mut alive = vec![true; count];
    let pauses = steps.iter().filter_map(|step| step.strip_prefix("later ")?.parse::<u64>().ok());
    let lease_ms = if pauses.max() > Some(SHORT_LEASE_MS) { SHORT_LEASE_MS } else { LEASE_MS }.to_string();
    for (index, step) in steps.iter().enumerate() {
        let expected = expected.get(index).map(String::as_str);
        side.expects(expected);
        let args: Vec<&str> = step.split_whitespace().collect();
        let said = match args.as_slice() {
            ["look"] => {
                // Offsets and acknowledgements may be on their way.
                side.begins_to_wait();
                let mut seen = observe(side, &mut names, &alive).join("\n  ");
                let mut again = 0;
                let as_expected =
                    |seen: &str| expected.is_none_or(|line| line == format!("{step} -> {seen}"));
                while (again < 4 || !as_expected(&seen)) && side.waits_on() {
                    again += 1;
                    seen = observe(side, &mut names, &alive).join("\n  ");
                }
                seen
            }
            ["later", ms] => {
                side.later(ms.parse().expect("milliseconds"));
                String::new()
            }
            ["until", who, how, peer] => {
                side.begins_to_wait();
                let met = |side: &mut dyn Side| {
                    let shown = info(side, index_of(who));
                    let of = |name: &str| shown.get(name).cloned().unwrap_or_default();
                    let master = name_of(side, count, &of("master_host"), &of("master_port"));
                    match *how {
                        "follows" => {
                            let port = format!("port={},", side.address(index_of(who)).port);
                            let online =
                                |text: &String| text.contains(&port) && text.contains("state=online");
                            let up = of("master_link_status") == "up" && master == *peer;
                            up && info(side, index_of(peer)).values().any(online)
                        }
                        "reaches" => {
                            let other = info(side, index_of(peer));
                            number(&shown, "master_repl_offset") >= number(&other, "master_repl_offset")
                        }
                        "lacks" => of("master_link_status") == "down" && master == *peer,
                        _ => of("vedette_role") == *peer || of("role") == *peer,
                    }
                };
                let mut is_met = met(side);
                while !is_met && side.waits_on() {
                    is_met = met(side);
                }
                is_met.to_string()
            }
            ["kill", who] => {
                side.kill(index_of(who));
                alive[index_of(who)] = false;
                String::new()
            }
            ["start", who] => {
                side.start(index_of(who));
                alive[index_of(who)] = true;
                String::new()
            }
            ["lease", who, epoch, quorum, version, set @ ..] => {
                let node = index_of(who);
                let members: Vec<String> =
                    set.iter().map(|m| side.address(index_of(&m[1..])).to_string()).collect();
                let mut grant = |echo: i64| {
                    let args =
                        ["VEDETTE", "LEASE", "g", epoch, &lease_ms, &echo.to_string(), quorum, version];
                    let mut args: Vec<String> = args.iter().map(|word| (*word).to_owned()).collect();
                    args.push(members.join(","));
                    side.ask(node, &args)
                };
                let first = grant(0);
                let echo = first.as_array().and_then(|items| items.first()?.as_integer());
                let second = echo.map_or(first, &mut grant);
                match second.as_array() {
                    Some([_, epoch, vouched, version]) => {
                        let of = |reply: &Reply| reply.as_integer().unwrap_or(-1);
                        // Whether the replicas also back the lease yet depends on timing.
                        format!("epoch {} vouched {} version {}", of(epoch), of(vouched) > 0, of(version))
                    }
                    _ => normalize_reply(&second, &[], &mut names),
                }
            }
            [who, "set"] => side.write(index_of(who), None),
            [who, "set", n] => side.write(index_of(who), n.parse().ok()),
            [who, command @ ..] => {
                let mut sent = Vec::new();
                for word in command {
                    match (word.strip_prefix('@'), word.strip_prefix('=')) {
                        (Some(node), _) => {
                            let Address { host, port } = side.address(index_of(node));
                            sent.extend([host.to_string(), port.to_string()]);
                        }
                        (_, Some(node)) => sent.push(side.address(index_of(node)).to_string()),
                        _ => sent.push((*word).to_owned()),
                    }
                }
                let reply = side.ask(index_of(who), &sent);
                normalize_reply(&reply, &sent, &mut names)
            }
            _ => panic!("unknown step: {step}"),
        };
        transcript.push(format!("{step} -> {said}"));
    }
    transcript
}

/// Each script begins with `stock N` or `bundled N`.
fn compare(bundled: bool) {
    let scripts = include_str!("recorded/scripts.txt");
    let mut played = 0;
    for script in scripts.split("\n\n") {
        let mut steps =
            script.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let Some((kind, count)) = steps.next().and_then(|line| line.split_once(' ')) else { continue };
        if (kind == "bundled") != bundled {
            continue;
        }
        let count = count.parse().expect("a number of servers");
        let steps: Vec<&str> = steps.collect();
        let model = play(&mut Model::new(count, bundled), count, &steps, &[]);
        let real = play(&mut Real::new(count, bundled), count, &steps, &model);
        assert_eq!(model.len(), real.len());
        for (index, (model, real)) in model.iter().zip(&real).enumerate() {
            assert!(
                model == real,
                "the model and a real server differ at step {} of\n{script}\n\nmodel: {model}\n real: {real}\n",
                index + 1
            );
        }
        played += 1;
    }
    assert!(played >= 5, "{played} scripts");
}

#[test]
fn the_model_answers_as_redis_does() {
    compare(false);
}

#[test]
fn the_model_answers_as_the_bundled_server_does() {
    compare(true);
}
