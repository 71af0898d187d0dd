//! `vedette init` and `certs`: write the files that each host of a fleet needs.
//!
//! No command logs in to a host. The generated `install` script does the work there.

mod archive;
pub(super) mod authority;
pub(crate) mod certs;
pub(super) mod choices;
mod edits;
pub(super) mod folder;
pub(super) mod host;
pub(crate) mod installed;
pub(super) mod layout;
mod migration;
mod passwords;
pub(super) mod proxy;
mod report;
pub(super) mod spread;
pub(super) mod templates;
pub(super) mod topology;
mod update;

use self::archive::ArchiveOptions;
use self::authority::Authority;
use self::certs::CertificateOptions;
use self::choices::Choices;
use self::folder::Folder;
use self::host::Host;
use self::layout::Layout;
use self::migration::{Conversion, MigrationOptions};
use self::passwords::{PasswordOptions, Passwords};
use self::proxy::ProxyLayout;
use self::topology::TopologyOptions;
use self::update::Update;
use super::app_user;
use super::durability::DurabilityOptions;
use super::local_fleet::plan::{CLUSTER, GROUP};
use crate::base::config::limits::NAME_BYTES_MAX;
use crate::client::progress::{note, warn};
use crate::client::{Failure, print_result};
use crate::deploy::secret::random_secret;
use std::path::{Path, PathBuf};

pub(super) const DEFAULT_DIR: &str = "vedette-fleet";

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
    /// Memory limit of each data server, such as 4gb [default: none]
    #[arg(long, value_name = "SIZE", value_parser = choices::parse_maxmemory)]
    maxmemory: Option<String>,
    /// Let clients look up servers at the sentinels without a password and without TLS; all else still needs both
    #[arg(long)]
    open_lookups: bool,
    /// Folder to create, or that of an earlier run to update
    #[arg(long, default_value = DEFAULT_DIR)]
    dir: PathBuf,
    #[command(flatten)]
    certificates: CertificateOptions,
    #[command(flatten)]
    archiving: ArchiveOptions,
    #[command(flatten)]
    passwords: PasswordOptions,
    /// Store the given passwords and keys even if the folder has others, as it does after a rotation
    #[arg(long)]
    update_secrets: bool,
    /// Print what would change, but write nothing
    #[arg(long)]
    dry_run: bool,
    /// Print the hosts, groups, ports, file paths and changes as JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    migration: MigrationOptions,
}

/// The fleet that the folder is to have. The code that writes and updates folders takes its values from here, whatever
/// their source.
struct Plan {
    hosts: Vec<Host>,
    layout: Layout,
    /// Only those that were given, or that a migration keeps.
    passwords: Passwords,
    conversion: Option<Conversion>,
}

impl InitOptions {
    fn plan(&self) -> Result<Plan, Failure> {
        let planned = self.topology.plan().map_err(Failure::usage)?;
        let archive = self.archiving.layout()?;
        if !self.tls && self.certificates.is_given() {
            return Err(Failure::usage("--days and --alt-name apply to certificates; add --tls"));
        }
        let proxy_password = || update::proxy_password(&self.dir)?.map_or_else(random_secret, Ok);
        let proxy = self.proxy.then(proxy_password).transpose()?.map(ProxyLayout::new);
        let default_name = if self.shards.is_some() { CLUSTER } else { GROUP };
        let mut choices = Choices {
            name: self.name.as_deref().unwrap_or(default_name).to_owned(),
            is_cluster: self.shards.is_some(),
            tls: self.tls,
            durability: self.durability.durability.unwrap_or_default(),
            when_degraded: self.durability.when_degraded.unwrap_or_default(),
            maxmemory: self.maxmemory.clone(),
            open_lookups: self.open_lookups,
            proxy_password_hash: proxy.as_ref().map(ProxyLayout::password_hash),
            archive_url: archive.as_ref().map(|archive| archive.url.clone()),
            archive_recipients: archive
                .as_ref()
                .map(|archive| archive.recipients.clone())
                .unwrap_or_default(),
            migration: None,
        };
        let mut passwords = self.passwords.read()?;
        let conversion = migration::prepare(self, &planned, &mut choices, &mut passwords)?;
        passwords::check(&passwords)?;
        let old_servers = conversion.as_ref().map_or(&[][..], |conversion| &conversion.servers);
        let layout = Layout::new(&planned, self.shards, choices).with_servers(old_servers);
        let layout = layout.with_archive(archive).with_proxy(proxy);
        Ok(Plan { hosts: self.topology.all_hosts(), layout, passwords, conversion })
    }
}

