//! Readiness of a data server: it holds the group's data and counts in a failover, so another server may be
//! stopped. Only the master knows the sync set, so the probe of a replica also asks the master.

use super::Verdict;
use super::connection::{Connection, Endpoint, Login, local_address};
use crate::base::config::server::ServerConfig;
use crate::base::model::Address;
use crate::io::secrets::tls_files::TlsClientFiles;
use std::time::Duration;

/// A replica is caught up if it reaches the master's offset within this many polls.
const CATCH_UP_POLLS: u32 = 20;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn endpoint(config: &ServerConfig) -> Result<Endpoint, String> {
    if config.port != 0 {
        return Ok(Endpoint::Tcp(local_address(&config.bind, config.port)));
    }
    if let Some(path) = &config.unix.path {
        return Ok(Endpoint::Unix(config.dir.join(path)));
    }
    let files = config.tls_server()?.ok_or("with `port 0` the port is not known; set port or tls-port")?;
    let identity = config.tls_client_cert_file.as_ref().zip(config.tls_client_key_file.as_ref());
    Endpoint::own_tls(local_address(&config.bind, config.tls_port), &files, identity)
}

struct Info(String);

impl Info {
    fn read(connection: &mut Connection, logins: &[Login]) -> Result<Self, String> {
        connection.query(&["INFO"], logins).map(Info)
    }

    fn get(&self, name: &str) -> Option<&str> {
        self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))
    }

    fn offset(&self) -> Option<u64> {
        self.get("master_repl_offset")?.parse().ok()
    }
}

pub(super) fn ready(config: &ServerConfig, endpoint: &Endpoint) -> Verdict {
    let mut own = Connection::open(endpoint)?;
    match judge(config, &mut own) {
        Ok(found) => Ok(format!("ready: {found}")),
        Err(why) => Err(format!("not ready: {why}")),
    }
}

fn judge(config: &ServerConfig, own: &mut Connection) -> Verdict {
    let logins = [
        Login::new(None, config.requirepass_file.as_deref(), config.requirepass.as_ref())?,
        Login::new(
            config.masteruser.as_ref(),
            config.masterauth_file.as_deref(),
            config.masterauth.as_ref(),
        )?,
        Login::from_variables()?,
    ];
    let logins: Vec<Login> = logins.into_iter().flatten().collect();
    let info = Info::read(own, &logins)?;
    let problem = match info.get("vedette_role") {
        _ if info.get("loading") == Some("1") => "it is loading its data",
        _ if info.get("vedette_stopping").is_some() => "it is shutting down",
        _ if info.get("vedette_apply_error").is_some() => "it cannot apply its master's writes",
        Some("master") if info.get("vedette_vouched") == Some("yes") => return Ok("the master".to_owned()),
        Some("master") => "it is the master, but has no write lease",
        Some("replica") if info.get("master_link_status") == Some("up") => {
            return judge_replica(config, own, &info, &logins);
        }
        Some("replica") => "its replication link is not up",
        Some("awaiting") => "it waits for the sentinels to assign its role",
        _ => "no sentinel supervises it yet",
    };
    Err(problem.to_owned())
}

fn judge_replica(config: &ServerConfig, own: &mut Connection, info: &Info, logins: &[Login]) -> Verdict {
    let port = info.get("master_port").and_then(|port| port.parse().ok());
    let (host, port) = info.get("master_host").zip(port).ok_or("it reports no master")?;
    let master = Address::new(host, port);
    let about_master = |why: String| format!("its master {master} cannot be asked: {why}");
    let mut connection = Connection::open(&master_endpoint(config, &master)?).map_err(about_master)?;
    let of_master = Info::read(&mut connection, logins).map_err(about_master)?;
    if of_master.get("role") != Some("master") {
        return Err(format!("{master} is no longer the master"));
    }
    // Without an announced host, the master lists a replica under the source address of its connection.
    let host =
        config.replica_announce_ip.clone().or_else(|| connection.client.local_ip().map(|ip| ip.to_string()));
    let listed_as = Address::new(host.unwrap_or_default(), config.announced_port()).to_string();
    // A stock master does not report its sync set, and must not block the rollout that replaces it.
    if of_master.get("vedette_sync_set").is_some_and(|set| !set.split(',').any(|member| member == listed_as))
    {
        return Err(format!("{listed_as} is not in the sync set of {master}"));
    }
    for _ in 0..CATCH_UP_POLLS {
        if Info::read(own, logins)?.offset() >= of_master.offset() {
            return Ok(format!("an in-sync replica of {master}"));
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Err(format!("it lags behind {master}"))
}

/// Connects as the server's replication link does.
fn master_endpoint(config: &ServerConfig, master: &Address) -> Result<Endpoint, String> {
    let Some(files) = config.tls_dialling()?.filter(|_| config.tls_replication) else {
        return Ok(Endpoint::Tcp(master.clone()));
    };
    let quiet = slog::Logger::root(slog::Discard, slog::o!());
    let client = TlsClientFiles::verifying(files, config.tls.verify_name, &quiet)?;
    let (tls, name) = client.connector.parts(&master.host).map_err(|error| format!("TLS: {error}"))?;
    Ok(Endpoint::Tls(master.clone(), tls, name))
}
