//! Checks the files that a configuration refers to, before a start or a failover needs them.
//!
//! Two cases are not errors: a file that this user may not read (the daemon's user may), and a missing
//! systemd credential (it exists only while the unit runs).

use crate::config::hooks::{HookKind, HooksConfig};
use crate::config::sentinel::SentinelConfig;
use crate::config::webhook::TEMPLATE_BYTES_MAX;
use crate::config::{ConfigError, Secret};
use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const SYSTEMD_CREDENTIALS_DIR: &str = "/run/credentials/";
const SECRET_BYTES_MAX: u64 = 4096;
const TLS_BYTES_MAX: u64 = 4 << 20;
const ACL_BYTES_MAX: u64 = 16 << 20;
const WEBHOOK_CA_BYTES_MAX: u64 = 1 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// A text file, with its size limit in bytes.
    Text(u64),
    Secret,
    /// A file, or a directory of them.
    Ca,
    Program,
}

impl Kind {
    /// The same limits as the daemon's readers have.
    fn bytes_max(self) -> u64 {
        match self {
            Kind::Text(bytes) => bytes,
            Kind::Secret => SECRET_BYTES_MAX,
            Kind::Ca => TLS_BYTES_MAX,
            Kind::Program => u64::MAX,
        }
    }
}

/// Returns one error per unusable file.
pub(super) fn errors(config: &SentinelConfig) -> Vec<ConfigError> {
    let mut found = Vec::new();
    let mut check = |key: String, path: Option<&Path>, kind: Kind| {
        let why = path.and_then(|path| Some((path, fault(path, kind)?)));
        found.extend(why.map(|(path, why)| ConfigError::key(key, format!("{} {why}", path.display()))));
    };
    let own = [
        ("tls-cert-file", &config.tls_cert_file, Kind::Text(TLS_BYTES_MAX)),
        ("tls-key-file", &config.tls_key_file, Kind::Text(TLS_BYTES_MAX)),
        ("tls-client-cert-file", &config.tls_client_cert_file, Kind::Text(TLS_BYTES_MAX)),
        ("tls-client-key-file", &config.tls_client_key_file, Kind::Text(TLS_BYTES_MAX)),
        ("tls-ca-cert-file", &config.tls_ca_cert_file, Kind::Ca),
        ("cluster-secret-file", &config.cluster_secret_file, Kind::Secret),
        ("requirepass-file", &config.requirepass_file, Kind::Secret),
        ("requirepass-extra-file", &config.requirepass_extra_file, Kind::Text(SECRET_BYTES_MAX)),
        ("sentinel-pass-file", &config.sentinel_pass_file, Kind::Secret),
        ("auth-pass-file", &config.auth_pass_file, Kind::Secret),
        ("aclfile", &config.aclfile, Kind::Text(ACL_BYTES_MAX)),
    ];
    for (key, path, kind) in own {
        check(key.to_owned(), path.as_deref(), kind);
    }
    for (index, user) in config.http_users.iter().enumerate() {
        check(format!("http-users[{index}].secret-file"), Some(&user.secret_file), Kind::Secret);
    }
    for (index, master) in config.masters.iter().enumerate() {
        let own = [
            ("auth-pass-file", &master.auth_pass_file, Kind::Secret),
            ("tls-cert-file", &master.tls_cert_file, Kind::Text(TLS_BYTES_MAX)),
            ("tls-key-file", &master.tls_key_file, Kind::Text(TLS_BYTES_MAX)),
            ("tls-ca-cert-file", &master.tls_ca_cert_file, Kind::Ca),
            ("notification-script", &master.notification_script, Kind::Program),
            ("client-reconfig-script", &master.client_reconfig_script, Kind::Program),
        ];
        for (key, path, kind) in own {
            check(format!("masters[{index}].{key}"), path.as_deref(), kind);
        }
        hooks(&format!("masters[{index}].hooks"), &master.hooks, &mut check);
    }
    hooks("hooks", &config.hooks, &mut check);
    for (index, webhook) in config.webhooks.iter().enumerate() {
        let own = [
            ("url-file", &webhook.url_file, Kind::Secret),
            ("proxy-file", &webhook.proxy_file, Kind::Secret),
            ("secret-file", &webhook.secret_file, Kind::Secret),
            ("key-file", &webhook.key_file, Kind::Secret),
            ("template-file", &webhook.template_file, Kind::Text(TEMPLATE_BYTES_MAX as u64)),
            ("ca-file", &webhook.ca_file, Kind::Text(WEBHOOK_CA_BYTES_MAX)),
        ];
        for (key, path, kind) in own {
            check(format!("webhooks[{index}].{key}"), path.as_deref(), kind);
        }
        for (header, path) in &webhook.header_files {
            check(format!("webhooks[{index}].header-files.{header}"), Some(path), Kind::Secret);
        }
    }
    found
}

