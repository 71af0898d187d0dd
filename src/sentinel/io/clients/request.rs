//! Handles one client request: rejects it, answers it from local state, or makes the client wait.
//!
//! The discovery commands that clients send on every new connection are answered without building a status
//! snapshot. Does not depend on sockets or on other requests.

use super::lookups::{self, Transport};
use super::{ClientRequest, PUBSUB_BYTES_MAX, Source};
use crate::base::model::info::InfoWriter;
use crate::base::model::message::Message;
use crate::base::model::proxy_status::ProxyStatus;
use crate::base::model::rotation;
use crate::base::resp::Writer;
use crate::base::resp::spec::NO_AUTH;
use crate::base::session::{self, Hub, Session, audit, subscribe};
use crate::base::stdx::time::Now;
use crate::sentinel::REMOVED;
use crate::sentinel::api::{self, ApiSnapshot, Outcome};
use crate::sentinel::fleet::command::Command;
use crate::sentinel::ledger::shared_state::no_such_scope;

/// What a client waits for.
pub(super) enum Waiting {
    /// The leader's reply, or file I/O. `count` is the integer reply of SENTINEL RESET.
    Answer { count: Option<i64> },
    /// The leader's reply to one command of a sequence. The remaining commands are submitted only if it
    /// succeeds.
    Sequence { rest: std::vec::IntoIter<Command>, log_level: Option<String> },
    /// Contact with the majority, after a start or during an election.
    Majority,
    /// The outcome of a switchover.
    Switch,
}

/// One request of one session.
pub(super) struct Request<'a> {
    pub(super) hub: &'a mut Hub,
    pub(super) session: &'a mut Session,
    /// `Some` if the client may only look up servers.
    pub(super) lookups_only: Option<Transport>,
    /// The client's last login had a wrong password, but got no error reply.
    pub(super) has_wrong_password: &'a mut bool,
    pub(super) may_await_switch: bool,
    pub(super) now: Now,
    pub(super) requests: &'a mut Vec<ClientRequest>,
}

