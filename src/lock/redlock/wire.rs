//! Translates lock requests into Redis commands and their replies into answers.
//!
//! A key is changed atomically and only while it holds our token: by script, or by WATCH and MULTI if the
//! server lacks scripting or its ACL forbids EVAL. Other Redlock clients also use `SET key token NX PX ttl`,
//! so they and this client exclude each other. Performs no I/O.

use super::{Answer, Request};
use crate::base::resp::Reply;
use crate::base::resp::redis_error::denies_scripts;
use std::time::Duration;

type Command = Vec<Vec<u8>>;

const RELEASE: &str =
    "if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end";
const RENEW: &str = "if redis.call('get',KEYS[1])~=ARGV[1] then return 0 end \
if tonumber(redis.call('get',KEYS[2]) or '0')<tonumber(ARGV[3]) then redis.call('set',KEYS[2],ARGV[3]) end \
return redis.call('pexpire',KEYS[1],ARGV[2])";
/// Retries after WATCH detects a concurrent change.
const TRIES: u32 = 3;

/// The lock's key and the key of its fencing token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Keys {
    pub lock: Vec<u8>,
    pub fence: Vec<u8>,
}

impl Keys {
    /// Uses `name` and `{name}:fence`. The hash tag puts both keys in the same Redis Cluster slot.
    pub fn of(name: &str) -> Keys {
        Keys { lock: name.into(), fence: format!("{{{name}}}:fence").into() }
    }
}

/// The method for atomically changing a key only while it holds our token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    Script,
    Watch,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Pipeline these commands, then pass their replies to the next step.
    Send(Vec<Command>),
    Done(Answer),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    NotStarted,
    Acquiring,
    WaitingForReplicas,
    Reading,
    Scripted,
    Watched,
    Committed,
}

/// One request to one server, from its first command to its answer.
#[derive(Debug)]
pub struct Exchange<'a> {
    keys: &'a Keys,
    token: &'a str,
    request: &'a Request,
    /// Changes to [`Way::Watch`] if the server rejects scripts. The caller reuses it for later requests.
    pub way: Way,
    /// Replica count and timeout for WAIT. The change counts only once that many replicas have it.
    replicas: (usize, Duration),
    stage: Stage,
    uptime: Duration,
    tries: u32,
}

