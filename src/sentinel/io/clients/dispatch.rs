//! Client handling in the sentinel loop: accepts clients, answers requests, and executes the actions that
//! requests need from the core or the process.

use super::accept::{self, NewClient};
use super::reply_cache::{self, QUORUM_WAIT_MAX, ReplySource};
use super::{ClientRequest, Clients, save};
use crate::base::session::Outbox;
use crate::base::stdx::time::Now;
use crate::io::process::clock;
use crate::io::process::logging;
use crate::sentinel::SessionId;
use crate::sentinel::io::lifecycle::restart::Restart;
use crate::sentinel::io::sentinel_clients::Arrived;
use crate::sentinel::io::{Fatal, Shell};
use slog::info;
use std::collections::VecDeque;
use std::sync::Arc;

impl Shell {
    pub(crate) fn handle_client_input(&mut self, arrived: Arrived) -> Result<(), Fatal> {
        let (id, count) = match arrived {
            Arrived::Bytes { id, count } => (id, count),
            Arrived::End { id } => {
                self.clients.close(id);
                return Ok(());
            }
        };
        let now = clock::now();
        let mut requests = Vec::new();
        let Shell { core, cache, clients, hooks, alert_status, served, .. } = self;
        let mut source =
            reply_cache::reply_source(core, cache, now, self.started, clients, hooks, alert_status);
        clients.feed(now, id, served.bytes(count), &mut source, &mut requests);
        served.answer(id);
        self.execute_client_requests(now, requests)
    }

    /// Sends the reply that a client waits for, and runs its next requests.
    pub(crate) fn answer_client(&mut self, now: Now, session: SessionId, answer: &[u8]) -> Result<(), Fatal> {
        let mut requests = Vec::new();
        let (mut source, clients) = self.source_and_clients(now);
        clients.respond(now, session, answer, &mut source, &mut requests);
        self.execute_client_requests(now, requests)
    }

    /// Borrows the reply source and the clients at the same time.
    pub(crate) fn source_and_clients(&mut self, now: Now) -> (ReplySource<'_>, &mut Clients) {
        let Shell { core, cache, clients, hooks, alert_status, .. } = self;
        let answers = reply_cache::reply_source(core, cache, now, self.started, clients, hooks, alert_status);
        (answers, &mut self.clients)
    }

    /// Runs the requests that were held during a switchover or an election. In an election, master queries wait
    /// because some clients treat "no master" as final.
    pub(crate) fn release_held_clients(&mut self, now: Now) -> Result<(), Fatal> {
        if self.clients.next_switch_deadline().is_some() {
            let mut requests = Vec::new();
            let (mut source, clients) = self.source_and_clients(now);
            clients.answer_after_switch(now, &mut source, &mut requests);
            self.execute_client_requests(now, requests)?;
        }
        let has_quorum = self.core.is_fresh(now.mono);
        if has_quorum {
            self.cache.last_quorum_contact = now.mono;
        }
        if self.core.awaits_first_leader(now.mono) {
            return Ok(());
        }
        self.release_held_http_commands()?;
        if self.clients.has_held_clients()
            && (has_quorum || now.mono >= self.cache.last_quorum_contact + QUORUM_WAIT_MAX)
        {
            let mut requests = Vec::new();
            let (mut source, clients) = self.source_and_clients(now);
            clients.answer_held(now, &mut source, &mut requests);
            self.execute_client_requests(now, requests)?;
        }
        Ok(())
    }

    pub(crate) fn accept(&mut self, NewClient { stream, from, transport }: NewClient) {
        let local = stream.local_addr().unwrap_or(from);
        let outbox = Arc::new(Outbox::default());
        match self.clients.open(clock::now(), from, local, outbox.clone(), transport) {
            Ok(id) => self.served.add(id, stream, outbox),
            Err(refusal) => accept::refuse(stream, refusal),
        }
    }

    /// Executes the actions that client requests need. An immediate reply runs the client's next request, which
    /// leads back here. That request is queued, because recursion would overflow the stack on a long pipeline.
    pub(crate) fn execute_client_requests(
        &mut self,
        now: Now,
        requests: Vec<ClientRequest>,
    ) -> Result<(), Fatal> {
        if let Some(pending) = &mut self.clients.pending {
            pending.extend(requests);
            return Ok(());
        }
        self.clients.pending = Some(requests.into());
        let mut result = Ok(());
        while result.is_ok()
            && let Some(request) = self.clients.pending.as_mut().and_then(VecDeque::pop_front)
        {
            result = self.execute_client_request(now, request);
        }
        self.clients.pending = None;
        result
    }

    fn execute_client_request(&mut self, now: Now, request: ClientRequest) -> Result<(), Fatal> {
        match request {
            ClientRequest::Audit(line) => info!(self.logger, "{line}"),
            ClientRequest::Shutdown { session } => {
                self.stopping = Some(format!("SHUTDOWN of session {session}"))
            }
            ClientRequest::AclFile { session, order } => {
                let answer = save::reply(self.access_acl_file(&order));
                self.answer_client(now, session, &answer)?;
            }
            ClientRequest::FlushConfig { session } => {
                let answer = save::reply(self.flush_config());
                self.answer_client(now, session, &answer)?;
            }
            ClientRequest::Settings { session, query } => self.request_settings(session, query)?,
            // A switchover may begin before the next periodic report, and treats a proxy's connections differently.
            ClientRequest::ReportProxies => {
                let proxies = self.clients.proxies(now.mono, &self.served);
                self.core.note_proxies(proxies, self.clients.proxied_groups());
            }
            ClientRequest::Takeover => {
                self.restart.get_or_insert(Restart::Takeover);
            }
            ClientRequest::Simulate { flags } => {
                self.cache.invalidate();
                self.core.simulate_failure(flags);
            }
            ClientRequest::LogLevel(name) => {
                self.cache.invalidate();
                if let Some(level) = logging::level_named(&name) {
                    self.clients.configured_log_level.get_or_insert(logging::level_name());
                    logging::set_level(level);
                }
            }
            ClientRequest::Submit { session, command } => {
                let mut actions = Vec::new();
                self.core.propose_command(now, session, &command, &mut actions);
                self.execute(now, actions)?;
            }
        }
        Ok(())
    }
}
