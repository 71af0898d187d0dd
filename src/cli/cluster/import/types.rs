//! Looks for keys of types that Vedette does not have, before the import changes anything.

use crate::cli::transfer::connection::Connection;
use crate::resp::Reply;

/// `none` is a key that was deleted during the scan.
const SUPPORTED: &[&str] = &["none", "string", "list", "set", "zset", "hash", "stream"];
/// Redis 8 has vector sets and arrays without any module being configured.
const BUILT_IN_TYPES_MAJOR: u32 = 8;

/// Reads the type of every key of an old master, unless that server can only have supported types.
pub(super) fn check(master: &mut Connection, major_version: u32) -> Result<(), String> {
    if major_version < BUILT_IN_TYPES_MAJOR && !has_modules(master)? {
        return Ok(());
    }
    let mut cursor = "0".to_owned();
    loop {
        let reply = master.call(&["SCAN", &cursor, "COUNT", "1000"])?;
        let Some([next, Reply::Array(keys)]) = reply.as_array() else {
            return Err(format!("{} sent an unexpected reply to SCAN", master.address));
        };
        check_keys(master, &Vec::from_iter(keys.iter().filter_map(Reply::as_bytes)))?;
        next.as_str().unwrap_or("0").clone_into(&mut cursor);
        if cursor == "0" {
            return Ok(());
        }
    }
}

/// Valkey lists its Lua engine as a module.
fn has_modules(master: &mut Connection) -> Result<bool, String> {
    let reply = master.call(&["INFO", "modules"])?;
    let mut names =
        reply.as_str().unwrap_or_default().lines().filter_map(|line| line.strip_prefix("module:name="));
    Ok(names.any(|name| !name.starts_with("lua,")))
}

fn check_keys(master: &mut Connection, keys: &[&[u8]]) -> Result<(), String> {
    let commands = Vec::from_iter(keys.iter().map(|key| vec![b"TYPE".to_vec(), key.to_vec()]));
    let mut replies = Vec::with_capacity(keys.len());
    master.pipeline(&commands, |_, reply| replies.push(reply))?;
    for (key, reply) in keys.iter().zip(&replies) {
        if let Some(error) = reply.error() {
            return Err(master.describe_refusal(&["TYPE"], error));
        }
        if let Some(name) = reply.as_str().filter(|name| !SUPPORTED.contains(name)) {
            return Err(format!(
                "the key '{}' on the old master {} has the type {}, which Vedette does not support; delete the keys \
                 of that type or move them to another server",
                key.escape_ascii(),
                master.address,
                name.escape_default()
            ));
        }
    }
    Ok(())
}
