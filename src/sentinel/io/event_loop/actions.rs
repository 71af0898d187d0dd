//! Executes the actions of the sentinel core.

use super::log_writer::Progress;
use crate::base::model::event::{Event, Severity};
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::io::process::clock;
use crate::sentinel::io::raft_log::AppendError;
use crate::sentinel::io::{Fatal, Shell};
use crate::sentinel::{Action, Input};
use slog::{debug, info, warn};

impl Shell {
    /// Executes the actions in order. Raft log writes are only queued here.
    pub(crate) fn execute(&mut self, now: Now, actions: Vec<Action>) -> Result<(), Fatal> {
        let mut requests = Vec::new();
        for action in actions {
            match action {
                Action::Persist(persist) => self.log.append(persist),
                // A disconnected peer misses the message. Raft and the heartbeats tolerate that.
                Action::SendPeer { to, message } => drop(self.peers.send(to, &message)),
                Action::Watch { instance, auth } => self.watch(instance, auth),
                Action::Unwatch { instance } => self.unwatch(&instance),
                Action::Dial { instance, timeout_ms } => {
                    self.links.dial(&instance, Duration::from_millis(timeout_ms));
                }
                Action::Hangup { instance } => self.links.hangup(&instance),
                Action::CheckAcks { instance } => self.links.check_acks(&instance),
                Action::Send { instance, request, argv } => self.links.send(&instance, request, &argv),
                Action::Emit { event, replayed } => self.emit(event, replayed),
                Action::Respond { session, bytes } => {
                    self.cache.invalidate();
                    if self.http_commands.answer(session, &bytes) {
                        continue;
                    }
                    let (mut source, clients) = self.source_and_clients(now);
                    clients.respond(now, session, &bytes, &mut source, &mut requests);
                }
                Action::Webhook { name, assignment } => match assignment {
                    Some(assignment) => self.alerts.own(&name, assignment),
                    None => self.alerts.disown(&name),
                },
                Action::HookJobs { done } => self.set_hook_ownership(now, done),
                Action::AskHook { group, epoch, hook, body } => self.hooks.ask(group, epoch, hook, body),
                Action::Exit { status, why } => {
                    // Bypass the asynchronous logger, which would have to be flushed first.
                    eprintln!("SIMULATE-FAILURE {why}: exiting with status {status}");
                    std::process::exit(status);
                }
                Action::CheckPreflight { group } => self.drills.preflight_check(group, &self.core),
                Action::Drill(drill) => self.drills.start(&drill, &self.core),
                Action::DrillAbort { id, reason } => self.drills.abort(id, reason),
                Action::Fatal { message, rejoin: true } => return Err(Fatal::Forgotten(message)),
                // This version cannot read the log, so a different version must be installed.
                Action::Fatal { message, rejoin: false } => return Err(Fatal::Unfit(message)),
            }
        }
        self.execute_client_requests(now, requests)
    }

    fn emit(&mut self, event: Event, replayed: bool) {
        self.cache.invalidate();
        if !replayed {
            let mut text = format!("{} {}", event.kind.name(), event.payload);
            if let Some(reason) = event.detail("reason") {
                text.push_str(&format!(": {reason}"));
            }
            match event.kind.row().severity {
                Severity::Warning => {
                    warn!(self.logger, "{text}"; "event" => event.id, "epoch" => event.epoch);
                }
                Severity::Notice => {
                    info!(self.logger, "{text}"; "event" => event.id, "epoch" => event.epoch);
                }
                Severity::Verbose => {
                    debug!(self.logger, "{text}"; "event" => event.id, "epoch" => event.epoch);
                }
            }
            match self.cache.names_to_resolve(&self.core) {
                None => self.clients.publish(event.kind, &event.payload),
                Some(names) => self.clients.publish(
                    event.kind,
                    &crate::sentinel::io::clients::hostnames::payload(&event.payload, names),
                ),
            }
            self.status_due = Instant::ZERO;
        }
        self.queue_hooks(&event);
        self.alerts.event(self.core.event_for_webhooks(event));
    }

    pub(crate) fn log_progress(&mut self, progress: Progress) -> Result<(), Fatal> {
        match progress {
            Ok(count) => self.input(clock::now(), Input::Persisted { count }),
            Err(error) => Err(self.announce_disk_failure(&error)),
        }
    }

    /// Notifies the peers of a failed log write. The write is not durable, so no vote or acknowledgement may
    /// follow.
    fn announce_disk_failure(&mut self, error: &AppendError) -> Fatal {
        for (to, message) in self.core.disk_failure_notices() {
            let _ = self.peers.send(to, &message);
        }
        self.disk_failure_announced = true;
        Fatal::from_error(error)
    }
}
