//! What `vedette init` prints as JSON, and as text after a later run.

use super::authority;
use super::layout::Layout;
use super::templates::shell_path;
use super::update::Update;
use crate::base::model::Address;
use crate::base::stdx::text::shell_word;
use crate::deploy::app_user;
use serde_json::{Value, json};
use std::path::Path;

/// The result of the first run.
pub(super) fn created_json(layout: &Layout, dir: &Path) -> Value {
    let hosts = layout.hosts.iter().map(|host| {
        let mut summary = json!({
            "host": host.host,
            "dir": dir.join(&host.host).display().to_string(),
            "changed": true,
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
    let mut summary = common_json(layout, dir, true, hosts.collect());
    summary["groups"] = json!(layout.groups);
    summary["forecast"] = json!(layout.forecast().trim_end());
    summary
}

/// Has no roles and no forecast, because only the running fleet knows them.
pub(super) fn updated_json(layout: &Layout, dir: &Path, update: &Update) -> Value {
    let hosts = update.hosts.iter().map(|host| {
        json!({
            "host": host.host,
            "dir": dir.join(&host.host).display().to_string(),
            "changed": !host.changes.is_empty(),
            "changes": host.changes,
            "sentinel_id": host.id,
            "units": host.units,
        })
    });
    common_json(layout, dir, update.is_changed(), hosts.collect())
}

fn common_json(layout: &Layout, dir: &Path, is_changed: bool, hosts: Value) -> Value {
    let path = |name: &str| dir.join(name).display().to_string();
    let secret =
        |name: &str| layout.hosts.first().map(|first| path(&format!("{}/secrets/{name}", first.host)));
    let choices = &layout.choices;
    let has_data_password = choices.migration.as_ref().is_none_or(|it| !it.no_data_password);
    // A migration keeps the old CA, whose key the folder lacks.
    let ca_file = match (&choices.migration, layout.hosts.first()) {
        (Some(_), Some(first)) => format!("{}/tls/ca.crt", first.host),
        _ => authority::CERTIFICATE_FILE.to_owned(),
    };
    let mut summary = json!({
        "dir": dir.display().to_string(),
        "changed": is_changed,
        "cluster": choices.is_cluster.then_some(&choices.name),
        "tls": choices.tls,
        "durability": choices.durability,
        "when_degraded": choices.when_degraded,
        "archive": choices.archive_url,
        "data_password_file": secret("data.pass").filter(|_| has_data_password),
        "sentinel_password_file": secret("sentinel.pass"),
        "sentinel_app_user": app_user::NAME,
        "sentinel_app_password_file": secret(app_user::PASSWORD_FILE),
        "ca_file": choices.tls.then(|| path(&ca_file)),
    });
    summary["hosts"] = hosts;
    summary
}

/// What follows once the bundled servers of a migration are installed.
pub(super) fn migration_step(layout: &Layout) -> String {
    let Some(port) = layout.choices.migration.as_ref().and_then(|it| it.bundled_port) else {
        return String::new();
    };
    let mut hosts = Vec::from_iter(layout.hosts.iter().filter(|host| !host.witness));
    hosts.sort_by_key(|host| host.standby);
    let servers = hosts.iter().map(|host| Address::new(host.host.as_str(), port).to_string());
    format!(
        "\nThe bundled servers use the port {port}, so open it. Sentinel clients follow by themselves, but\n\
         a client with a fixed address needs the new port. To move the data:\n  \
         sudo vedette migrate {} --servers {}\n",
        layout.choices.name,
        shell_word(&Vec::from_iter(servers).join(","))
    )
}

pub(super) fn updated_text(dir: &Path, update: &Update, is_dry_run: bool) -> String {
    let dir = shell_path(dir);
    if !update.is_changed() {
        return format!("Nothing changed in {dir}.\n");
    }
    let mut lines = vec![format!("{} in {dir}:", if is_dry_run { "Would change" } else { "Changed" })];
    for host in &update.hosts {
        lines.extend(host.changes.iter().map(|change| format!("  {}/{change}", host.host)));
    }
    if !is_dry_run {
        lines.push(
            "The hosts are unchanged so far. Copy each folder to its host, and run its install script."
                .into(),
        );
    }
    lines.join("\n") + "\n"
}
