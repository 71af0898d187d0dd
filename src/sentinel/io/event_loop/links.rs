//! Converts events on the links to peers and instances into core inputs and log lines. Does not interpret the
//! requests that the links carry.

use crate::base::model::Address;
use crate::base::model::auth::Auth;
use crate::base::resp::link::{LinkError, LoginResult};
use crate::base::stdx::time::Now;
use crate::io::net::probe_link::LinkEvent;
use crate::sentinel::io::lifecycle::identity;
use crate::sentinel::io::lifecycle::restart::Restart;
use crate::sentinel::io::peer_link::{self, HandshakeError, Refusal};
use crate::sentinel::io::{Fatal, Shell};
use crate::sentinel::{Input, PeerMessage};
use slog::{debug, error, info, warn};

impl Shell {
    pub(crate) fn handle_peer_event(&mut self, now: Now, event: peer_link::LinkEvent) -> Result<(), Fatal> {
        use peer_link::LinkEvent;
        match event {
            LinkEvent::Up { peer } => {
                info!(self.logger, "peer connected"; "peer" => peer.id);
                let peer_link::PeerIdentity { id, uuid, address, log_version, .. } = peer;
                let run_id = identity::my_id(&uuid);
                // The handshake has a fixed layout, so these follow as messages.
                let _ = self.peers.send(id, &PeerMessage::Version(env!("CARGO_PKG_VERSION").to_owned()));
                let _ = self.peers.send(id, &self.core.local_settings().message());
                self.input(now, Input::PeerUp { id, uuid, run_id, address, log_version })
            }
            LinkEvent::Down { id, why } => {
                warn!(self.logger, "peer disconnected"; "peer" => id, "why" => why);
                self.input(now, Input::PeerDown { id })
            }
            LinkEvent::Message { from, message } => self.input(now, Input::Peer { from, message }),
            LinkEvent::Failed { peer, error, fatal: None } => {
                warn!(self.logger, "no link to {}: {}", peer, error);
                Ok(())
            }
            LinkEvent::TooOld { id } => {
                if self.core.note_too_old_peer(now.mono, id) {
                    error!(self.logger, "no link to peer {}: {}", id, HandshakeError::TooOld(id));
                }
                Ok(())
            }
            LinkEvent::JoinRequested { request, reply } => {
                let mut actions = Vec::new();
                // The requester may have timed out. It retries, so a failed send is ignored.
                let _ = reply.send(self.core.answer_join(now, &request, &mut actions));
                self.execute(now, actions)
            }
            LinkEvent::JoinReplied { address, reply } => {
                self.core.join_replied(now.mono, address, reply);
                Ok(())
            }
            LinkEvent::Duplicate { id } => {
                warn!(self.logger, "rejected another process that claims the id of a connected peer";
                    "peer" => id);
                self.input(now, Input::PeerDuplicate { id })
            }
            LinkEvent::Failed { peer, fatal: Some(Refusal::Removed), .. } => {
                // The refusal is repeated on every connection attempt, so log it only once.
                if !self.core.is_removed() {
                    warn!(self.logger, "{} reports that this sentinel was removed from the fleet", peer);
                }
                self.input(now, Input::Removed)
            }
            LinkEvent::Failed { peer, fatal: Some(Refusal::Superseded), .. }
                if self.core.ledger().has_standby_zone() =>
            {
                warn!(self.logger, "{} reports that the fleet was recovered without this sentinel", peer);
                let members = self.core.reach().into_values().flatten().collect();
                self.restart = Some(Restart::Rejoin { id: self.core.id(), members });
                Ok(())
            }
            LinkEvent::Failed { peer, fatal: Some(refusal @ Refusal::Superseded), .. } => {
                let (dir, remedy) =
                    (self.core.config().dir.display(), crate::sentinel::io::recover::SUPERSEDED_REMEDY);
                Err(Fatal::Unfit(format!("{dir}: {peer} refuses this sentinel: {refusal}. {remedy}")))
            }
            LinkEvent::Failed { peer, fatal: Some(refusal), .. } => {
                let dir = self.core.config().dir.display();
                Err(Fatal::Forgotten(format!("{dir}: {peer} refuses this sentinel: {refusal}")))
            }
        }
    }

