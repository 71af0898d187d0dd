//! A pod's configuration files. Their text is in variables of the pod, so that an upgrade cannot change it under a
//! running process, as it would with a ConfigMap.

use crate::base::config::Secret;
use crate::base::config::limits::FILE_BYTES_MAX;
use crate::base::config::sentinel_conf::Fleet;
use crate::base::config::server::ServerConfig;
use crate::client::Failure;
use crate::deploy::app_user;
use crate::deploy::config_files::load;
use crate::io::disk::{config_files, text_file};
use crate::io::process::machine::host_name;
use serde_yaml::{Mapping, Value};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// A volume in memory, which outlasts a restart of the container.
pub(super) const POD_DIRECTORY: &str = "/etc/vedette";
pub(super) const SENTINEL_FILE: &str = "/etc/vedette/config/sentinel.yaml";
const SERVER_FILE: &str = "/etc/vedette/config/server.conf";
const CLI_FILE: &str = "/etc/vedette/config/cli.yaml";

pub(super) fn write_configuration() -> Result<(), Failure> {
    let variable = |name| std::env::var(name).ok();
    let mut sentinel = variable("POD_SENTINEL_YAML");
    if let (Some(text), Some(ids)) = (&mut sentinel, variable("POD_SENTINEL_IDS")) {
        let ordinal = host_name().rsplit('-').next().and_then(|number| number.parse().ok());
        let id = ordinal.and_then(|ordinal| ids.split(',').nth(ordinal));
        let id = id.ok_or_else(|| Failure::usage("sentinel.ids has no id for this pod; add one"))?;
        *text = text.replace("\nid: ordinal\n", &format!("\nid: {id}\n"));
    }
    if let (Some(text), Some(password)) = (&mut sentinel, variable("POD_APP_PASSWORD")) {
        *text = with_app_user(text, &password)?;
    }
    let mut server = variable("POD_SERVER_CONF");
    // The daemons' own variables would override a zone in the chart's values, and cause a warning when empty.
    if let Some(zone) = variable("POD_ZONE").filter(|zone| !zone.is_empty()) {
        server = server.map(|text| format!("availability-zone {zone:?}\n{text}"));
        if let Some(text) = &mut sentinel
            && !text.lines().any(|line| line.starts_with("availability-zone:"))
        {
            *text = format!("availability-zone: {zone:?}\n{text}");
        }
    }
    let files = [(SENTINEL_FILE, sentinel), (SERVER_FILE, server), (CLI_FILE, variable("POD_CLI_YAML"))];
    let directory = Path::new(POD_DIRECTORY).join("config");
    let write = || {
        for (path, text) in &files {
            if let Some(text) = text.as_ref().filter(|_| !Path::new(path).exists()) {
                replace(Path::new(path), text.as_bytes())?;
            }
        }
        // CONFIG REWRITE must fail, because its result would end with the pod.
        fs::set_permissions(&directory, Permissions::from_mode(0o555))
    };
    write().map_err(|error| Failure::new(format!("cannot write to {}: {error}", directory.display())))
}

/// The chart cannot write this user itself, because it does not know the content of an existing Secret. Users of the
/// same name in the chart's values, or an `aclfile`, take precedence.
fn with_app_user(text: &str, password: &str) -> Result<String, Failure> {
    let invalid = |error: serde_yaml::Error| Failure::usage(format!("correct sentinel.config: {error}"));
    let mut config: Mapping = serde_yaml::from_str(text).map_err(invalid)?;
    let is_app = |line: &Value| line.as_str().and_then(|line| line.split(' ').next()) == Some(app_user::NAME);
    if let Some(password) = Secret::from_file_text(password).filter(|_| !config.contains_key("aclfile"))
        && let Value::Sequence(users) = config.entry("users".into()).or_insert(Value::Sequence(Vec::new()))
        && !users.iter().any(is_app)
    {
        users.push(app_user::definition(&password).into());
    }
    serde_yaml::to_string(&config).map_err(invalid)
}

/// Writes a read-only file in one step.
pub(super) fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let partial = path.with_file_name(".partial");
    path.parent().map(fs::create_dir_all).transpose()?;
    // One that a crash has left is read-only.
    let _ = fs::remove_file(&partial);
    fs::write(&partial, content)?;
    fs::set_permissions(&partial, Permissions::from_mode(0o400))?;
    fs::rename(partial, path)
}

/// Parses the daemons' files that this pod was given. The secrets that they name may not exist yet.
pub(super) fn check_configuration() -> Result<(), Failure> {
    let environment = load::process_environment();
    if Path::new(SERVER_FILE).exists() {
        ServerConfig::from_sources(&[SERVER_FILE.to_owned()], &environment, config_files::read)
            .map_err(|error| Failure::usage(format!("correct server.config: {error}")))?;
    }
    if let Ok(text) = text_file::read(Path::new(SENTINEL_FILE), FILE_BYTES_MAX)
        && let Err(errors) =
            load::sentinel(Path::new(SENTINEL_FILE), &text, &Fleet::default(), None, &environment)
    {
        let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
        return Err(Failure::usage(format!(
            "correct sentinel.config or group.settings: {}",
            errors.join("; ")
        )));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::sentinel;

    #[test]
    fn the_app_user_is_added_to_the_users_of_the_values() {
        let base = "bind:\n- '*'\n- -::*\ndir: /data\nid: 1\npeers:\n- address: 127.0.0.1:26379\n  id: 1\n";
        let app = app_user::definition(&crate::base::config::Secret::new("secret".to_owned()));
        for (values, password, expected) in [
            ("", "secret", vec![app.as_str()]),
            ("", "secret\n", vec![&app]),
            ("", "", vec![]),
            ("users:\n- ops on\n", "secret", vec!["ops on", &app]),
            ("users:\n- app off\n", "secret", vec!["app off"]),
            ("aclfile: /users.acl\n", "secret", vec![]),
        ] {
            let text = with_app_user(&format!("{base}{values}"), password).unwrap();
            let users = sentinel::parse(&text).unwrap().users;
            assert_eq!(Vec::from_iter(users.iter().map(|line| line.0.as_str())), expected, "{text}");
        }
    }
}
