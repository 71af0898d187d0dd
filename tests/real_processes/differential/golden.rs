//! Golden tests for data commands: scripts of requests and their exact replies.
//!
//! A line `> args` is sent in RESP2 and `3> args` in RESP3. The reply follows, with CRLF written as a line
//! end. Each script starts with empty databases. The scripts also run against stock Redis, and
//! `VEDETTE_BLESS=1` regenerates them from its replies. A line `! reason` before a request marks an intended
//! difference, which is not sent to Redis.

use super::executor::Executor;
use super::stock::Stock;
use std::path::PathBuf;
use vedette::base::resp::Protocol;
use vedette::base::resp::decode::split_words;

struct Step {
    /// The comment and `!` lines before the request, verbatim.
    head: String,
    request: String,
    reply: String,
    vedette_only: bool,
}

fn scripts() -> Vec<PathBuf> {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/real_processes/differential/golden");
    let mut found: Vec<PathBuf> =
        std::fs::read_dir(dir).expect("scripts").map(|entry| entry.expect("a script").path()).collect();
    found.sort();
    assert!(found.len() >= 6, "expected one script per command family");
    found
}

fn steps(text: &str) -> Vec<Step> {
    let (mut steps, mut head): (Vec<Step>, String) = (Vec::new(), String::new());
    for line in text.lines() {
        if line.starts_with("> ") || line.starts_with("3> ") {
            let ours_alone = head.lines().any(|line| line.starts_with('!'));
            let head = std::mem::take(&mut head);
            steps.push(Step {
                head,
                request: line.to_owned(),
                reply: String::new(),
                vedette_only: ours_alone,
            });
        } else if line.starts_with('#') || line.starts_with('!') || line.is_empty() {
            head += line;
            head += "\n";
        } else if let Some(step) = steps.last_mut() {
            step.reply += line;
            step.reply += "\n";
        }
    }
    steps
}

fn request(step: &Step) -> (Protocol, Vec<Vec<u8>>) {
    let (protocol, args) = match step.request.strip_prefix("3> ") {
        Some(args) => (Protocol::Resp3, args),
        None => (Protocol::Resp2, &step.request[2..]),
    };
    (protocol, split_words(args.as_bytes()).expect("balanced quotes"))
}

/// Formats a reply as in the scripts. An empty line is written as `''`, because blank lines separate steps.
fn format_reply(reply: &[u8]) -> String {
    let text = String::from_utf8_lossy(reply).replace("\r\n", "\n");
    text.lines().map(|line| if line.is_empty() { "''\n".to_owned() } else { format!("{line}\n") }).collect()
}

#[test]
fn vedette_matches_golden_scripts() {
    for path in scripts() {
        let mut executor = Executor::new(1);
        // The scripts expect exact replies to TTL.
        executor.frozen_ms = Some(super::executor::wall_clock_ms());
        for step in steps(&std::fs::read_to_string(&path).expect("a script")) {
            let (protocol, argv) = request(&step);
            let reply = format_reply(&executor.execute(&argv, protocol));
            assert_eq!(reply, step.reply, "{}: {}", path.display(), step.request);
        }
    }
}

#[test]
fn stock_redis_matches_golden_scripts() {
    let bless = std::env::var_os("VEDETTE_BLESS").is_some();
    let mut stock = Stock::start();
    for path in scripts() {
        stock.reset(Protocol::Resp2);
        let mut current_protocol = Protocol::Resp2;
        let script = steps(&std::fs::read_to_string(&path).expect("a script"));
        // One pipeline, so that a stall of this thread cannot change the replies to TTL.
        let (mut requests, mut is_compared) = (Vec::new(), Vec::new());
        for (protocol, argv) in script.iter().filter(|step| !step.vedette_only).map(request) {
            if protocol != current_protocol {
                let version = if protocol == Protocol::Resp3 { "3" } else { "2" };
                vedette::base::resp::encode::command(&mut requests, &["HELLO", version]);
                is_compared.push(false);
                current_protocol = protocol;
            }
            vedette::base::resp::encode::command(&mut requests, &argv);
            is_compared.push(true);
        }
        stock.send(&requests);
        let mut replies = Vec::new();
        for is_compared in is_compared {
            let reply = stock.receive();
            if is_compared {
                replies.push(format_reply(&reply));
            }
        }
        let mut replies = replies.into_iter();
        let mut blessed = String::new();
        for step in script {
            let reply = if step.vedette_only { step.reply.clone() } else { replies.next().expect("a reply") };
            if bless {
                blessed += &format!("{}{}\n{}", step.head, step.request, reply);
            } else {
                assert_eq!(reply, step.reply, "{}: {}", path.display(), step.request);
            }
        }
        if bless {
            std::fs::write(&path, blessed).expect("the script is written");
        }
    }
}