impl Request<'_> {
    pub(super) fn run(
        &mut self,
        argv: &[&[u8]],
        out: &mut Vec<u8>,
        source: &mut dyn Source,
    ) -> Option<Waiting> {
        self.session.last_interaction = self.now.mono;
        let mut reply = Writer::new(out, self.session.protocol);
        // The sentinel has its own PUBLISH, which accepts only hello messages.
        let own = argv[0].eq_ignore_ascii_case(b"PUBLISH");
        let row = session::find(argv[0]).filter(|_| !own);
        let refusal = match self.lookups_only {
            Some(transport) => {
                lookups::refusal(self.session, transport, *self.has_wrong_password, argv).map(str::to_owned)
            }
            None if row.is_some_and(|row| row.spec.has(NO_AUTH)) => None,
            None if !self.session.authenticated => Some("NOAUTH Authentication required.".to_owned()),
            None => self.hub.refuses(self.session, self.now, argv, Vec::new),
        };
        if let Some(refusal) = refusal {
            reply.error(&refusal);
            return None;
        }
        if self.session.is_in_subscribe_mode() && !subscribe::is_allowed_while_subscribed(argv[0]) {
            let name: String = String::from_utf8_lossy(argv[0]).chars().take(64).collect();
            reply.error(&subscribe::subscribe_mode_error(&name.to_ascii_lowercase()));
            return None;
        }
        if let Some(row) = row {
            self.session.last_command = row.spec.name;
            if !row.spec.arity.accepts(argv.len()) {
                reply.error(&format!("ERR wrong number of arguments for '{}' command", row.spec.name));
                return None;
            }
            let (mark, was_proxy) = (reply.len(), ProxyStatus::is_client_name(&self.session.name));
            // HELLO answers only an authenticated session, and RESP3 clients need it for their lookups.
            let is_open_hello = self.lookups_only.is_some()
                && !self.session.authenticated
                && is(argv[0], &["HELLO"])
                && !lookups::is_login(argv);
            self.session.authenticated |= is_open_hello;
            let result = (row.handler)(self.hub, self.session, self.now, argv, &mut reply);
            if result.is_ok() && is(argv[0], &["ACL"]) {
                self.audit(argv);
            }
            self.session.authenticated &= !is_open_hello;
            *self.has_wrong_password &= !self.session.authenticated;
            if let Err(error) = result {
                reply.truncate(mark);
                // Only one login is taken out, which bounds the recursion.
                let rest = self.lookups_only.and_then(|_| lookups::without_default_login(argv));
                let rest = rest.filter(|rest| rest.is_empty() || !lookups::is_login(rest));
                *self.has_wrong_password |= rest.is_some();
                match rest.as_deref() {
                    None => reply.error(&error.to_string()),
                    Some([]) => reply.ok(),
                    Some(hello) => return self.run(hello, out, source),
                }
            }
            if !was_proxy && ProxyStatus::is_client_name(&self.session.name) {
                self.requests.push(ClientRequest::ReportProxies);
            }
            let order = self.hub.auth.acl.order.take()?;
            self.requests.push(ClientRequest::AclFile { session: self.session.id, order });
            return Some(Waiting::Answer { count: None });
        }
        self.session.last_command = "sentinel";
        if (source.awaits_first_leader() && api::family::needs_leader(argv)) || awaits_majority(argv, source)
        {
            return Some(Waiting::Majority);
        }
        if self.may_await_switch && awaits_switch(argv, source) {
            return Some(Waiting::Switch);
        }
        if answer_frequent(argv, source, &mut reply) {
            return None;
        }
        if let [command, section] = argv
            && command.eq_ignore_ascii_case(b"INFO")
            && section.eq_ignore_ascii_case(rotation::SECTION.as_bytes())
        {
            // Not part of the cached facts, because it visits every session.
            let (mut info, mut text) = (source.rotation_info(), InfoWriter::default());
            self.hub.complete_rotation_info(&mut info, self.session, self.now.mono);
            info.write(&mut text);
            reply.verbatim("txt", text.finish());
            return None;
        }
        if matches!(argv, [command, verb] if is(command, &["SENTINEL"]) && is(verb, &["FLUSHCONFIG"])) {
            self.audit(argv);
            self.requests.push(ClientRequest::FlushConfig { session: self.session.id });
            return Some(Waiting::Answer { count: None });
        }
        let facts = source.facts();
        if let [command, verb, group] = argv
            && is(command, &["SENTINEL"])
            && is(verb, &["MASTER"])
            && ProxyStatus::from_client_name(&self.session.name).is_some()
            && api::master_for_proxy(facts, group, &mut reply)
        {
            return None;
        }
        if let Some(changes) = api::settings::set_in_steps(facts, argv) {
            self.audit(argv);
            let mut rest = changes.commands.into_iter();
            self.requests.push(ClientRequest::Submit { session: self.session.id, command: rest.next()? });
            return Some(Waiting::Sequence { rest, log_level: changes.log_level });
        }
        let outcome = api::execute(facts, argv, &mut reply);
        if outcome.is_change() {
            self.audit(argv);
        }
        self.handle_outcome(outcome, argv, &mut reply, source)
    }

    fn audit(&mut self, argv: &[&[u8]]) {
        let line = audit::line(&self.session.user, &self.session.peer_text(), argv);
        self.requests.extend(line.map(ClientRequest::Audit));
    }

    /// Does what the API leaves to its caller, because it needs more than the snapshot.
    fn handle_outcome(
        &mut self,
        outcome: Outcome,
        argv: &[&[u8]],
        reply: &mut Writer<'_>,
        source: &mut dyn Source,
    ) -> Option<Waiting> {
        match outcome {
            Outcome::Replied => None,
            Outcome::Close => {
                self.session.close = true;
                None
            }
            Outcome::Publish => {
                self.hub.pubsub.publish(argv[1], argv[2], PUBSUB_BYTES_MAX);
                None
            }
            Outcome::Simulate { flags } => {
                self.requests.push(ClientRequest::Simulate { flags });
                None
            }
            Outcome::LogLevel(arg) => {
                self.requests.push(ClientRequest::LogLevel(arg));
                None
            }
            Outcome::Status => {
                reply.bulk(&source.status_json());
                None
            }
            Outcome::Incidents { group } => {
                let incidents = &source.ledger().incidents;
                let chosen: Vec<_> = match &group {
                    Some(group) => incidents.of(group).map(|it| it.clone().for_readers()).collect(),
                    None => incidents.iter().map(|it| it.clone().for_readers()).collect(),
                };
                // All map keys in an incident are strings, so serialization cannot fail.
                reply.bulk(&serde_json::to_vec(&chosen).unwrap_or_default());
                None
            }
            Outcome::Incident { id } => {
                match source.ledger().incidents.get(&id).map(|it| it.clone().for_readers()) {
                    Some(incident) => reply.bulk(&serde_json::to_vec(&incident).unwrap_or_default()),
                    None => reply.error(Message::NoSuchIncident.template()),
                }
                None
            }
            Outcome::SharedStatus { name } => {
                match source.shared_json(&name) {
                    Some(json) => reply.bulk(&json),
                    None => reply.error(&no_such_scope(&name)),
                }
                None
            }
            Outcome::Explain { group } => {
                match source.explain_json(&group) {
                    Some(json) => reply.bulk(&json),
                    // The group existed a moment ago, so this sentinel must have been removed.
                    None => reply.error(REMOVED),
                }
                None
            }
            Outcome::Forecast { lost } => {
                match source.forecast_json(&lost) {
                    Ok(json) => reply.bulk(&json),
                    Err(error) => reply.error(&error),
                }
                None
            }
            Outcome::Takeover if !source.ledger().has_standby_zone() => {
                reply.error("ERR no group has a standby-zone");
                None
            }
            Outcome::Takeover => {
                reply.ok();
                self.requests.push(ClientRequest::Takeover);
                None
            }
            Outcome::Drill(query) => {
                match source.drill_json(query) {
                    Some(json) => reply.bulk(&json),
                    None => reply.null(),
                }
                None
            }
            Outcome::Cluster(query) => {
                match source.cluster_json(&query) {
                    Ok(json) => reply.bulk(&json),
                    Err(error) => reply.error(&error),
                }
                None
            }
            Outcome::Settings(query) => {
                self.requests.push(ClientRequest::Settings { session: self.session.id, query });
                Some(Waiting::Answer { count: None })
            }
            Outcome::Shutdown => {
                self.requests.push(ClientRequest::Shutdown { session: self.session.id });
                self.session.close = true;
                None
            }
            Outcome::Submit { command, count } => {
                self.requests.push(ClientRequest::Submit { session: self.session.id, command });
                Some(Waiting::Answer { count })
            }
        }
    }
}

