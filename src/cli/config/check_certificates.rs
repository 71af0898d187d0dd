//! Notes from `vedette check` about certificates without a subjectAltName. The check opens no connections, so
//! it inspects this sentinel's own certificate: those of peers and data servers are usually issued the same
//! way.

use crate::config::sentinel::SentinelConfig;
use crate::config::tls::VerifyName;
use crate::daemon::secrets::tls_files;
use crate::model::TlsFault;
use crate::net::tls::common_name_only;
use std::collections::BTreeSet;

pub(super) fn notes(config: &SentinelConfig) -> Vec<String> {
    if config.tls_verify_name != VerifyName::Yes {
        return Vec::new();
    }
    // If the file has no groups, check the settings that groups added at run time would use.
    let names = config
        .masters
        .iter()
        .map(|master| master.name.as_str())
        .chain(config.masters.is_empty().then_some(""));
    let dialled = names.filter_map(|name| config.tls_to_group(name)).chain(config.tls_to_peers());
    let by_host = dialled.filter(|files| files.server_name.is_none());
    let own: BTreeSet<_> = by_host.filter_map(|files| Some(files.identity?.0)).collect();
    let notes = own.into_iter().filter_map(|path| {
        let name = common_name_only(&tls_files::read("tls-cert-file", &path).ok()?)?;
        Some(format!(
            "tls-cert-file: {} has only the common name {name:?}. A data server or peer with such a certificate is refused: {}",
            path.display(),
            TlsFault::NoAltName
        ))
    });
    notes.collect()
}
