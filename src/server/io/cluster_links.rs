//! Connects the engine to its links to other servers of the cluster. The links' thread starts with the first
//! link, so a standalone server does not have it.

use super::engine::Engine;
use super::tls::Credentials;
use crate::io::net::tls::Connector;
use crate::server::Input;
use crate::server::cluster::link::{LinkAction, LinkEvent, LinkLogin};
use crate::server::io::net::cluster_link::{ClusterLinks, LinkOwner};
use std::sync::{Arc, OnceLock};

pub(super) struct LinkWorker {
    owner: Arc<Owner>,
    links: OnceLock<ClusterLinks>,
}

impl LinkWorker {
    pub(super) fn new(engine: Arc<Engine>, credentials: Arc<Credentials>) -> Self {
        LinkWorker { owner: Arc::new(Owner { engine, credentials }), links: OnceLock::new() }
    }

    pub(super) fn execute(&self, action: LinkAction) {
        if let Some(links) = self.links.get() {
            return links.execute(action);
        }
        let LinkAction::Open { link, .. } = action else { return };
        match ClusterLinks::start(self.owner.clone()) {
            Ok(links) => self.links.get_or_init(|| links).execute(action),
            Err(error) => {
                let reason = format!("cannot start the thread for cluster links: {error}");
                self.owner.report(LinkEvent::Closed { link, reason });
            }
        }
    }
}

struct Owner {
    engine: Arc<Engine>,
    credentials: Arc<Credentials>,
}

impl LinkOwner for Owner {
    fn login(&self) -> LinkLogin {
        self.engine.server.lock().link_login()
    }

    fn tls(&self) -> Option<Arc<Connector>> {
        self.credentials.to_master()
    }

    fn report(&self, event: LinkEvent) {
        self.engine.send_input(Input::Link(event));
    }
}
