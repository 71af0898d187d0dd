//! Runs the checks of `Action::CheckReadiness` beside the server loop.

use super::engine::Engine;
use super::tls::Credentials;
use crate::base::model::Address;
use crate::io::disk::write_test;
use crate::server::Input;
use crate::server::io::net::replication_login;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::task::JoinSet;

/// `dir` is the directory to test, if any.
pub(super) async fn check(
    engine: Arc<Engine>,
    credentials: Arc<Credentials>,
    peers: Vec<Address>,
    dir: Option<PathBuf>,
) {
    let login = Arc::new(engine.server.lock().link_login());
    let mut logins = JoinSet::new();
    for address in peers {
        let (login, tls) = (login.clone(), credentials.to_master());
        logins.spawn(async move {
            let fault = replication_login::fault(&address, &login, tls.as_deref()).await;
            (address, fault)
        });
    }
    let disk_fault = match dir {
        Some(dir) => write_test::fault(&dir, 0).await,
        None => None,
    };
    engine.send_input(Input::ReadinessChecked { logins: logins.join_all().await, disk_fault });
}