pub(super) const MASTERS: &[&str] = &["MASTERS", "PRIMARIES"];
pub(super) const MASTER_ADDRESS: &[&str] =
    &["GET-MASTER-ADDR-BY-NAME", "GET-PRIMARY-ADDR-BY-NAME", "GET-MASTER-ADDR", "GET-PRIMARY-ADDR"];
pub(super) const GROUP_STATE: &[&str] = &["MASTER", "PRIMARY", "REPLICAS", "SLAVES", "SENTINELS"];

pub(super) fn is(arg: &[u8], names: &[&str]) -> bool {
    names.iter().any(|name| arg.eq_ignore_ascii_case(name.as_bytes()))
}

/// Whether the request must wait for quorum contact. Discovery commands wait during an election, because some
/// clients never ask a second sentinel.
fn awaits_majority(argv: &[&[u8]], source: &dyn Source) -> bool {
    is(argv[0], &["SENTINEL"])
        && match argv[1..] {
            [arg] => is(arg, MASTERS) && source.awaits_majority(None),
            [arg, _, ..] if is(arg, &["FORECAST"]) => source.awaits_majority(None),
            [arg, group] => {
                (is(arg, MASTER_ADDRESS) || is(arg, GROUP_STATE)) && source.awaits_majority(Some(group))
            }
            _ => false,
        }
}

/// Whether the request asks for the address of a master that is about to change.
fn awaits_switch(argv: &[&[u8]], source: &dyn Source) -> bool {
    is(argv[0], &["SENTINEL"])
        && match argv[1..] {
            [arg] => is(arg, MASTERS) && source.awaits_switch(None),
            [arg, group] => {
                (is(arg, MASTER_ADDRESS) || is(arg, &["MASTER", "PRIMARY"]))
                    && source.awaits_switch(Some(group))
            }
            _ => false,
        }
}

/// Answers the commands that clients send on every new connection, without building a snapshot of all groups
/// each time. Returns false for any other request.
fn answer_frequent(argv: &[&[u8]], source: &mut dyn Source, reply: &mut Writer<'_>) -> bool {
    match *argv {
        [name, ..] if is(name, &["PING"]) => {
            api::execute(&ApiSnapshot::default(), argv, reply);
        }
        [name, arg] if is(name, &["SENTINEL"]) && is(arg, MASTERS) => {
            let protocol = reply.protocol();
            reply.raw(source.masters(protocol));
        }
        [name, arg, group] if is(name, &["SENTINEL"]) && is(arg, MASTER_ADDRESS) => {
            api::write_address(source.master_of(group).as_deref(), reply);
        }
        _ => return false,
    }
    true
}