    /// Sends the invitations and join requests that are due, and logs once why the requests are not granted.
    pub(crate) fn poll_join(&mut self, now: Now) {
        for address in self.core.invitations(now) {
            self.peers.invite(address);
        }
        if let Some(member) = self.peers.take_inviter() {
            self.core.invited(now.mono, member);
        }
        for (address, request) in self.core.join_requests(now.mono) {
            self.peers.request_join(address, request);
        }
        if self.core.awaits_admission() {
            self.peers.accept_unknown_peers();
        }
        let obstacle = self.core.join_obstacle(now.mono);
        if obstacle != self.logged_join_obstacle {
            if let Some(obstacle) = &obstacle {
                warn!(self.logger, "{}", obstacle);
            }
            self.logged_join_obstacle = obstacle;
        }
        if let Some(search) = &mut self.peer_search {
            if self.core.is_fresh(now.mono) || self.core.is_removed() {
                self.peer_search = None;
            } else {
                search.hints().for_each(|address| self.peers.dial_hint(address));
            }
        }
    }

    pub(crate) fn handle_link_event(&mut self, now: Now, event: LinkEvent<Address>) -> Result<(), Fatal> {
        let input = match event {
            LinkEvent::Up { peer: instance } => {
                debug!(self.logger, "link up"; "instance" => %instance);
                self.link_faults_logged.remove(&instance);
                if let Some((chain, route)) = self.links.presented_chain(&instance) {
                    self.tls.certificates.connected(now.mono, instance.clone(), &chain, route);
                }
                Input::LinkUp { instance }
            }
            LinkEvent::Down { peer: instance, why } => {
                debug!(self.logger, "link down"; "instance" => %instance, "why" => ?why);
                self.log_link_fault(&instance, why);
                self.tls.certificates.disconnected(&instance);
                Input::LinkDown { instance, why }
            }
            LinkEvent::Replied { peer: instance, request, reply } => {
                Input::Replied { instance, request, reply }
            }
            LinkEvent::Pushed { peer: instance, message } => Input::Pushed { instance, message },
            LinkEvent::AcksChecked { peer: instance, unacknowledged } => {
                Input::AcksChecked { instance, unacknowledged }
            }
            LinkEvent::Tried { peer: instance, .. } => {
                // The link may have gone down since, and then its next event says more.
                let Some(result) = self.links.login_result(&instance) else { return Ok(()) };
                self.log_refused_login(&instance, result);
                Input::LoginChecked { instance, result }
            }
        };
        self.input(now, input)
    }

    fn log_refused_login(&self, instance: &Address, result: LoginResult) {
        let reason = match result {
            LoginResult::CredentialsRefused => "it rejects the sentinel's credentials",
            LoginResult::Rejected(rejection) => rejection.sentence(),
            LoginResult::Tls(fault) => fault.sentence(),
            LoginResult::Unanswered => "the connection fails or gets no answer",
            _ => return,
        };
        warn!(self.logger, "a new login to {} failed: {}", instance, reason);
    }

    /// Logs each fault once per instance, because reconnection attempts repeat it.
    fn log_link_fault(&mut self, instance: &Address, why: LinkError) {
        let text = match why {
            LinkError::Tls(fault) => format!("no TLS session with {instance}: {fault}"),
            LinkError::Rejected(rejection) => {
                format!("{instance} is alive and rejects connections: {rejection}")
            }
            _ => return,
        };
        if self.link_faults_logged.insert(instance.clone(), why) != Some(why) {
            error!(self.logger, "{}", text);
        }
    }

    pub(crate) fn watch(&mut self, instance: Address, auth: Option<Auth>) {
        if self.links.has(&instance) {
            // An established connection is already authenticated and is kept.
            return self.links.log_in_with(&instance, auth);
        }
        let group = self.core.ledger().group_of(&instance).map_or("", |group| &group.name);
        let route = self.tls.route(group);
        self.links.add(instance.clone(), instance, auth, route);
    }
}
