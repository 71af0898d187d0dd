//! Commands submitted over HTTP. They run like client commands, under session IDs that no connection uses,
//! and get the same reply from the leader.

use crate::base::model::message::Message;
use crate::base::resp::{Protocol, Writer};
use crate::base::session::{SessionId, audit};
use crate::io::net::http::{ActionRequest, EXPIRED};
use crate::io::process::clock;
use crate::sentinel::api::{self, Outcome};
use crate::sentinel::io::{Fatal, Shell};
use slog::{info, warn};
use std::collections::BTreeMap;
use std::task::{Context, Poll};
use std::time::Instant;
use tokio::sync::{mpsc, oneshot};

/// Connection session IDs start at 1 and never reach this value.
const FIRST_SESSION_ID: SessionId = 1 << 62;
/// Maximum commands awaiting the leader's reply. An HTTP client waits only a few seconds.
const OPEN_MAX: usize = 256;

type Answer = oneshot::Sender<Result<String, String>>;

pub(crate) struct HttpCommands {
    inbox: mpsc::Receiver<ActionRequest>,
    open: BTreeMap<SessionId, Answer>,
    /// The commands that wait for a new fleet's first leader.
    held: Vec<ActionRequest>,
    next: SessionId,
}

impl HttpCommands {
    pub(crate) fn new(inbox: mpsc::Receiver<ActionRequest>) -> Self {
        HttpCommands { inbox, open: BTreeMap::new(), held: Vec::new(), next: FIRST_SESSION_ID }
    }

    /// The next command; `None` once the HTTP server has stopped.
    pub(crate) fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<ActionRequest>> {
        self.inbox.poll_recv(context)
    }

    /// Delivers a reply. Returns false if the session belongs to a normal connection.
    pub(crate) fn answer(&mut self, session: SessionId, bytes: &[u8]) -> bool {
        if session < FIRST_SESSION_ID {
            return false;
        }
        if let Some(reply_to) = self.open.remove(&session) {
            // A client that timed out has already received an error.
            let _ = reply_to.send(reply_to_result(bytes));
        }
        true
    }

    fn register(&mut self, answer: Answer) -> SessionId {
        self.open.retain(|_, reply_to| !reply_to.is_closed());
        while self.open.len() >= OPEN_MAX {
            self.open.pop_first();
        }
        self.next += 1;
        self.open.insert(self.next, answer);
        self.next
    }
}

/// Converts a `+OK` or `-ERR message` reply to a `Result`.
fn reply_to_result(bytes: &[u8]) -> Result<String, String> {
    let line = bytes.split(|byte| *byte == b'\r').next().unwrap_or_default();
    let text = |line: &[u8]| String::from_utf8_lossy(line).into_owned();
    match line {
        [b'+', rest @ ..] => Ok(text(rest)),
        [b'-', rest @ ..] => Err(text(rest.strip_prefix(b"ERR ").unwrap_or(rest))),
        other => Ok(text(other)),
    }
}

impl Shell {
    pub(super) fn release_held_http_commands(&mut self) -> Result<(), Fatal> {
        let held = std::mem::take(&mut self.http_commands.held);
        held.into_iter().try_for_each(|request| self.handle_http_command(request))
    }

    pub(crate) fn handle_http_command(&mut self, request: ActionRequest) -> Result<(), Fatal> {
        if request.deadline.is_some_and(|deadline| Instant::now() > deadline) {
            let _ = request.answer.send(Err(EXPIRED.to_owned()));
            return Ok(());
        }
        let now = clock::now();
        if self.core.awaits_first_leader(now.mono) && self.http_commands.held.len() < OPEN_MAX {
            self.http_commands.held.push(request);
            return Ok(());
        }
        let argv: Vec<&[u8]> = request.words.iter().map(|word| word.as_bytes()).collect();
        let mut out = Vec::new();
        // Every action names one group or `*`. A snapshot of all groups would cost too much per request.
        let group = request.words.get(2).and_then(|name| self.core.ledger().group(name));
        let facts = self.core.snapshot_of_groups(now.mono, api::ProcessFacts::default(), group);
        let outcome = api::execute(&facts, &argv, &mut Writer::new(&mut out, Protocol::Resp2));
        match outcome {
            Outcome::Submit { command: wanted, .. } => {
                if let Some(line) = audit::line(&request.who.name, &request.who.address, &argv) {
                    info!(self.logger, "{line}");
                }
                let session = self.http_commands.register(request.answer);
                let mut actions = Vec::new();
                self.core.propose_command(now, session, &wanted, &mut actions);
                return self.execute(now, actions);
            }
            Outcome::Replied => {
                let command = request.words.join(" ");
                warn!(self.logger, "refused over http: {command}"; "user" => &request.who.name);
                let _ = request.answer.send(reply_to_result(&out));
            }
            Outcome::Explain { group } => {
                let json = self.core.explain(now, &group).and_then(|it| serde_json::to_string(&it).ok());
                let _ = request.answer.send(json.ok_or_else(|| Message::Removed.to_string()));
            }
            _ => {
                let _ = request.answer.send(Err("this command is not available over HTTP".to_owned()));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn reply_reaches_its_caller_and_late_reply_is_dropped() {
        let mut commands = HttpCommands::new(mpsc::channel(1).1);
        let (answer, asked) = oneshot::channel();
        let session = commands.register(answer);
        assert!(!commands.answer(7, b"+OK\r\n"), "session 7 is a normal connection");
        assert!(commands.answer(session, b"-ERR no such master\r\n"));
        assert_eq!(asked.await.unwrap(), Err("no such master".to_owned()));
        assert!(commands.answer(session, b"+OK\r\n"), "still an HTTP session after its reply");
        for _ in 0..2 * OPEN_MAX {
            let _ = commands.register(oneshot::channel().0);
        }
        assert!(commands.open.len() <= OPEN_MAX);
    }
}
