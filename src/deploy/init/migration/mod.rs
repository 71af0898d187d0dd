//! `vedette init` for a group that comes from Redis Sentinel. Each stage is one run:
//!
//! 1. `--from-sentinel` and `--from-redis` write folders with sentinels for the old servers.
//! 2. `--bundled-port` adds the files of empty bundled servers, onto which `vedette migrate` moves the data.
//! 3. `--finish-migration` replaces the old servers' addresses.
//!
//! The folders record their stage. The old files are read only to write a file for the first time, so later runs work
//! when those have changed or are gone.

mod bind;
mod conversion;
mod logins;
mod redis_conf;
mod sentinel_conf;
mod tls;
mod users;

pub(super) use conversion::Conversion;

use super::choices::{Choices, Migration};
use super::layout::HTTP_PORT;
use super::passwords::Passwords;
use super::topology::PlannedHost;
use super::{InitOptions, proxy, update};
use crate::base::config::tls::VerifyName;
use crate::client::Failure;
use crate::deploy::config_files::host::Host as HostFiles;
use std::path::{Path, PathBuf};

const HEADING: &str = "Migration from Redis Sentinel";
/// The way out for a setup that `init` cannot describe.
const BY_HAND: &str = "convert the configuration with `vedette import`, as docs/migration.md describes";

#[derive(clap::Args, Debug)]
pub(super) struct MigrationOptions {
    /// Take over the groups, port, passwords and users of this sentinel.conf; the data stays on the old servers
    #[arg(long, value_name = "FILE", requires = "from_redis", conflicts_with = "shards", help_heading = HEADING)]
    from_sentinel: Option<PathBuf>,
    /// The redis.conf of one of the group's servers, for its passwords, users, settings and certificates
    #[arg(long, value_name = "FILE", requires = "from_sentinel", help_heading = HEADING)]
    from_redis: Option<PathBuf>,
    /// Add an empty bundled server on this port of every data host, for `vedette migrate`
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..), help_heading = HEADING)]
    bundled_port: Option<u16>,
    /// After `vedette migrate confirm`, replace the old servers' addresses and set the host timeout
    #[arg(long, help_heading = HEADING)]
    finish_migration: bool,
    /// Let clients use the data servers without a password, as the old ones do
    #[arg(long, help_heading = HEADING)]
    no_data_password: bool,
    /// Whether the old certificates must name their hosts: yes, optional or no [default: yes]
    #[arg(long, value_name = "MODE", value_parser = VerifyName::parse, help_heading = HEADING)]
    tls_verify_name: Option<VerifyName>,
}

impl MigrationOptions {
    fn files(&self) -> Option<(&Path, &Path)> {
        self.from_sentinel.as_deref().zip(self.from_redis.as_deref())
    }

    fn is_given(&self) -> bool {
        self.files().is_some()
            || self.bundled_port.is_some()
            || self.finish_migration
            || self.no_data_password
            || self.tls_verify_name.is_some()
    }
}

/// Completes `choices` and `passwords` from the old files or from the folder's record. Returns `None` if this run needs
/// nothing from the old files.
pub(super) fn prepare(
    options: &InitOptions,
    hosts: &[PlannedHost],
    choices: &mut Choices,
    passwords: &mut Passwords,
) -> Result<Option<Conversion>, Failure> {
    let own = &options.migration;
    let conversion = match (recorded(&options.dir, hosts)?, own.files()) {
        (Some(earlier), _) => continue_from(earlier, options, hosts, choices)?,
        (None, _) if !own.is_given() => return Ok(None),
        (None, _) if !update::host_folders(&options.dir).is_empty() => {
            return Err(Failure::usage(format!(
                "{} has no migration for these hosts; repeat the fleet's --hosts, or choose another --dir for a new \
                 migration",
                options.dir.display()
            )));
        }
        (None, None) => {
            return Err(Failure::usage("a migration starts with --from-sentinel FILE --from-redis FILE"));
        }
        (None, Some(_)) if own.finish_migration => return Err(too_early()),
        (None, Some(files)) => Some(Conversion::of_both(files, options, hosts, choices, passwords)?),
    };
    check(choices)?;
    Ok(conversion)
}

