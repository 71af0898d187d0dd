//! Maps the paths under /run/credentials, which exist only while a unit runs, to the files that systemd
//! copies there.

use super::{Source, is_missing};
use crate::base::config::unit_file::Service;
use std::path::{Path, PathBuf};

const ROOT: &str = "/run/credentials";
/// Where systemd looks for a credential that has no absolute path. Operators use the first.
const STORES: [&str; 5] = [
    "/etc/credstore",
    "/run/credstore",
    "/usr/local/lib/credstore",
    "/usr/lib/credstore",
    "/run/credentials/@system",
];

/// The name and the source of each `LoadCredential=`.
fn loaded(service: &Service) -> impl DoubleEndedIterator<Item = (&str, &Path)> {
    service.values("LoadCredential").into_iter().map(|value| {
        let (id, source) = value.split_once(':').unwrap_or((value, value));
        (id, Path::new(source))
    })
}

/// Whether a setting other than `LoadCredential=` may provide the credential.
fn has_other_provider(service: &Service, id: &str) -> bool {
    let settings = ["SetCredential", "SetCredentialEncrypted", "LoadCredentialEncrypted", "ImportCredential"];
    let values = settings.into_iter().flat_map(|setting| service.values(setting));
    values.filter_map(|value| value.split(':').next()).any(|name| match name.strip_suffix('*') {
        Some(prefix) => id.starts_with(prefix),
        None => name == id,
    })
}

/// An absolute `source` is returned as it is.
fn in_store(source: &Path) -> PathBuf {
    let found = STORES.iter().map(|store| Path::new(store).join(source)).find(|path| !is_missing(path));
    found.unwrap_or_else(|| Path::new(STORES[0]).join(source))
}

/// Returns `None` if `path` is not a credential. The error is printed after the path.
pub(super) fn source(service: &Service, path: &Path) -> Option<Result<Source, String>> {
    path.strip_prefix(ROOT).ok()?;
    let (name, dir) = (service.name(), service.credentials_dir());
    let id = path.file_name()?.to_str()?;
    if path.parent() != Some(Path::new(&dir)) {
        return Some(Err(format!("is not a credential of {name}, which reads this file; use {dir}/{id}")));
    }
    let found = loaded(service).rev().find_map(|(loaded_id, source)| {
        if loaded_id == id {
            return Some(in_store(source));
        }
        // The files of a directory are loaded as ID_FILE.
        let file = id.strip_prefix(loaded_id)?.strip_prefix('_')?;
        source.is_dir().then(|| source.join(file))
    });
    Some(match found {
        Some(source) if source.is_file() => Ok(Source::File(source)),
        // A socket, or a file that this user may not see.
        Some(source) if !is_missing(&source) => Ok(Source::Unknown),
        _ if has_other_provider(service, id) => Ok(Source::Unknown),
        Some(source) => Err(format!(
            "is copied from {}, which does not exist; create that file (owner root, mode 0600)",
            source.display()
        )),
        None => Err(format!(
            "is not loaded by {name}; add `LoadCredential={id}:/path/to/{id}` with `systemctl edit {name}`"
        )),
    })
}

/// A missing source with an absolute path stops the unit from starting, even if nothing reads it.
pub(super) fn missing_sources(service: &Service) -> Vec<String> {
    let effective: std::collections::BTreeMap<&str, &Path> = loaded(service).collect();
    let missing = effective.into_iter().filter(|(id, source)| {
        source.is_absolute() && is_missing(source) && !has_other_provider(service, id)
    });
    let describe = |(id, source): (&str, &Path)| {
        format!(
            "{} has LoadCredential={id}:{}, but that file does not exist; create it, or remove the line",
            service.name(),
            source.display()
        )
    };
    missing.map(describe).collect()
}

/// Advice for a file that the unit's user may not read. `grant` is the way to give it access in place.
pub(super) fn remedy_for_unreadable(service: &Service, path: &Path, grant: &str) -> String {
    let dir = service.credentials_dir();
    let file_name = path.file_name().unwrap_or_default().to_string_lossy();
    match loaded(service).find(|(_, source)| in_store(source) == path) {
        Some((id, _)) => format!("the unit loads it as a credential, so use {dir}/{id}"),
        None => format!(
            "{grant}; or add `LoadCredential={file_name}:{}` to the unit and use {dir}/{file_name}",
            path.display()
        ),
    }
}
