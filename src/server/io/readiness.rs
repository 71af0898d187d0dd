//! Runs the checks of `Action::CheckReadiness` beside the server loop.

use super::edited_file::EditedFile;
use super::engine::Engine;
use super::tls::Credentials;
use crate::base::model::Address;
use crate::io::disk::write_test;
use crate::server::Input;
use crate::server::io::net::replication_login;
use parking_lot::Mutex;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::task::JoinSet;

/// `dir` is the directory to test, if any.
pub(super) async fn check(
    engine: Arc<Engine>,
    credentials: Arc<Credentials>,
    peers: Vec<Address>,
    dir: Option<PathBuf>,
    file: Option<Arc<Mutex<EditedFile>>>,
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
    let edited = match file {
        Some(file) => edited_directives(engine.clone(), file).await,
        None => Vec::new(),
    };
    engine.send_input(Input::ReadinessChecked { logins: logins.join_all().await, disk_fault, edited });
}

async fn edited_directives(engine: Arc<Engine>, file: Arc<Mutex<EditedFile>>) -> Vec<String> {
    let check = move || {
        let mut file = file.lock();
        file.refresh();
        file.not_in_force(engine.server.lock().config())
    };
    tokio::task::spawn_blocking(check).await.unwrap_or_default()
}
