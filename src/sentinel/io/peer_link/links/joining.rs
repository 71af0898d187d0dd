//! Join requests and invitations on one-shot connections, in both directions.

use super::{LinkEvent, PeerLinks, Shared};
use crate::base::model::Address;
use crate::sentinel::fleet::bootstrap::Statement;
use crate::sentinel::fleet::membership::JoinRequest;
use crate::sentinel::io::peer_link::handshake::PeerConnection;
use crate::sentinel::io::peer_link::one_shot;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::oneshot;

impl PeerLinks {
    /// The outcome arrives as [`LinkEvent::JoinReplied`]. Skipped while a request to this address is under way.
    pub(crate) fn request_join(&self, address: Address, request: JoinRequest) {
        let shared = Arc::clone(&self.shared);
        if !shared.join_targets.lock().insert(address.clone()) {
            return;
        }
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move {
            let (mut identity, secret) = (shared.identity.lock().clone(), shared.secret.lock().clone());
            identity.id = one_shot::id_of_asker(identity.id);
            let transport = &shared.transport;
            let mut reply = one_shot::request_join(&address, transport, &identity, &secret, &request).await;
            // All configured peers may have been replaced since the file was written, but their successors dial this node.
            let member = shared.last_member.lock().clone().filter(|_| reply.is_none() && request.empty_log);
            if let Some(member) = member {
                reply = one_shot::request_join(&member, transport, &identity, &secret, &request).await;
            }
            shared.join_targets.lock().remove(&address);
            let _ = shared.events.send(LinkEvent::JoinReplied { address, reply }).await;
        });
    }

    /// Tells the sentinel at `address` that this fleet exists. The message is the bootstrap statement.
    ///
    /// Attempts may overlap, so that one which began while the host was down does not delay the next.
    pub(crate) fn invite(&self, address: Address) {
        let shared = Arc::clone(&self.shared);
        let mut tasks = self.tasks.lock();
        while tasks.try_join_next().is_some() {}
        tasks.spawn(async move {
            let (mut identity, secret) = (shared.identity.lock().clone(), shared.secret.lock().clone());
            identity.id = one_shot::id_of_asker(identity.id);
            let statement = shared.statement.lock().clone();
            // The invitation is repeated until the sentinel has joined.
            let _ = one_shot::ask(&address, &shared.transport, &identity, &secret, &statement).await;
        });
    }

    /// The address of the fleet member that has invited this sentinel since the last call.
    pub(crate) fn take_inviter(&self) -> Option<Address> {
        self.shared.inviter.lock().take()
    }
}

impl Shared {
    /// Answers a one-shot request. The sentinel core answers a join request; any other request gets the
    /// bootstrap statement. A statement from a fleet member is an invitation.
    pub(super) async fn answer(&self, connection: PeerConnection, source: Option<IpAddr>) {
        let (has_fleet, is_too_old) = (!connection.peer.cluster.is_empty(), connection.peer.is_too_old());
        let respond = |question: &[u8]| {
            if has_fleet && let Ok(statement) = Statement::decode(question) {
                *self.inviter.lock() = Some(statement.who.address);
            }
            // A sentinel that could never connect must not become a member.
            let request = JoinRequest::decode(question).filter(|_| !is_too_old);
            async move {
                let Some(mut request) = request else { return Some(self.statement.lock().clone()) };
                if request.address.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
                    request.address = Address::new(source?.to_canonical().to_string(), request.address.port);
                }
                let (reply, replied) = oneshot::channel();
                self.events.send(LinkEvent::JoinRequested { request, reply }).await.ok()?;
                Some(replied.await.ok()?.encode())
            }
        };
        // The sender asks again if it gets no answer.
        let _ = one_shot::answer_with(connection, respond).await;
    }
}