pub(crate) fn run(options: &InitOptions) -> Result<(), Failure> {
    let (plan, dir) = (options.plan()?, options.dir.as_path());
    if update::host_folders(dir).is_empty() {
        return create(options, plan);
    }
    let update = Update::prepare(dir, &plan, &options.certificates, options.update_secrets)?;
    if !options.dry_run {
        update.write(dir)?;
    }
    update.warnings.iter().for_each(|warning| warn(warning));
    let text = report::updated_text(dir, &update, options.dry_run);
    let json = report::updated_json(&plan.layout, dir, &update);
    print(options, &plan.layout, plan.conversion.as_ref(), json, text)
}

fn print(
    options: &InitOptions,
    layout: &Layout,
    conversion: Option<&Conversion>,
    mut json: serde_json::Value,
    mut text: String,
) -> Result<(), Failure> {
    if let Some(conversion) = conversion {
        conversion.left_out.iter().for_each(|line| note(line));
        conversion.warnings.iter().for_each(|warning| warn(warning));
        json["left_out"] = conversion.left_out.as_slice().into();
        text.extend((!options.dry_run).then(|| report::migration_step(layout)));
    }
    print_result(options.json, &json, text)
}

fn create(options: &InitOptions, Plan { hosts, layout, passwords, conversion }: Plan) -> Result<(), Failure> {
    let (dir, mut passwords) = (options.dir.as_path(), passwords::complete(&passwords)?);
    refuse_other_content(dir)?;
    let layout = layout.with_app_password(&passwords[app_user::PASSWORD_FILE]);
    let mut folder = Folder::default();
    folder.add(".gitignore", "# This folder contains secrets.\n*\n");
    if let Some(conversion) = &conversion {
        passwords.retain(|name, _| !conversion.unused_passwords.contains(name));
    } else if layout.choices.tls {
        let authority = Authority::generate(&mut folder)?;
        options.certificates.issue(&authority, &hosts, |_| Ok(Vec::new()), &mut folder)?;
    }
    for host in &layout.hosts {
        let path = |name: &str| format!("{}/{name}", host.host);
        for (name, password) in &passwords {
            folder.add(path(&format!("secrets/{name}")), format!("{}\n", password.expose()));
        }
        for name in EXTRA_PASSWORDS {
            folder.add(path(&format!("secrets/{name}")), "");
        }
        folder.add(path(choices::FILE), layout.choices.text());
        folder.add_script(path("install"), templates::install_script(&layout, host)?);
        for (name, text) in templates::companion_files(&layout, host)? {
            folder.add(path(&name), text);
        }
        for (name, text) in conversion.iter().flat_map(|conversion| &conversion.files) {
            folder.add(path(name), text.as_str());
        }
        // A later run takes a folder with a sentinel's file as complete, so that file comes last.
        for (name, text) in templates::configuration(&layout, host)? {
            let text = match &conversion {
                Some(conversion) => conversion.apply(&name, text, &host.host)?,
                None => text,
            };
            folder.add(path(&name), text);
        }
    }
    let text = if options.dry_run {
        format!("Would write {} for {} hosts.\n", templates::shell_path(dir), hosts.len())
    } else {
        folder.write(dir)?;
        templates::instructions(&layout, dir)?
    };
    print(options, &layout, conversion.as_ref(), report::created_json(&layout, dir), text)
}

fn refuse_other_content(dir: &Path) -> Result<(), Failure> {
    let shown = dir.display();
    match std::fs::read_dir(dir).map(|mut entries| entries.next().is_none()) {
        Ok(true) => Ok(()),
        Ok(false) => Err(Failure::usage(format!(
            "{shown} is not empty, and has no readable folder of a host; choose another --dir, or remove it first"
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
