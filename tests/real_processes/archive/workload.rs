//! Writes of every type, and what the servers answered. This record, not the archive, says which states existed.
//!
//! One client writes numbered steps, each to the keys of one hash tag. A step appends its number to the tag's log and
//! returns the tag's contents before and after. The final logs show which steps survived the failovers.

use crate::support::Wire;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime};
use vedette::base::resp::Reply;
use vedette::data::store::Keyspace;

pub(super) const TAGS: usize = 8;
const TOLERANCE_MS: u64 = 1000;
const SHORT_TTL_MS: u64 = 2500;
const PAUSE: Duration = Duration::from_millis(20);

const DESCRIBE: &str = "
local function call(command, key, ...) return redis.call(command, KEYS[1] .. key, ...) end
local function sorted(items) table.sort(items) return items end
local has_field_expiry = ARGV[1] == 'true'
local function describe()
  if call('EXISTS', 'log') == 0 then return '' end
  return cjson.encode({
    call('GET', 'count'), call('PEXPIRETIME', 'count'), call('GET', 'persisted'), call('BITCOUNT', 'bits'),
    call('LRANGE', 'list', 0, -1), sorted(call('SMEMBERS', 'set')), call('ZRANGE', 'zset', 0, -1, 'WITHSCORES'),
    call('HMGET', 'hash', 0, 1, 2), has_field_expiry and call('HPEXPIRETIME', 'hash', 'FIELDS', 3, 0, 1, 2),
    call('XRANGE', 'stream', '-', '+'), call('XPENDING', 'stream', 'g'), call('PFCOUNT', 'hll'), call('GEOHASH', 'geo', 'm')})
end";
const READ: &str = "return {call('GET', 'log') or '', describe()}";
const WRITE: &str = "
local step, previous, before = tonumber(ARGV[2]), call('GET', 'step'), describe()
if not previous then redis.call('XGROUP', 'CREATE', KEYS[1] .. 'stream', 'g', 0, 'MKSTREAM') end
call('SET', 'step', step) call('APPEND', 'log', step .. ' ')
call('INCRBY', 'count', step) call('EXPIRE', 'count', 86400)
call('SET', 'short' .. step, 1, 'PXAT', ARGV[3])
if call('PERSIST', 'volatile') == 1 then call('RENAME', 'volatile', KEYS[1] .. 'persisted') end
call('SET', 'volatile', step, 'PX', 500)
call('SETBIT', 'bits', step, 1) call('PFADD', 'hll', step % 101) call('GEOADD', 'geo', step % 170, 40, 'm')
call('RPUSH', 'list', step) call('LTRIM', 'list', -5, -1)
call('SADD', 'set', step) if call('SCARD', 'set') > 5 then call('SPOP', 'set') end
call('ZINCRBY', 'zset', step, step % 5) call('HINCRBY', 'hash', step % 3, step)
if has_field_expiry then call('HEXPIRE', 'hash', 86400, 'FIELDS', 1, step % 3) end
local id = call('XADD', 'stream', 'MAXLEN', 3, '*', 'step', step)
if step % 7 == 0 then call('XCLAIM', 'stream', 'g', 'c', 0, id, 'FORCE') end
return {previous or '', before, describe()}";

pub(super) fn now_ms() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as u64
}

pub(super) fn tag_name(tag: usize) -> String {
    format!("{{tag{tag}}}")
}

fn texts<const N: usize>(reply: &Reply) -> Option<[String; N]> {
    Vec::from_iter(reply.as_array()?.iter().map(|item| item.as_str().unwrap().to_owned())).try_into().ok()
}

struct Step {
    sent_ms: u64,
    ended_ms: u64,
    port: u16,
}

pub(super) struct Workload {
    stop: Arc<AtomicBool>,
    thread: JoinHandle<Record>,
}

#[derive(Default)]
pub(super) struct Record {
    has_field_expiry: bool,
    steps: Vec<Step>,
    /// The contents of a tag after each step.
    contents: BTreeMap<usize, String>,
    /// The steps of each tag that no failover discarded.
    surviving: [Vec<usize>; TAGS],
}

