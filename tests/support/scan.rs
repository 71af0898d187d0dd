//! A client that scans, and may send each request to another server.

use super::Wire;
use std::collections::BTreeSet;

pub const COMMANDS: [&str; 4] = ["SCAN", "SSCAN", "HSCAN", "ZSCAN"];
pub const ELEMENTS: usize = 700;

/// Writes [`ELEMENTS`] keys, and as many elements for each other command. All keys start with `prefix`.
pub fn fill(wire: &mut Wire, prefix: &str) {
    for (command, element) in
        [("MSET", "@e# 1"), ("SADD @SSCAN", "e#"), ("HSET @HSCAN", "e# 1"), ("ZADD @ZSCAN", "1 e#")]
    {
        let elements: Vec<_> = (0..ELEMENTS).map(|n| element.replace('#', &format!(":{n}"))).collect();
        let line = format!("{command} {}", elements.join(" ")).replace('@', prefix);
        assert_eq!(wire.line(&line).error(), None, "{command}");
    }
}

#[derive(Default)]
pub struct Scan {
    command: String,
    cursor: u64,
    seen: BTreeSet<String>,
    /// Includes repeated elements.
    pub returned: usize,
    /// Excludes the last page.
    pub empty_pages: usize,
}

impl Scan {
    pub fn new(command: &str, prefix: &str) -> Scan {
        let key = if command == "SCAN" { String::new() } else { format!(" {prefix}{command}") };
        Scan { command: format!("{command}{key}"), ..Scan::default() }
    }

    pub fn step(&mut self, wire: &mut Wire) {
        let reply = wire.line(&format!("{} {} COUNT 100", self.command, self.cursor));
        let Some([cursor, page]) = reply.as_array() else { panic!("{}: {reply:?}", self.command) };
        let page = page.as_array().unwrap();
        self.cursor = cursor.as_str().unwrap().parse().unwrap();
        self.empty_pages += usize::from(page.is_empty() && self.cursor != 0);
        for name in page.iter().filter_map(|it| it.as_str()).filter(|it| it.contains("e:")) {
            self.seen.insert(name.to_owned());
            self.returned += 1;
        }
    }

    /// Asks the servers in turn, and checks that the scan ends with every element.
    #[track_caller]
    pub fn finish(mut self, servers: &mut [Wire]) -> Scan {
        let has_ended = (0..servers.len()).cycle().take(200).any(|index| {
            self.step(&mut servers[index]);
            self.cursor == 0
        });
        assert_eq!((has_ended, self.seen.len()), (true, ELEMENTS), "{}", self.command);
        self
    }
}
