//! Renders the files in `templates/`. They see the layout as `fleet`, and their own host and server as `host`
//! and `server`.

use super::layout::{HostLayout, Layout};
use crate::cli::Failure;
use crate::stdx::text::shell_word;
use minijinja::syntax::SyntaxConfig;
use minijinja::value::Serde;
use minijinja::{AutoEscape, Environment, UndefinedBehavior};
use serde_json::json;
use std::path::Path;

const UNITS: [(&str, &str); 2] = [
    ("vedette-sentinel@.service", include_str!("../../../systemd/vedette-sentinel@.service")),
    ("vedette-server@.service", include_str!("../../../systemd/vedette-server@.service")),
];

/// The configuration files and units of one host, each with its path in the host's folder.
pub(super) fn configuration(layout: &Layout, host: &HostLayout) -> Result<Vec<(String, String)>, Failure> {
    let context = json!({ "fleet": layout, "host": host });
    let mut files = vec![
        (format!("sentinel-{}.yaml", host.id), render(include_str!("templates/sentinel.yaml.j2"), &context)?),
        ("cli.yaml".to_owned(), render(include_str!("templates/cli.yaml.j2"), &context)?),
    ];
    for server in &host.servers {
        let context = json!({ "fleet": layout, "host": host, "server": server });
        let text = render(include_str!("templates/server.conf.j2"), &context)?;
        files.push((format!("server-{}.conf", server.port), text));
    }
    for (name, unit) in UNITS {
        files.push((format!("systemd/{name}"), unit.to_owned()));
        files.push((format!("systemd/{name}.d/group.conf"), include_str!("templates/group.conf").to_owned()));
    }
    if let Some(archive) = &layout.archive {
        let (name, unit) = (&layout.name, include_str!("../../../systemd/vedette-archive@.service"));
        files.push(("systemd/vedette-archive@.service".to_owned(), unit.to_owned()));
        files.push((
            format!("archive-{name}.env"),
            render(include_str!("templates/archive.env.j2"), &context)?,
        ));
        let (path, template) = match archive.directory {
            Some(_) => (
                format!("systemd/vedette-archive@{name}.service.d/directory.conf"),
                include_str!("templates/archive-directory.conf.j2"),
            ),
            None => {
                ("secrets/archive.credentials".to_owned(), include_str!("templates/archive.credentials.j2"))
            }
        };
        files.push((path, render(template, &context)?));
    }
    Ok(files)
}

pub(super) fn install_script(layout: &Layout, host: &HostLayout) -> Result<String, Failure> {
    render(include_str!("templates/install.sh"), &json!({ "fleet": layout, "host": host }))
}

/// What `vedette init` prints.
pub(super) fn instructions(layout: &Layout, dir: &Path) -> Result<String, Failure> {
    render(include_str!("templates/instructions.txt.j2"), &json!({ "fleet": layout, "dir": shell_path(dir) }))
}

/// `dir` as a shell word that commands read as a local path: not as an option, or as scp's `HOST:PATH`.
fn shell_path(dir: &Path) -> String {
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
    environment.render_str(template, Serde(context)).map_err(failed)
}