impl Workload {
    /// The client finds the master of each tag by trying these servers in turn.
    pub(super) fn start(ports: Vec<u16>, has_field_expiry: bool) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let stopped = stop.clone();
        let thread = thread::spawn(move || {
            let mut record = Record { has_field_expiry, ..Record::default() };
            let (mut attempts, mut wires) = ([0; TAGS], BTreeMap::new());
            // A test that fails drops its reference.
            while !stopped.load(Ordering::Relaxed) && Arc::strong_count(&stopped) > 1 {
                for (tag, attempt) in attempts.iter_mut().enumerate() {
                    let port = ports[*attempt % ports.len()];
                    let wire = wires.remove(&port).or_else(|| Wire::try_connect(port));
                    match wire.and_then(|mut wire| record.write(&mut wire, port, tag).map(|()| wire)) {
                        Some(wire) => drop(wires.insert(port, wire)),
                        None => *attempt += 1,
                    }
                    thread::sleep(PAUSE);
                }
            }
            record
        });
        Workload { stop, thread }
    }

    pub(super) fn finish(self, masters: &[u16]) -> Record {
        self.stop.store(true, Ordering::Relaxed);
        let mut record = self.thread.join().unwrap();
        for tag in 0..TAGS {
            let (log, contents) =
                masters.iter().find_map(|&port| record.read(&mut Wire::connect(port), tag)).unwrap();
            record.contents.insert(*log.last().expect("each tag was written"), contents);
            record.surviving[tag] = log;
        }
        record
    }
}

impl Record {
    fn eval(&self, wire: &mut Wire, script: &str, tag: usize, args: &[&str]) -> Option<Reply> {
        let (script, flag) = (format!("{DESCRIBE}\n{script}"), self.has_field_expiry.to_string());
        let reply = wire.try_ask(&[&["EVAL", &script, "1", &tag_name(tag), &flag], args].concat())?;
        assert!(!reply.error().is_some_and(|error| error.starts_with("ERR")), "{reply:?}");
        Some(reply)
    }

    fn write(&mut self, wire: &mut Wire, port: u16, tag: usize) -> Option<()> {
        let (step, sent_ms) = (self.steps.len(), now_ms());
        let reply = self.eval(wire, WRITE, tag, &[&step.to_string(), &(sent_ms + SHORT_TTL_MS).to_string()]);
        self.steps.push(Step { sent_ms, ended_ms: now_ms(), port });
        let [previous, before, after] = texts(&reply?)?;
        // The previous step may have taken effect without a reply.
        if let Ok(previous) = previous.parse() {
            self.contents.entry(previous).or_insert(before);
        }
        self.contents.insert(step, after);
        Some(())
    }

    fn read(&self, wire: &mut Wire, tag: usize) -> Option<(Vec<usize>, String)> {
        let [log, contents] = texts(&self.eval(wire, READ, tag, &[])?)?;
        Some((log.split_whitespace().map(|step| step.parse().unwrap()).collect(), contents))
    }

    pub(super) fn surviving_steps(&self) -> usize {
        self.surviving.iter().map(Vec::len).sum()
    }

    /// Checks the restore of `at_ms`, which `server` has loaded. `file` also has the keys that have expired since.
    /// Returns how far the state is from that time.
    pub(super) fn check(
        &self,
        at_ms: u64,
        server: &mut Wire,
        file: &Keyspace,
        moved: &BTreeSet<usize>,
    ) -> u64 {
        let (mut distance_ms, mut included, mut excluded) = (0, Vec::new(), Vec::new());
        for (tag, surviving) in self.surviving.iter().enumerate() {
            let (log, contents) = self.read(server, tag).unwrap();
            let (last, next) = (log.last().copied(), surviving.get(log.len()).copied());
            let place = format!("at {at_ms}, tag {tag}, between the steps {last:?} and {next:?}");
            assert!(surviving.starts_with(&log), "{place}: a step is lost, repeated or abandoned");
            assert_eq!(contents, last.map_or("", |last| &self.contents[&last]), "{place}");
            let early_ms = last.map_or(0, |last| self.steps[last].sent_ms.saturating_sub(at_ms));
            let late_ms = next.map_or(0, |next| at_ms.saturating_sub(self.steps[next].ended_ms));
            distance_ms = distance_ms.max(early_ms).max(late_ms);
            assert!(distance_ms <= TOLERANCE_MS, "{place}: {early_ms} ms too new, {late_ms} ms too old");
            for step in log {
                let expiry_ms = self.steps[step].sent_ms + SHORT_TTL_MS;
                if expiry_ms.abs_diff(at_ms) > TOLERANCE_MS {
                    let entry = file.entry(0, format!("{}short{step}", tag_name(tag)).as_bytes());
                    let expected = (expiry_ms > at_ms).then_some(Some(expiry_ms));
                    assert_eq!(
                        entry.map(|entry| entry.expire_at_ms()),
                        expected,
                        "{place}: expiry of step {step}"
                    );
                }
            }
            if !moved.contains(&tag) {
                included.extend(last);
                excluded.extend(next);
            }
        }
        for (&last, &next) in included.iter().flat_map(|last| excluded.iter().map(move |next| (last, next))) {
            let is_one_state = last < next || self.steps[last].port != self.steps[next].port;
            assert!(is_one_state, "at {at_ms}: a shard has step {last} without step {next}");
        }
        distance_ms
    }
}