fn hooks(key: &str, hooks: &HooksConfig, check: &mut impl FnMut(String, Option<&Path>, Kind)) {
    for kind in HookKind::ALL {
        let program = hooks.get(kind).and_then(|hook| hook.program.as_deref());
        check(format!("{key}.{}.program", kind.name()), program, Kind::Program);
    }
}

/// Describes why the file is unusable. The text is printed after its path.
fn fault(path: &Path, kind: Kind) -> Option<String> {
    let data = match fs::metadata(path) {
        Ok(data) => data,
        Err(error) if error.kind() == ErrorKind::PermissionDenied => return None,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            let is_credential = path.starts_with(SYSTEMD_CREDENTIALS_DIR);
            return (!is_credential).then(|| "does not exist; create it, or correct the path".to_owned());
        }
        Err(error) => return Some(format!("cannot be accessed: {error}")),
    };
    if data.is_dir() {
        return (kind != Kind::Ca).then(|| "is a directory; specify a file".to_owned());
    }
    if kind == Kind::Program {
        let is_executable = data.permissions().mode() & 0o111 != 0;
        return (!is_executable).then(|| "cannot be executed; chmod +x it".to_owned());
    }
    let bytes_max = kind.bytes_max();
    if data.len() > bytes_max {
        return Some(format!("is larger than the limit of {bytes_max} bytes; is it the right file?"));
    }
    let mut text = String::new();
    let read = File::open(path).and_then(|file| file.take(SECRET_BYTES_MAX).read_to_string(&mut text));
    match read {
        Err(error) if matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::InvalidData) => None,
        Err(error) => Some(format!("cannot be read: {error}")),
        Ok(_) if kind == Kind::Secret && Secret::from_file_text(&text).is_none() => {
            Some("is empty; write the secret into it".to_owned())
        }
        Ok(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::sentinel;

    #[test]
    fn unusable_files_are_reported_with_their_keys() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name).display().to_string();
        let write = |name: &str, text: &str, mode| {
            fs::write(at(name), text).unwrap();
            fs::set_permissions(at(name), fs::Permissions::from_mode(mode)).unwrap();
        };
        write("empty", "\n", 0o600);
        write("secret", "x\n", 0o600);
        write("run", "#!/bin/sh\n", 0o700);
        let text = format!(
            "id: 1\ndir: /x\npeers: [{{ id: 1, address: \"127.0.0.1:1\" }}]\ncluster-secret-file: {}\n\
             requirepass-file: {}\nsentinel-pass-file: /run/credentials/of-a-unit/pass\n\
             hooks: {{ pre-failover: {{ program: {} }}, post-failover: {{ program: {} }} }}\n\
             masters:\n  - {{ name: m, address: \"127.0.0.1:2\", quorum: 1, auth-pass-file: {}, notification-script: {}, client-reconfig-script: {} }}\n\
             webhooks:\n  - {{ name: w, url: \"http://127.0.0.1/\", secret-file: {}, ca-file: {}, header-files: {{ X-Key: {} }} }}\n",
            at("none"),
            at("empty"),
            at("secret"),
            at("run"),
            at("secret"),
            at("none"),
            at("run"),
            at("secret"),
            at("none"),
            at("empty"),
        );
        let found = errors(&sentinel::parse(&text).unwrap());
        let expected = [
            ("cluster-secret-file: ", "does not exist"),
            ("requirepass-file: ", "empty"),
            ("masters[0].notification-script: ", "does not exist"),
            ("hooks.pre-failover.program: ", "chmod"),
            ("webhooks[0].ca-file: ", "does not exist"),
            ("webhooks[0].header-files.X-Key: ", "empty"),
        ];
        assert_eq!(found.len(), expected.len(), "{found:?}");
        for (line, (key, fragment)) in found.iter().zip(expected) {
            let line = line.to_string();
            assert!(line.starts_with(key) && line.contains(fragment), "{line}");
        }
    }
}
