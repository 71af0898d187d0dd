//! `vedette init` and `certs`: write the files that each host of a fleet needs.
//!
//! No command logs in to a host. The generated `install` script does the work there.

mod archive;
pub(super) mod authority;
pub(super) mod ca_file;
pub(crate) mod certs;
pub(super) mod folder;
pub(super) mod host;
pub(super) mod layout;
pub(super) mod proxy;
pub(super) mod spread;
pub(super) mod templates;
pub(super) mod topology;

use self::archive::ArchiveOptions;
use self::authority::Authority;
use self::certs::CertificateOptions;
use self::folder::Folder;
use self::layout::{HostLayout, Layout};
use self::proxy::ProxyLayout;
use self::topology::TopologyOptions;
use super::app_user;
use super::durability::DurabilityOptions;
use super::local_fleet::plan::{CLUSTER, GROUP};
use crate::base::config::limits::NAME_BYTES_MAX;
use crate::client::{Failure, print, print_json};
use crate::deploy::secret::random_secret;
use serde_json::json;
use std::path::{Path, PathBuf};

pub(super) const DEFAULT_DIR: &str = "vedette-fleet";

/// Files under `secrets/` that get a random value. Each has the same value on every host.
const SECRETS: [&str; 5] =
    ["cluster.secret", "data.pass", "sentinel.pass", "http-admin.pass", "http-metrics.pass"];
/// These stay empty until a password rotation. They are configured now so that it needs no restart.
const EXTRA_PASSWORDS: [&str; 2] = ["data.extra", "sentinel.extra"];

#[derive(clap::Args, Debug)]
pub(crate) struct InitOptions {
    #[command(flatten)]
    topology: TopologyOptions,
    /// Create a cluster with this many shards instead of a single group
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=layout::SHARDS_MAX))]
    shards: Option<u16>,
    #[command(flatten)]
    durability: DurabilityOptions,
    /// Create a CA and certificates, and accept only TLS connections
    #[arg(long)]
    tls: bool,
    /// Run a proxy in transparent mode on port 6378 of every data host, which hides failovers and shards from its clients
    #[arg(long)]
    proxy: bool,
    /// Name of the group or cluster [default: mymaster, or mycluster with --shards]
    #[arg(long, value_parser = parse_name)]
    name: Option<String>,
    /// Folder to create; it must be absent or empty
    #[arg(long, default_value = DEFAULT_DIR)]
    dir: PathBuf,
    #[command(flatten)]
    certificates: CertificateOptions,
    #[command(flatten)]
    archiving: ArchiveOptions,
    /// Print the hosts, groups, ports and file paths as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(options: &InitOptions) -> Result<(), Failure> {
    let default_name = if options.shards.is_some() { CLUSTER } else { GROUP };
    let name = options.name.as_deref().unwrap_or(default_name);
    let planned = options.topology.plan().map_err(Failure::usage)?;
    let hosts = options.topology.all_hosts();
    let app_password = random_secret()?;
    let layout = Layout::new(&planned, name, options.shards, options.tls, options.durability)
        .with_app_password(&app_password)
        .with_archive(options.archiving.layout()?)
        .with_proxy(options.proxy.then(random_secret).transpose()?.map(ProxyLayout::new));
    if !options.tls && options.certificates.is_given() {
        return Err(Failure::usage("--days and --alt-name apply to certificates; add --tls"));
    }
    refuse_existing(&options.dir)?;

    let mut folder = Folder::default();
    folder.add(".gitignore", "# This folder contains secrets.\n*\n");
    if options.tls {
        let authority = Authority::generate(&mut folder)?;
        options.certificates.issue(&authority, &hosts, |_| Ok(Vec::new()), &mut folder)?;
    }
    for name in SECRETS {
        let secret = random_secret()?;
        for host in &hosts {
            folder.add(format!("{host}/secrets/{name}"), format!("{secret}\n"));
        }
    }
    for host in &layout.hosts {
        folder.add(format!("{}/secrets/{}", host.host, app_user::PASSWORD_FILE), format!("{app_password}\n"));
        add_host_files(&layout, host, &mut folder)?;
    }
    folder.write(&options.dir)?;

    if options.json {
        print_json(&summary_json(&layout, &options.dir))
    } else {
        print(templates::instructions(&layout, &options.dir)?)
    }
}

fn add_host_files(layout: &Layout, host: &HostLayout, folder: &mut Folder) -> Result<(), Failure> {
    let path = |name: &str| format!("{}/{name}", host.host);
    for name in EXTRA_PASSWORDS {
        folder.add(path(&format!("secrets/{name}")), "");
    }
    if let Some(ProxyLayout { password, .. }) = &layout.proxy
        && !host.witness
    {
        folder.add(path(proxy::PASSWORD_FILE), format!("{password}\n"));
    }
    for (name, text) in templates::configuration(layout, host)? {
        folder.add(path(&name), text);
    }
    folder.add_script(path("install"), templates::install_script(layout, host)?);
    Ok(())
}

/// A second run would generate other secrets than those that the hosts already have.
fn refuse_existing(dir: &Path) -> Result<(), Failure> {
    let shown = dir.display();
    match std::fs::read_dir(dir).map(|mut entries| entries.next().is_none()) {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::usage(format!(
            "{shown} is not empty, and may hold the secrets of a running fleet; choose another --dir, or \
             remove it first. To change its hosts, use `vedette host`, and to renew certificates, `vedette certs`"
        ))),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(Failure::usage(format!("cannot use {shown}: {error}; choose another --dir"))),
    }
}

/// Stricter than the sentinel's rule, so that the name needs no escaping in the generated files.
fn parse_name(text: &str) -> Result<String, String> {
    let is_valid = text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.len() <= NAME_BYTES_MAX
        && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    if !is_valid {
        return Err(format!(
            "use up to {NAME_BYTES_MAX} letters, digits, '.', '_' and '-', starting with a letter or digit"
        ));
    }
    Ok(text.to_owned())
}

fn summary_json(layout: &Layout, dir: &Path) -> serde_json::Value {
    let path = |name: &str| dir.join(name).display().to_string();
    let secret =
        |name: &str| layout.hosts.first().map(|first| path(&format!("{}/secrets/{name}", first.host)));
    let hosts = layout.hosts.iter().map(|host| {
        let mut summary = json!({
            "host": host.host,
            "dir": path(&host.host),
            "sentinel_id": host.id,
            "sentinel": host.sentinel,
            "voter": host.peer && !host.standby,
            "http": host.http,
            "proxy": host.proxy,
            "ports": host.ports,
            "units": host.units,
        });
        if let Some(zone) = &host.zone {
            summary["zone"] = json!(zone);
            summary["standby"] = json!(host.standby);
        }
        if layout.hosts.iter().any(|host| host.witness) {
            summary["witness"] = json!(host.witness);
        }
        summary
    });
    json!({
        "dir": dir.display().to_string(),
        "cluster": layout.is_cluster.then_some(&layout.name),
        "tls": layout.tls,
        "durability": layout.durability,
        "when_degraded": layout.when_degraded,
        "archive": layout.archive.as_ref().map(|archive| &archive.url),
        "hosts": hosts.collect::<Vec<_>>(),
        "groups": layout.groups,
        "forecast": layout.forecast().trim_end(),
        "data_password_file": secret("data.pass"),
        "sentinel_password_file": secret("sentinel.pass"),
        "sentinel_app_user": app_user::NAME,
        "sentinel_app_password_file": secret(app_user::PASSWORD_FILE),
        "ca_file": layout.tls.then(|| path(authority::CERTIFICATE_FILE)),
    })
}