impl<'a> Exchange<'a> {
    pub fn new(
        keys: &'a Keys,
        token: &'a str,
        request: &'a Request,
        way: Way,
        replicas: (usize, Duration),
    ) -> Exchange<'a> {
        Exchange {
            keys,
            token,
            request,
            way,
            replicas,
            stage: Stage::NotStarted,
            uptime: Duration::ZERO,
            tries: 0,
        }
    }

    /// Advances the exchange. Pass no replies on the first call, and then the replies to the previous step's
    /// commands.
    pub fn next(&mut self, replies: &[Reply]) -> Step {
        match self.stage {
            Stage::NotStarted => self.begin(),
            Stage::Acquiring => self.on_acquire_replies(replies),
            Stage::WaitingForReplicas => check_wait_reply(replies, self.replicas.0, self.success_answer()),
            Stage::Reading => self.fence_read(replies),
            Stage::Scripted => self.on_script_reply(replies),
            Stage::Watched => self.on_watch_replies(replies),
            Stage::Committed => self.on_exec_replies(replies),
        }
    }

    fn begin(&mut self) -> Step {
        let (stage, commands) = match (self.request, self.way) {
            (Request::Acquire { ttl }, _) => {
                let ttl = millis(*ttl);
                let set =
                    [b"SET".as_slice(), &self.keys.lock, self.token.as_bytes(), b"NX", b"PX", ttl.as_bytes()];
                (
                    Stage::Acquiring,
                    vec![
                        build_command(&[b"INFO", b"server"]),
                        build_command(&set),
                        build_command(&[b"GET", &self.keys.lock]),
                    ],
                )
            }
            (Request::ReadFence, _) => (Stage::Reading, vec![self.get_both()]),
            (Request::Renew { .. } | Request::Release, Way::Script) => (Stage::Scripted, vec![self.script()]),
            (Request::Renew { .. } | Request::Release, Way::Watch) => {
                let watch = build_command(&[b"WATCH", &self.keys.lock, &self.keys.fence]);
                (Stage::Watched, vec![watch, self.get_both()])
            }
        };
        self.stage = stage;
        Step::Send(commands)
    }

    /// Reads the lock key and the fence key atomically.
    fn get_both(&self) -> Command {
        build_command(&[b"MGET", &self.keys.lock, &self.keys.fence])
    }

    fn script(&self) -> Command {
        let token = self.token.as_bytes();
        match self.request {
            Request::Renew { ttl, fence } => {
                let (ttl, fence) = (millis(*ttl), fence.to_string());
                let keys: [&[u8]; 2] = [&self.keys.lock, &self.keys.fence];
                build_command(&[
                    b"EVAL",
                    RENEW.as_bytes(),
                    b"2",
                    keys[0],
                    keys[1],
                    token,
                    ttl.as_bytes(),
                    fence.as_bytes(),
                ])
            }
            _ => build_command(&[b"EVAL", RELEASE.as_bytes(), b"1", &self.keys.lock, token]),
        }
    }

    fn on_acquire_replies(&mut self, replies: &[Reply]) -> Step {
        let [info, set, get] = replies else { return unexpected_reply(replies) };
        match set {
            // Without the uptime, a recent restart cannot be ruled out.
            Reply::Simple(ok) if ok == "OK" => match uptime(info) {
                Some(uptime) => {
                    self.uptime = uptime;
                    self.wait_for_replicas()
                }
                None => Step::Done(Answer::Failed(format!(
                    "INFO does not report the uptime ({})",
                    info.error().unwrap_or("no uptime_in_seconds")
                ))),
            },
            Reply::Null => {
                let holder = get.as_bytes().unwrap_or_default().to_vec();
                Step::Done(Answer::Taken { holder })
            }
            other => unexpected_reply(std::slice::from_ref(other)),
        }
    }

    fn success_answer(&self) -> Answer {
        match self.request {
            Request::Acquire { .. } => Answer::Granted { uptime: self.uptime },
            _ => Answer::Renewed,
        }
    }

    /// Sends WAIT if replicas must acknowledge the change.
    fn wait_for_replicas(&mut self) -> Step {
        let (count, within) = self.replicas;
        if count == 0 {
            return Step::Done(self.success_answer());
        }
        self.stage = Stage::WaitingForReplicas;
        Step::Send(vec![build_command(&[b"WAIT", count.to_string().as_bytes(), millis(within).as_bytes()])])
    }

    fn fence_read(&self, replies: &[Reply]) -> Step {
        match self.parse_lock_and_fence(replies) {
            Err(step) => step,
            Ok((false, _)) => Step::Done(Answer::NotOurs),
            Ok((true, fence)) => Step::Done(Answer::Fence(fence)),
        }
    }

    /// Whether the key is ours, and the fence.
    fn parse_lock_and_fence(&self, replies: &[Reply]) -> Result<(bool, u64), Step> {
        let Some([lock, fence]) = replies.last().and_then(Reply::as_array) else {
            return Err(unexpected_reply(replies));
        };
        let number = match fence {
            Reply::Null => Some(0),
            other => other.as_str().and_then(|text| text.parse().ok()),
        };
        let name = || String::from_utf8_lossy(&self.keys.fence).into_owned();
        let number = number
            .ok_or_else(|| Step::Done(Answer::Failed(format!("the key {} holds no number", name()))))?;
        Ok((lock.as_bytes() == Some(self.token.as_bytes()), number))
    }

    fn on_script_reply(&mut self, replies: &[Reply]) -> Step {
        let [reply] = replies else { return unexpected_reply(replies) };
        match reply {
            Reply::Integer(done) => self.finish_change(*done != 0),
            Reply::Error(text) if denies_scripts(text) => {
                self.way = Way::Watch;
                self.begin()
            }
            _ => unexpected_reply(replies),
        }
    }

    fn finish_change(&mut self, done: bool) -> Step {
        match (self.request, done) {
            (Request::Release, true) => Step::Done(Answer::Released),
            (_, false) => Step::Done(Answer::NotOurs),
            (_, true) => self.wait_for_replicas(),
        }
    }

    fn on_watch_replies(&mut self, replies: &[Reply]) -> Step {
        let (ours, stored_fence) = match self.parse_lock_and_fence(replies) {
            Err(step) => return step,
            Ok(both) => both,
        };
        self.stage = Stage::Committed;
        if !ours {
            return Step::Send(vec![build_command(&[b"UNWATCH"])]);
        }
        let change = match self.request {
            Request::Renew { ttl, fence } => {
                let mut change = vec![build_command(&[b"PEXPIRE", &self.keys.lock, millis(*ttl).as_bytes()])];
                if stored_fence < *fence {
                    change.push(build_command(&[b"SET", &self.keys.fence, fence.to_string().as_bytes()]));
                }
                change
            }
            _ => vec![build_command(&[b"DEL", &self.keys.lock])],
        };
        let begin = std::iter::once(build_command(&[b"MULTI"]));
        Step::Send(begin.chain(change).chain([build_command(&[b"EXEC"])]).collect())
    }

    fn on_exec_replies(&mut self, replies: &[Reply]) -> Step {
        match replies {
            [unwatched] if unwatched.is_ok() => Step::Done(Answer::NotOurs),
            [_, .., Reply::Array(done)] => match done.first() {
                Some(Reply::Integer(done)) => self.finish_change(*done != 0),
                _ => unexpected_reply(done),
            },
            [_, .., Reply::Null] if self.tries < TRIES => {
                self.tries += 1;
                self.begin()
            }
            [_, .., Reply::Null] => {
                Step::Done(Answer::Failed("another client keeps changing the key".to_owned()))
            }
            _ => unexpected_reply(replies),
        }
    }
}

