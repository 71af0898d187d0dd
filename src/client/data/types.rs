//! Looks for keys of types that Vedette does not have, before a transfer changes anything.

use super::connection::Connection;
use super::scan::KeyScan;
use crate::base::model::info::Info;
use std::collections::BTreeMap;

/// `none` is a key that was deleted during the scan.
const SUPPORTED: &[&str] = &["none", "string", "list", "set", "zset", "hash", "stream"];
/// Redis 8 has vector sets and arrays without any module being configured.
const BUILT_IN_TYPES_MAJOR: u32 = 8;

/// Returns one message for each unsupported type. Reads the type of every key, unless the server can only have
/// supported types. `progress` gets the number of keys read so far.
pub(crate) fn find_unsupported(
    master: &mut Connection,
    mut progress: impl FnMut(usize) -> Result<(), String>,
) -> Result<Vec<String>, String> {
    let info = master.info()?;
    let major = info.text("redis_version").split('.').next().and_then(|major| major.parse::<u32>().ok());
    if major.is_some_and(|major| major < BUILT_IN_TYPES_MAJOR) && !has_modules(master)? {
        return Ok(Vec::new());
    }
    // For each type: its first key, and the number of its keys.
    let mut found: BTreeMap<String, (String, u64)> = BTreeMap::new();
    let (mut scan, mut checked) = (KeyScan::new(&info), 0);
    while let Some((db, keys)) = scan.next(master)? {
        let commands: Vec<_> = keys.iter().map(|key| vec![b"TYPE".to_vec(), key.clone()]).collect();
        let mut refusal = None;
        master.pipeline(&commands, |index, reply| match reply.as_str() {
            Some(name) if SUPPORTED.contains(&name) => {}
            Some(name) => {
                let first = || (format!("'{}' in database {db}", keys[index].escape_ascii()), 0);
                found.entry(name.escape_default().to_string()).or_insert_with(first).1 += 1;
            }
            None => refusal = reply.error().map(str::to_owned),
        })?;
        if let Some(error) = refusal {
            return Err(master.describe_refusal(&["TYPE"], &error));
        }
        checked += keys.len();
        progress(checked)?;
    }
    let describe = |(name, (key, count))| {
        format!(
            "the key {key} on the old master {} has the type {name}, which Vedette does not support; delete the keys \
             of that type ({count} in all) or move them to another server",
            master.address
        )
    };
    let mut messages: Vec<String> = found.into_iter().map(describe).collect();
    messages.extend(find_search_indexes(master)?);
    Ok(messages)
}

/// A full sync skips them with only a warning in the new server's log.
fn find_search_indexes(master: &mut Connection) -> Result<Option<String>, String> {
    let mut count = 0;
    // A server without the search module replies with an error.
    master
        .pipeline(&[vec![b"FT._LIST".to_vec()]], |_, reply| count = reply.as_array().map_or(0, <[_]>::len))?;
    Ok((count > 0).then(|| {
        format!(
            "the old master {} has search indexes ({count} in all), which Vedette does not support; remove them with \
             FT.DROPINDEX",
            master.address
        )
    }))
}

/// Valkey lists its Lua engine as a module.
fn has_modules(master: &mut Connection) -> Result<bool, String> {
    let reply = master.call(&["INFO", "modules"])?;
    let info = Info::from_bytes(reply.as_bytes().unwrap_or_default());
    let modules = info.fields().filter(|(field, _)| *field == "module");
    let mut names = modules.filter_map(|(_, value)| value.strip_prefix("name="));
    Ok(names.any(|name| !name.starts_with("lua,")))
}
