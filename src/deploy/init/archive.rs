//! The archive options of `vedette init`.

use crate::archive::io::store::{Location, Recipients};
use crate::base::config::conf_line;
use crate::base::config::limits::FILE_BYTES_MAX;
use crate::client::Failure;
use crate::io::disk::text_file;
use serde::Serialize;
use std::path::{Path, PathBuf};

/// The unit sees these as empty or private directories.
const HIDDEN_DIRECTORIES: [&str; 6] = ["/dev", "/home", "/root", "/run/user", "/tmp", "/var/tmp"];

#[derive(clap::Args, Debug)]
pub(in crate::deploy) struct ArchiveOptions {
    /// Run an archiver on every data host, which stores all writes at s3://BUCKET/PREFIX, file:///PATH or /PATH
    #[arg(long, value_name = "URL")]
    archive: Option<String>,
    /// File with the object store's variables, such as AWS_ACCESS_KEY_ID=..., one per line
    #[arg(long, value_name = "FILE", requires = "archive")]
    archive_credentials: Option<PathBuf>,
    /// Encrypt the archive to this age public key; may be repeated
    #[arg(long, value_name = "RECIPIENT", requires = "archive")]
    archive_encrypt_to: Vec<String>,
}

/// The templates read these fields by name.
#[derive(Serialize)]
pub(in crate::deploy) struct ArchiveLayout {
    pub(in crate::deploy) url: String,
    /// The path of a `file://` URL.
    pub(in crate::deploy) directory: Option<String>,
    pub(super) recipients: Vec<String>,
    /// `NAME=VALUE` lines.
    pub(super) credentials: Vec<String>,
}

impl ArchiveOptions {
    /// Errors do not repeat a value, which may contain a secret by mistake.
    pub(in crate::deploy) fn layout(&self) -> Result<Option<ArchiveLayout>, Failure> {
        let Some(url) = &self.archive else { return Ok(None) };
        let url = if url.starts_with('/') { format!("file://{url}") } else { url.clone() };
        let url = url.trim_end_matches('/');
        let directory = directory_of(url).map_err(|why| Failure::usage(format!("--archive: {why}")))?;
        let mut recipients = Recipients::default();
        for key in &self.archive_encrypt_to {
            recipients.add(key).map_err(|why| Failure::usage(format!("--archive-encrypt-to: {why}")))?;
        }
        let credentials = match &self.archive_credentials {
            Some(_) if directory.is_some() => {
                return Err(Failure::usage("--archive-credentials applies to s3:// only; omit it"));
            }
            Some(path) => read_credentials(path).map_err(Failure::usage)?,
            None => Vec::new(),
        };
        Ok(Some(ArchiveLayout {
            url: url.to_owned(),
            directory,
            recipients: self.archive_encrypt_to.clone(),
            credentials,
        }))
    }
}

/// Stricter than the archiver, so that the URL needs no escaping in the generated files.
fn directory_of(url: &str) -> Result<Option<String>, String> {
    let is_plain = |part: &str| {
        !matches!(part, "" | "." | "..")
            && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-=".contains(&byte))
    };
    let path = url.strip_prefix("s3://").or(url.strip_prefix("file:///"));
    if !path.is_some_and(|path| path.split('/').all(is_plain)) {
        return Err(
            "expected s3://BUCKET/PREFIX, file:///PATH or /PATH, with letters, digits, '.', '_', '-' and '='"
                .to_owned(),
        );
    }
    url.parse::<Location>()?;
    let Some(directory) = url.strip_prefix("file://") else { return Ok(None) };
    match HIDDEN_DIRECTORIES.iter().find(|hidden| Path::new(directory).starts_with(hidden)) {
        Some(hidden) => {
            Err(format!("the archiver's unit cannot use {hidden}; choose a path such as /mnt/archive"))
        }
        None => Ok(Some(directory.to_owned())),
    }
}

/// Accepts only what systemd and a shell read alike, because operators load the installed file for a restore.
fn read_credentials(path: &Path) -> Result<Vec<String>, String> {
    let shown = path.display();
    let text =
        text_file::read(path, FILE_BYTES_MAX).map_err(|error| format!("cannot read {shown}: {error}"))?;
    conf_line::check_line_ends(&text).map_err(|why| format!("{shown}: {why}"))?;
    let lines =
        (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|(number, line)| {
            assignment(line).ok_or_else(|| {
                format!("{shown}: line {number}: expected a variable such as AWS_ACCESS_KEY_ID=VALUE, without spaces")
            })
        })
        .collect()
}

/// The variables in a credentials file, in the form of `ArchiveLayout::credentials`.
pub(super) fn assignments(text: &str) -> Vec<String> {
    text.lines().filter_map(|line| assignment(line.trim())).collect()
}

fn assignment(line: &str) -> Option<String> {
    let (name, value) = line.trim_start_matches("export ").split_once('=')?;
    let unquote = |quote: char| value.strip_prefix(quote)?.strip_suffix(quote);
    let value = unquote('"').or(unquote('\'')).unwrap_or(value);
    let is_valid = name.starts_with(|first: char| first.is_ascii_uppercase())
        && name.bytes().all(|byte| matches!(byte, b'A'..=b'Z' | b'0'..=b'9' | b'_'))
        && value.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\'');
    is_valid.then(|| format!("{name}='{value}'"))
}
