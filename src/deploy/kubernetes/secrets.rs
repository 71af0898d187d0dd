//! A pod's copy of its Secrets. Kubernetes shows an edited Secret to all pods at once, so each pod copies only valid
//! content, and otherwise keeps running, answering probes and restarting with its last copy.

use super::files::{self, POD_DIRECTORY};
use crate::base::config::tls_rules::TlsRules;
use crate::client::Failure;
use crate::io::net::tls::{ClientAuth, ServerPems, self_test};
use crate::io::secrets::{secret_file, tls_files};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

const MOUNTS: &str = "/mnt/vedette";
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CLUSTER_SECRET_BYTES_MIN: usize = 16;

type Content = BTreeMap<String, Vec<u8>>;

struct MountedSecret {
    mount: PathBuf,
    copy: PathBuf,
    /// The names that a certificate must have.
    hosts: Vec<String>,
}

/// The Secrets of this pod. An optional one that does not exist is left out.
fn mounted() -> Vec<MountedSecret> {
    let hosts = std::env::var("POD_TLS_HOSTS").unwrap_or_default();
    let secrets = ["secrets", "tls"].into_iter().map(|name| MountedSecret {
        mount: Path::new(MOUNTS).join(name),
        copy: Path::new(POD_DIRECTORY).join(name),
        hosts: hosts.split_whitespace().map(str::to_owned).collect(),
    });
    let is_empty = |mount: &Path| !mount.exists() || read(mount).is_ok_and(|content| content.is_empty());
    secrets.filter(|secret| !is_empty(&secret.mount)).collect()
}

pub(super) fn copy() -> Result<(), Failure> {
    mounted().iter().try_for_each(MountedSecret::update).map_err(Failure::usage)
}

pub(super) fn copy_and_follow() -> Result<(), Failure> {
    for secret in mounted() {
        if let Err(problem) = secret.update()
            && !secret.copy.exists()
        {
            return Err(Failure::usage(problem));
        }
        std::thread::Builder::new().name("secrets".to_owned()).spawn(move || secret.follow())?;
    }
    Ok(())
}

impl MountedSecret {
    fn follow(&self) {
        let mut reported = None;
        loop {
            std::thread::sleep(POLL_INTERVAL);
            let problem = self.update().err();
            if let Some(text) = problem.as_ref().filter(|_| problem != reported) {
                eprintln!("vedette: {text}; this pod keeps the previous content, but a new pod cannot start");
            }
            reported = problem;
        }
    }

    fn update(&self) -> Result<(), String> {
        let shown = self.mount.display();
        let failed = |error: io::Error| format!("cannot copy the Secret in {shown}: {error}");
        let old = read(&self.copy).unwrap_or_default();
        loop {
            let content = read(&self.mount).map_err(failed)?;
            let changed: Vec<_> = content.iter().filter(|(name, new)| old.get(*name) != Some(*new)).collect();
            if changed.is_empty() {
                return Ok(());
            }
            let verdict = self.check(&content);
            // The kubelet may have switched the files between two reads.
            if read(&self.mount).map_err(failed)? == content {
                verdict.map_err(|why| format!("correct the Secret in {shown}: {why}"))?;
                let write = |(name, new): (&String, &Vec<u8>)| files::replace(&self.copy.join(name), new);
                return changed.into_iter().try_for_each(write).map_err(failed);
            }
        }
    }

    fn check(&self, content: &Content) -> Result<(), String> {
        if self.mount.ends_with("tls") {
            let get = |key: &str| match content.contains_key(key) {
                true => tls_files::read(key, &self.mount.join(key)),
                false => Err(format!("it has no key {key}")),
            };
            let pems = ServerPems {
                certificate: get("tls.crt")?,
                key: get("tls.key")?,
                // Without hosts, the values override how certificates are verified.
                ca: if self.hosts.is_empty() { None } else { Some(get("ca.crt")?) },
                clients: if self.hosts.is_empty() { ClientAuth::Off } else { ClientAuth::Required },
                alpn: None,
                rules: TlsRules::default(),
            };
            return self_test(&pems, &self.hosts);
        }
        let quiet = slog::Logger::root(slog::Discard, slog::o!());
        for key in content.keys() {
            let path = self.mount.join(key);
            if key.ends_with(".pass") {
                let password = secret_file::read_password(key, &path, &quiet)?;
                let extra = path.with_extension("extra");
                if extra.exists() {
                    let extra = secret_file::read_password_list(key, &extra, &quiet)?;
                    secret_file::check_complete(key, &password, &extra.passwords)?;
                }
            } else if key == "cluster.secret"
                && secret_file::read(key, &path, &quiet)?.expose().len() < CLUSTER_SECRET_BYTES_MIN
            {
                return Err(format!("{key} needs at least {CLUSTER_SECRET_BYTES_MIN} bytes"));
            }
        }
        Ok(())
    }
}

/// Kubernetes limits a Secret to 1 MiB. The kubelet's own entries start with a dot.
fn read(directory: &Path) -> io::Result<Content> {
    let mut content = Content::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !name.starts_with('.') {
            content.insert(name, fs::read(entry.path())?);
        }
    }
    Ok(content)
}
