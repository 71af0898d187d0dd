//! Carries the byte streams between the clients of a durability, combined or proxy world and the servers.

use crate::simulation::process::ConnectionId;
use crate::simulation::world::cluster::ClusterEvent;
use crate::simulation::world::processes::{CLIENT_CONNECTION, Content, Endpoint, RESET_AFTER_US};
use crate::simulation::world::{Event, World};

#[derive(Clone, Debug)]
pub struct ClientSegment {
    connection: ConnectionId,
    /// The receiving server, or `None` on the way to the client.
    pub(super) to_server: Option<usize>,
    content: Content,
}

pub(super) struct Connection {
    client: usize,
    pub(super) server: Endpoint,
    /// A segment was lost. A stream has no gaps, so nothing follows.
    is_broken: bool,
    /// From then on, no request of this connection can be executed.
    pub(super) server_closed_us: Option<u64>,
}

/// Connections are numbered from 0, which keeps reports short. A process needs IDs that differ from its others.
fn id_at_process(connection: ConnectionId) -> ConnectionId {
    CLIENT_CONNECTION | connection
}

impl World {
    fn client_connection(&mut self, connection: ConnectionId) -> &mut Connection {
        self.cluster_mut().connections.get_mut(&connection).expect("connections are kept until the end")
    }

    pub(super) fn connect_client(&mut self, client: usize, node: usize) -> ConnectionId {
        let server = self.endpoint(node);
        let connections = &mut self.cluster_mut().connections;
        let id = connections.len() as ConnectionId;
        connections.insert(id, Connection { client, server, is_broken: false, server_closed_us: None });
        self.send_to_server(id, Content::Open);
        id
    }

    pub(super) fn send_to_server(&mut self, connection: ConnectionId, content: Content) {
        let Connection { server: (node, _), is_broken: false, .. } = *self.client_connection(connection)
        else {
            return;
        };
        let event = ClusterEvent::ClientSegment(ClientSegment { connection, to_server: Some(node), content });
        self.send(id_at_process(connection), self.client_host(), self.node_host(node), Event::Cluster(event));
    }

    pub(super) fn send_to_client(&mut self, connection: ConnectionId, content: Content) {
        let now_us = self.now_us;
        let state = self.client_connection(connection);
        if matches!(content, Content::Close) {
            state.server_closed_us.get_or_insert(now_us);
        }
        let Connection { server: (node, _), is_broken: false, .. } = *state else { return };
        let event = ClusterEvent::ClientSegment(ClientSegment { connection, to_server: None, content });
        self.send(id_at_process(connection), self.node_host(node), self.client_host(), Event::Cluster(event));
    }

    pub(super) fn client_segment_lost(&mut self, ClientSegment { connection, .. }: ClientSegment) {
        let state = self.client_connection(connection);
        if !std::mem::replace(&mut state.is_broken, true) {
            for to_server in [Some(state.server.0), None] {
                let reset = ClientSegment { connection, to_server, content: Content::Close };
                self.schedule(
                    self.now_us + RESET_AFTER_US,
                    Event::Cluster(ClusterEvent::ClientSegment(reset)),
                );
            }
        }
    }

    /// The kernel resets the connections that a killed process had not accepted. Only the proxy and the
    /// archiver depend on that.
    pub(super) fn reset_unaccepted_link(&mut self, deferred: Event) {
        if let Event::Cluster(ClusterEvent::ClientSegment(segment)) = deferred
            && matches!(segment.content, Content::Open)
            && (self.plan.proxy.is_some()
                || self.plan.combined.as_ref().is_some_and(|plan| !plan.features.is_empty()))
        {
            self.send_to_client(segment.connection, Content::Close);
        }
    }

    pub(super) fn on_client_segment(&mut self, segment: ClientSegment) {
        let ClientSegment { connection, to_server, content } = segment;
        let Connection { client, server, server_closed_us, .. } = *self.client_connection(connection);
        let (node, id) = (server.0, id_at_process(connection));
        match (to_server, content) {
            (None, content) if self.plan.proxy.is_some() => {
                self.cluster_mut().proxy_inbox.push_back((client, connection, content))
            }
            (None, content) if self.is_combined() => {
                self.combined_client_receives(client, connection, content)
            }
            (None, Content::Data(bytes)) => self.client_receives(client, connection, &bytes),
            (None, _) => self.on_closed_by_server(client, connection),
            _ if server_closed_us.is_some() => {}
            _ if !self.is_running(server) => self.send_to_client(connection, Content::Close),
            // P3 excepts a server that has lost its directory until the sentinels have found it.
            (_, Content::Open) if self.has_workload() && !self.is_process_supervised(node) => {
                self.send_to_client(connection, Content::Close)
            }
            (_, Content::Open) => self.accept_workload_client(node, id, connection),
            (_, Content::Data(bytes)) => {
                self.at_process(node, |process, now| process.receive(now, id, bytes))
            }
            (_, Content::Close) => {
                self.client_connection(connection).server_closed_us = Some(self.now_us);
                self.peer_closed_connection(node, id);
            }
        }
    }
}
