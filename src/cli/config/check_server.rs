//! `vedette check` for a `redis.conf` or `valkey.conf`.

use crate::cli::{Failure, print};
use crate::config::server::ServerConfig;
use crate::daemon::server;
use crate::disk::config_files;
use std::path::Path;

/// Returns `None` if the file configures a sentinel.
pub(super) fn run(file: &Path, text: &str) -> Option<Result<(), Failure>> {
    if is_for_sentinel(file, text) {
        return None;
    }
    let shown = file.display().to_string();
    // `text` is used again because the file may be a pipe.
    let read = |path: &Path| match path == Path::new(&shown) {
        true => Ok(vec![crate::config::server::ConfigFile::new(file, text.to_owned())]),
        false => config_files::read(path),
    };
    let checked = match ServerConfig::from_arguments(std::slice::from_ref(&shown), read) {
        // The `sentinel` directives are in an included file.
        Err(error) if error.is_about_sentinel() => return None,
        Err(error) => Err(error.to_string()),
        Ok(config) => server::check(&config).map(|()| config).map_err(|error| format!("{shown}: {error}")),
    };
    Some(match checked {
        Ok(config) => {
            let notes = config.warnings().into_iter().chain(config.ignored_directives());
            let notes: String = notes.map(|note| format!("{shown}: note: {note}\n")).collect();
            print(format!("{notes}{shown}: valid: a data server\n"))
        }
        Err(message) => {
            eprintln!("{message}");
            Err(Failure::silent(2))
        }
    })
}

/// A sentinel.conf need not have groups, so the file's name and the usual port also count.
fn is_for_sentinel(file: &Path, text: &str) -> bool {
    let is_sentinel_line = |line: &str| {
        let mut words = line.split_whitespace();
        match words.next().map(str::to_ascii_lowercase).as_deref() {
            Some("port" | "tls-port") => words.next() == Some("26379"),
            name => name == Some("sentinel"),
        }
    };
    file.file_name().is_some_and(|name| name.to_string_lossy().contains("sentinel"))
        || text.lines().any(is_sentinel_line)
}
