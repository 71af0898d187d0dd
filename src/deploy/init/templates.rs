//! Renders the files in `templates/`. The configuration files see the layout as `fleet`, and their own host and server as `host`
//! and `server`.

use super::layout::{HostLayout, Layout};
use super::proxy::{self, ProxyLayout};
use crate::base::model::NodeId;
use crate::base::stdx::text::shell_word;
use crate::client::Failure;
use minijinja::syntax::SyntaxConfig;
use minijinja::value::Serde;
use minijinja::{AutoEscape, Environment, UndefinedBehavior};
use serde::Serialize;
use serde_json::json;
use std::path::Path;

pub(super) const CREDENTIALS_FILE: &str = "secrets/archive.credentials";
const UNITS: [(&str, &str); 2] = [
    ("vedette-sentinel@.service", include_str!("../../../systemd/vedette-sentinel@.service")),
    ("vedette-server@.service", include_str!("../../../systemd/vedette-server@.service")),
];

#[derive(Serialize)]
pub(in crate::deploy) struct Archiver {
    /// The group or cluster.
    pub(in crate::deploy) name: String,
    /// The path of a `file://` URL.
    pub(in crate::deploy) directory: Option<String>,
    /// The file in the host's folder that has the object store's keys, if any are needed.
    pub(in crate::deploy) credentials: String,
}

/// The variables of a host's `install` script.
#[derive(Serialize)]
pub(in crate::deploy) struct InstallScript {
    pub(in crate::deploy) host: String,
    pub(in crate::deploy) id: NodeId,
    pub(in crate::deploy) sentinel_port: u16,
    pub(in crate::deploy) all_hosts: Vec<String>,
    pub(in crate::deploy) units: Vec<String>,
    pub(in crate::deploy) archives: Vec<Archiver>,
    /// Files for `/etc/vedette` that the script might not find by their names.
    pub(in crate::deploy) further_files: Vec<String>,
    /// The certificate and the key that the host had before a migration.
    pub(in crate::deploy) old_tls_files: Vec<String>,
    /// The arguments of `vedette host join`. Empty for a new fleet.
    pub(in crate::deploy) join: Vec<String>,
}

impl InstallScript {
    /// The value of one of the lists in a rendered script.
    pub(super) fn list_in(script: &str, name: &str) -> Vec<String> {
        let start = format!("read -ra {name} <<< ");
        let words =
            script.lines().find_map(|line| shlex::split(line.strip_prefix(&start)?)).unwrap_or_default();
        words.iter().flat_map(|word| word.split_whitespace()).map(str::to_owned).collect()
    }

    pub(in crate::deploy) fn render(&self) -> Result<String, Failure> {
        render(include_str!("templates/install.sh"), &json!({ "script": self }))
    }
}

/// The files of one host's commands, servers and sentinel, in that order, each with its path in the host's folder.
pub(super) fn configuration(layout: &Layout, host: &HostLayout) -> Result<Vec<(String, String)>, Failure> {
    let context = json!({ "fleet": layout, "host": host });
    let mut files = vec![("cli.yaml".to_owned(), render(include_str!("templates/cli.yaml.j2"), &context)?)];
    for server in &host.servers {
        let context = json!({ "fleet": layout, "host": host, "server": server });
        let text = render(include_str!("templates/server.conf.j2"), &context)?;
        files.push((format!("server-{}.conf", server.port), text));
    }
    let sentinel = render(include_str!("templates/sentinel.yaml.j2"), &context)?;
    files.push((format!("sentinel-{}.yaml", host.id), sentinel));
    Ok(files)
}

/// The units, and the files of the host's archiver and proxy. None depends on a sentinel's id or on the other hosts.
pub(super) fn companion_files(layout: &Layout, host: &HostLayout) -> Result<Vec<(String, String)>, Failure> {
    let context = json!({ "fleet": layout, "host": host });
    let mut files = Vec::new();
    let archiver = archiver(layout, host);
    if let Some(Archiver { name, directory, credentials }) = &archiver {
        files.push((
            format!("archive-{name}.env"),
            render(include_str!("templates/archive.env.j2"), &context)?,
        ));
        if directory.is_none() {
            files.push((credentials.clone(), archive_credentials(layout)?));
        }
    }
    if let Some(ProxyLayout { password, .. }) = layout.proxy.as_ref().filter(|_| host.proxy.is_some()) {
        files.push((proxy::PASSWORD_FILE.to_owned(), format!("{password}\n")));
        files.push((
            proxy::options_file(&layout.choices.name),
            render(include_str!("templates/proxy.env.j2"), &context)?,
        ));
    }
    files.extend(units(archiver.as_slice(), host.proxy.is_some())?);
    Ok(files)
}

