//! Per-iteration housekeeping: reacts to changes in the core's state, and refreshes the status page, the
//! metrics and the systemd status line when they are due.

use crate::base::model::rotation::RotationState;
use crate::base::model::status::Status;
use crate::base::stdx::time::{Duration, Now};
use crate::sentinel::ProcessReport;
use crate::sentinel::fleet::readiness::ProcessChecks;
use crate::sentinel::io::{Fatal, Shell, bootstrap};
use slog::{info, warn};

/// Maximum age of the status page and metrics when nothing changes.
const STATUS_EVERY: Duration = Duration::from_secs(1);
const PROBLEMS_NAMED_MAX: usize = 5;
/// A larger file is a system's bundle of public CAs, which differs between hosts without any rotation.
const CAS_COMPARED_MAX: usize = 16;

impl Shell {
    fn rotation_state(&self) -> RotationState {
        let config = self.core.config();
        let cas = config.tls_ca_cert_file.iter().map(|file| self.tls.certificates.cas_in(file));
        RotationState {
            accepts_both_passwords: self.clients.is_rotating_password(),
            allows_plaintext: config.tls_port != 0 && config.tls_allow_plaintext,
            trusted_cas: cas.filter(|cas| cas.len() <= CAS_COMPARED_MAX).flatten().collect(),
        }
    }

    /// Handles core state changes that produce no action: the cluster name, membership, log lines and the
    /// status.
    pub(crate) fn housekeeping(&mut self, now: Now) -> Result<(), Fatal> {
        let cluster = &self.core.ledger().cluster_id;
        if *cluster != self.cluster {
            let name = self.core.ledger().cluster_name();
            self.log.bind_cluster(&name);
            self.peers.set_cluster(&name);
            self.alerts.named(cluster);
            self.cluster.clone_from(cluster);
        }
        if let Some(update) = self.core.take_alert_update(now) {
            self.alerts.update(update);
        }
        if self.members_version != self.core.members_version() {
            self.members_version = self.core.members_version();
            self.peers.set_peers(self.core.reach());
            if self.voters.update(&self.core) {
                self.peers.recheck();
            }
            self.peers.set_statement(bootstrap::statement(&self.core));
            if self.core.is_removed() && !std::mem::replace(&mut self.logged_removed, true) {
                self.cache.invalidate();
                warn!(self.logger, "this sentinel was removed from the fleet: it no longer votes or reports a master; \
                     stop it and empty its directory"; "id" => self.core.id());
            }
        }
        self.poll_join(now);
        let role = (self.core.role(), self.core.term(), self.core.leader());
        if self.logged_role != Some(role) {
            self.logged_role = Some(role);
            self.cache.invalidate();
            self.status_due = now.mono;
            let leader = role.2.map_or_else(|| "none".to_owned(), |id| id.to_string());
            info!(self.logger, "{}", role.0.name(); "term" => role.1, "leader" => leader);
        }
        if self.logged_snapshot_too_large != self.core.outgrown().is_some() {
            self.logged_snapshot_too_large = !self.logged_snapshot_too_large;
            if let Some(why) = self.core.outgrown() {
                warn!(
                    self.logger,
                    "cannot snapshot the replicated state, so the Raft log keeps growing: {}; move some \
                     groups to another fleet",
                    why
                );
            }
        }
        if self.logged_unreadable.as_deref() != self.core.unreadable() {
            self.logged_unreadable = self.core.unreadable().map(str::to_owned);
            warn!(self.logger, "{}", self.core.unreadable().unwrap_or_default());
        }
        if !self.logged_config_differences && self.core.is_fresh(now.mono) {
            self.logged_config_differences = true;
            // Not at start-up, because the entries that store passwords may not have been applied by then.
            for problem in self.core.password_problems() {
                warn!(self.logger, "{}", problem);
            }
            for (group, differences) in self.core.unlike_file() {
                info!(
                    self.logger,
                    "group '{}': the replicated settings override this file: {}; see vedette config diff",
                    group,
                    differences
                );
            }
        }
        if self.core.is_fresh(now.mono) {
            self.limit_warnings.check(now.mono, self.core.ledger(), self.core.config(), &self.logger);
        }
        let no_majority = !self.core.is_fresh(now.mono) && !self.core.is_removed() && !self.core.is_joining();
        self.majority_warning.check(now.mono, no_majority, &self.logger);
        if let Some(paths) = self.alerts.take_paths() {
            self.core.note_webhook_paths(paths);
        }
        let status_due = self.status_due <= now.mono;
        if status_due {
            self.status_due = now.mono + STATUS_EVERY;
            self.clients.close_unauthenticated(now);
            self.served.cut_off_the_stuck();
            self.run_verify_schedule(now);
            self.tls.certificates.check_next_server(now);
            self.core.note_client_limit(self.clients.reached_limit());
            self.core.note_process_report(ProcessReport {
                checks: ProcessChecks {
                    proxied_groups: self.clients.proxied_groups(),
                    ..self.readiness_checks.tick(self.core.config(), &self.peers)
                },
                certificate_files: self.tls.certificates.files(),
                server_certificates: self.tls.certificates.with_problems(now.wall.as_millis()),
                webhooks: self.alert_status.borrow().clone(),
                config_path: self.config_file.path(),
                proxies: self.clients.proxies(now.mono, &self.served),
                rotation: self.rotation_state(),
            });
            for (peer, silence) in self.peers.silences() {
                self.core.peer_lives(peer, now.mono.earlier_by(silence));
            }
        }
        if self.core.config().http.is_some() {
            self.config_file.check_if_due(now.mono);
        }
        if self.core.config().http.is_some() || self.notifier.is_heard() {
            if status_due {
                self.publisher.request();
            }
            let certificates = &self.tls.certificates;
            if let Some(status) =
                self.publisher.advance(now.mono, &self.core, &self.alert_status, certificates)
            {
                self.notifier.status(&summary(&status));
            }
        }
        Ok(())
    }
}

/// The line of `systemctl status`.
fn summary(status: &Status) -> String {
    let failing = status.problems.iter().filter(|problem| problem.fails_status()).take(PROBLEMS_NAMED_MAX);
    let unhealthy: Vec<String> = failing
        .map(|it| it.group.as_ref().map_or_else(|| it.key.clone(), |group| format!("{group}: {}", it.kind)))
        .collect();
    let groups = status.groups.len();
    let health = if unhealthy.is_empty() { "all healthy".to_owned() } else { unhealthy.join(", ") };
    let quorum = if status.fresh {
        ""
    } else {
        ", no quorum contact (if the majority is permanently lost, run vedette recover)"
    };
    format!("{}{quorum}; {groups} groups, {health}", status.raft_role)
}