fn check_wait_reply(replies: &[Reply], wanted: usize, done: Answer) -> Step {
    match replies {
        [Reply::Integer(count)] if usize::try_from(*count).is_ok_and(|count| count >= wanted) => {
            Step::Done(done)
        }
        [Reply::Integer(count)] => {
            Step::Done(Answer::Failed(format!("only {count} of {wanted} replicas have it")))
        }
        _ => unexpected_reply(replies),
    }
}

fn uptime(info: &Reply) -> Option<Duration> {
    let text = String::from_utf8_lossy(info.as_bytes()?);
    let field = text.lines().find_map(|line| line.strip_prefix("uptime_in_seconds:"))?;
    Some(Duration::from_secs(field.trim().parse().ok()?))
}

/// Fails with the first error reply, or with a generic message if there is none.
fn unexpected_reply(replies: &[Reply]) -> Step {
    let error = replies.iter().find_map(Reply::error);
    Step::Done(Answer::Failed(error.unwrap_or("unexpected reply").to_owned()))
}

fn millis(duration: Duration) -> String {
    duration.as_millis().to_string()
}

fn build_command(args: &[&[u8]]) -> Command {
    args.iter().map(|word| word.to_vec()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(step: &Step) -> Vec<String> {
        let Step::Send(commands) = step else { panic!("{step:?}") };
        let line = |command: &Command| {
            command
                .iter()
                .map(|word| String::from_utf8_lossy(word).into_owned())
                .collect::<Vec<_>>()
                .join(" ")
        };
        commands.iter().map(line).collect()
    }

    fn bulk(text: &str) -> Reply {
        Reply::Bulk(text.into())
    }

    #[test]
    fn falls_back_to_watch_without_scripting() {
        let keys = Keys::of("job");
        let renew = Request::Renew { ttl: Duration::from_secs(1), fence: 7 };
        let mut exchange = Exchange::new(&keys, "abc", &renew, Way::Script, (0, Duration::ZERO));
        assert!(lines(&exchange.next(&[]))[0].starts_with("EVAL if"));
        let step = exchange.next(&[Reply::Error("ERR unknown command 'EVAL'".into())]);
        assert_eq!(lines(&step), ["WATCH job {job}:fence", "MGET job {job}:fence"]);
        let both = Reply::Array(vec![bulk("abc"), bulk("6")]);
        let step = exchange.next(&[Reply::Simple("OK".into()), both.clone()]);
        assert_eq!(lines(&step), ["MULTI", "PEXPIRE job 1000", "SET {job}:fence 7", "EXEC"]);
        // A concurrent change aborts EXEC, so the exchange restarts.
        let queued = Reply::Simple("QUEUED".into());
        let step = exchange.next(&[Reply::Simple("OK".into()), queued.clone(), queued.clone(), Reply::Null]);
        assert_eq!(lines(&step)[0], "WATCH job {job}:fence");
        exchange.next(&[Reply::Simple("OK".into()), both]);
        let done = Reply::Array(vec![Reply::Integer(1), Reply::Simple("OK".into())]);
        let step = exchange.next(&[Reply::Simple("OK".into()), queued.clone(), queued, done]);
        assert_eq!((step, exchange.way), (Step::Done(Answer::Renewed), Way::Watch));
    }

    #[test]
    fn grant_requires_uptime_and_replica_acks() {
        let keys = Keys::of("job");
        let take = Request::Acquire { ttl: Duration::from_secs(1) };
        let fresh = || Exchange::new(&keys, "abc", &take, Way::Script, (1, Duration::from_millis(50)));
        let ok = || Reply::Simple("OK".into());
        let info = bulk("# Server\r\nuptime_in_seconds:12\r\n");
        let mut exchange = fresh();
        assert_eq!(lines(&exchange.next(&[]))[1], "SET job abc NX PX 1000");
        assert_eq!(lines(&exchange.next(&[info.clone(), ok(), bulk("abc")])), ["WAIT 1 50"]);
        let granted = Answer::Granted { uptime: Duration::from_secs(12) };
        assert_eq!(exchange.next(&[Reply::Integer(1)]), Step::Done(granted));
        let mut exchange = fresh();
        exchange.next(&[]);
        exchange.next(&[info, ok(), bulk("abc")]);
        let Step::Done(Answer::Failed(why)) = exchange.next(&[Reply::Integer(0)]) else { panic!() };
        assert!(why.contains("0 of 1"), "{why}");
        let mut exchange = fresh();
        exchange.next(&[]);
        let step = exchange.next(&[Reply::Error("NOPERM info".into()), ok(), bulk("abc")]);
        assert!(matches!(step, Step::Done(Answer::Failed(why)) if why.contains("NOPERM")));
        let mut exchange = fresh();
        exchange.next(&[]);
        let step = exchange.next(&[bulk(""), Reply::Null, bulk("xyz")]);
        assert_eq!(step, Step::Done(Answer::Taken { holder: b"xyz".to_vec() }));
    }

    #[test]
    fn malformed_replies_are_failures() {
        let keys = Keys::of("job");
        for request in
            [Request::ReadFence, Request::Release, Request::Acquire { ttl: Duration::from_secs(1) }]
        {
            for replies in [
                vec![],
                vec![Reply::Null],
                vec![Reply::Error("LOADING".into()); 3],
                vec![Reply::Array(vec![]); 2],
            ] {
                let mut exchange = Exchange::new(&keys, "abc", &request, Way::Script, (0, Duration::ZERO));
                exchange.next(&[]);
                assert!(
                    matches!(exchange.next(&replies), Step::Done(Answer::Failed(_))),
                    "{request:?} {replies:?}"
                );
            }
        }
        let mut exchange = Exchange::new(&keys, "abc", &Request::ReadFence, Way::Script, (0, Duration::ZERO));
        exchange.next(&[]);
        let step = exchange.next(&[Reply::Array(vec![bulk("abc"), bulk("many")])]);
        assert!(matches!(step, Step::Done(Answer::Failed(why)) if why.contains("{job}:fence")));
    }
}