pub(super) fn archive_credentials(layout: &Layout) -> Result<String, Failure> {
    render(include_str!("templates/archive.credentials.j2"), &json!({ "fleet": layout }))
}

fn archiver(layout: &Layout, host: &HostLayout) -> Option<Archiver> {
    layout.archive.as_ref().filter(|_| !host.witness).map(|archive| Archiver {
        name: layout.choices.name.clone(),
        directory: archive.directory.clone(),
        credentials: CREDENTIALS_FILE.to_owned(),
    })
}

/// The units and their drop-ins, each with its path in the host's folder.
pub(in crate::deploy) fn units(
    archivers: &[Archiver],
    has_proxy: bool,
) -> Result<Vec<(String, String)>, Failure> {
    let needrestart = include_str!("../../../systemd/needrestart.conf");
    let mut files = vec![("systemd/needrestart.conf".to_owned(), needrestart.to_owned())];
    for (name, unit) in UNITS {
        files.push((format!("systemd/{name}"), unit.to_owned()));
        files.push((format!("systemd/{name}.d/group.conf"), include_str!("templates/group.conf").to_owned()));
    }
    if has_proxy {
        let unit = include_str!("../../../systemd/vedette-proxy@.service");
        files.push(("systemd/vedette-proxy@.service".to_owned(), unit.to_owned()));
    }
    if !archivers.is_empty() {
        let unit = include_str!("../../../systemd/vedette-archive@.service");
        files.push(("systemd/vedette-archive@.service".to_owned(), unit.to_owned()));
    }
    for archiver in archivers.iter().filter(|archiver| archiver.directory.is_some()) {
        let text = render(include_str!("templates/archive-directory.conf.j2"), &json!(archiver))?;
        files.push((format!("systemd/vedette-archive@{}.service.d/directory.conf", archiver.name), text));
    }
    Ok(files)
}

pub(in crate::deploy) fn install_script(layout: &Layout, host: &HostLayout) -> Result<String, Failure> {
    let script = InstallScript {
        host: host.host.clone(),
        id: host.id as NodeId,
        sentinel_port: host.sentinel.port,
        all_hosts: layout.hosts.iter().map(|host| host.host.clone()).collect(),
        units: host.units.clone(),
        archives: Vec::from_iter(archiver(layout, host)),
        further_files: host.proxy.iter().map(|_| proxy::PASSWORD_FILE.to_owned()).collect(),
        old_tls_files: layout.choices.migration.iter().flat_map(|it| it.certificate_files.clone()).collect(),
        join: Vec::new(),
    };
    script.render()
}

/// What `vedette host add` and `replace` print. `new` is their JSON result.
pub(in crate::deploy) fn host_instructions(new: &serde_json::Value, dir: &Path) -> Result<String, Failure> {
    render(include_str!("templates/host-instructions.txt.j2"), &json!({ "new": new, "dir": shell_path(dir) }))
}

/// What `vedette init` prints.
pub(in crate::deploy) fn instructions(layout: &Layout, dir: &Path) -> Result<String, Failure> {
    let context = json!({
        "fleet": layout,
        "dir": shell_path(dir),
        "forecast": layout.forecast(),
        "largest_zone": layout.zone_with_most_replicas(),
    });
    match layout.choices.migration {
        Some(_) => render(include_str!("templates/migration-instructions.txt.j2"), &context),
        None => render(include_str!("templates/instructions.txt.j2"), &context),
    }
}

/// `dir` as a shell word that commands read as a local path: not as an option, or as scp's `HOST:PATH`.
pub(super) fn shell_path(dir: &Path) -> String {
    let text = dir.components().as_path().to_string_lossy();
    let is_ambiguous = dir.is_relative() && (text.starts_with('-') || text.contains(':'));
    let text = if is_ambiguous { format!("./{text}") } else { text.into_owned() };
    shell_word(&text)
}

fn render(template: &str, context: &serde_json::Value) -> Result<String, Failure> {
    let failed = |error: minijinja::Error| Failure::new(format!("a built-in template is invalid: {error}"));
    let syntax =
        SyntaxConfig::builder().trim_blocks(true).keep_trailing_newline(true).build().map_err(failed)?;
    let mut environment = Environment::new();
    environment.set_syntax(syntax);
    environment.set_undefined_behavior(UndefinedBehavior::Strict);
    environment.set_auto_escape_callback(|_| AutoEscape::None);
    environment.add_filter("in_single_quotes", |text: String| text.replace('\'', r"'\''"));
    environment.render_str(template, Serde(context)).map_err(failed)
}