/// The record of the host that is furthest, because a run may have been interrupted.
fn recorded(dir: &Path, hosts: &[PlannedHost]) -> Result<Option<Choices>, Failure> {
    let mut records = Vec::new();
    if !update::host_folders(dir).is_empty() {
        for host in hosts {
            records.extend(Choices::read(&dir.join(host.host.as_str()))?.filter(|it| it.migration.is_some()));
        }
    }
    let stage = |it: &Choices| it.migration.as_ref().map(|it| (it.is_finished(), it.bundled_port.is_some()));
    Ok(records.into_iter().max_by_key(stage))
}

fn continue_from(
    earlier: Choices,
    options: &InitOptions,
    hosts: &[PlannedHost],
    choices: &mut Choices,
) -> Result<Option<Conversion>, Failure> {
    let (own, before) = (&options.migration, earlier.migration.unwrap_or_default());
    let mut data_hosts = Vec::from_iter(hosts.iter().filter(|host| !host.is_witness));
    let lacks_server = |host: &&PlannedHost| {
        HostFiles::open(&options.dir.join(host.host.as_str())).is_ok_and(|files| files.servers.is_empty())
    };
    let bundled_port = own.bundled_port.or(before.bundled_port);
    if let Some(port) = before.bundled_port.filter(|port| bundled_port != Some(*port))
        && !data_hosts.iter().all(lacks_server)
    {
        return Err(Failure::usage(format!(
            "the bundled servers already have the port {port}; if no host runs them, delete server-{port}.conf from \
             each host's folder to choose another"
        )));
    }
    if own.tls_verify_name.is_some_and(|mode| mode != before.tls_verify_name) {
        return Err(Failure::usage(
            "--tls-verify-name applies only to the first run; change tls-verify-name in the hosts' files",
        ));
    }
    let needs_servers =
        bundled_port.is_some() && !before.is_finished() && data_hosts.iter().any(lacks_server);
    let mut migration = Migration { bundled_port, ..before.clone() };
    if own.finish_migration && !before.is_finished() {
        let port = before.bundled_port.filter(|_| !needs_servers).ok_or_else(too_early)?;
        // The first one is written as the master.
        data_hosts.sort_by_key(|host| host.is_standby);
        migration.servers = data_hosts.iter().map(|host| host.host.with_port(port)).collect();
    }
    if migration != before && earlier.open_lookups && !choices.open_lookups {
        return Err(Failure::usage(
            "the fleet has --open-lookups, which its applications may need; repeat it, or remove it in a run of its own",
        ));
    }
    choices.name = options.name.clone().unwrap_or(earlier.name);
    choices.tls |= earlier.tls;
    choices.migration = Some(migration);
    match own.files() {
        _ if !needs_servers => Ok(None),
        Some(files) => Conversion::of_server(files, options, hosts, choices).map(Some),
        None => Err(Failure::usage(
            "the bundled servers get their settings from the old files; add --from-sentinel FILE --from-redis FILE",
        )),
    }
}

fn too_early() -> Failure {
    Failure::usage(
        "--finish-migration is the last step; first install the folders of a run with --bundled-port, and move the \
         data with `vedette migrate`",
    )
}

fn check(choices: &Choices) -> Result<(), Failure> {
    let Some(migration) = &choices.migration else { return Ok(()) };
    if choices.is_migrating() && (choices.proxy_password_hash.is_some() || !choices.durability.is_async()) {
        return Err(Failure::usage(
            "--proxy and --durability need bundled servers; add them together with --finish-migration, or after it",
        ));
    }
    let reserved = [migration.sentinel_port, HTTP_PORT, proxy::PORT, proxy::HTTP_PORT];
    match migration.bundled_port.filter(|port| reserved.contains(port)) {
        Some(port) => Err(Failure::usage(format!(
            "--bundled-port: {port} is reserved for the sentinel or the proxy; choose another port"
        ))),
        None => Ok(()),
    }
}
