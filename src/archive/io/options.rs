//! The arguments that several archive commands share: the URL, the keys and the handling of failed commands.

use crate::archive::failed_commands::OnFailure;
use crate::archive::io::store::{Identities, Location, Recipients};
use crate::io::disk::text_file;
use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Args, Command};
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

const KEY_FILE_BYTES_MAX: usize = 1 << 20;

/// Unlike clap's own parsers, does not repeat a refused value, which may contain a password.
#[derive(Clone)]
pub(crate) struct LocationParser;

impl TypedValueParser for LocationParser {
    type Value = Location;

    fn parse_ref(&self, command: &Command, _: Option<&Arg>, value: &OsStr) -> Result<Location, clap::Error> {
        let text = value.to_str().ok_or_else(|| "the archive URL is not valid UTF-8".to_owned());
        text.and_then(url_or_path)
            .map_err(|message| command.clone().error(ErrorKind::ValueValidation, message))
    }
}

fn url_or_path(text: &str) -> Result<Location, String> {
    // A mistyped URL such as `s3:/bucket` must not become a local directory.
    let has_scheme = text.split('/').next().is_some_and(|first| first.contains(':'));
    match std::path::absolute(text) {
        Ok(path) if !has_scheme => format!("file://{}", path.display()).parse(),
        _ => text.parse(),
    }
}

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct EncryptionOptions {
    /// Encrypt to this age public key (age1...); repeat for several keys
    #[arg(long, value_name = "RECIPIENT")]
    encrypt_to: Vec<String>,
    /// Encrypt to the age public keys in this file, one per line
    #[arg(long, value_name = "FILE")]
    recipients_file: Option<PathBuf>,
}

impl EncryptionOptions {
    pub(crate) fn recipients(&self) -> Result<Recipients, String> {
        let mut recipients = Recipients::default();
        for key in &self.encrypt_to {
            recipients.add(key.trim()).map_err(|problem| format!("--encrypt-to: {problem}"))?;
        }
        if let Some(path) = &self.recipients_file {
            read_keys("--recipients-file", path, |key| recipients.add(key))?;
        }
        Ok(recipients)
    }
}

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct IdentityOptions {
    /// Decrypt the archive with the age secret keys in this file
    #[arg(long, value_name = "FILE")]
    pub(crate) identity_file: Option<PathBuf>,
}

impl IdentityOptions {
    pub(crate) fn identities(&self) -> Result<Identities, String> {
        let mut identities = Identities::default();
        if let Some(path) = &self.identity_file {
            read_keys("--identity-file", path, |key| identities.add(key))?;
        }
        Ok(identities)
    }
}

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct ReplayOptions {
    /// Leave out archived commands that fail in the replay, and print them with their keys
    #[arg(long)]
    pub(crate) skip_failed_commands: bool,
}

impl ReplayOptions {
    pub(crate) fn on_failure(&self) -> OnFailure {
        if self.skip_failed_commands { OnFailure::Skip } else { OnFailure::Stop }
    }
}

fn read_keys(
    flag: &str,
    path: &Path,
    mut add: impl FnMut(&str) -> Result<(), &'static str>,
) -> Result<(), String> {
    let name = path.to_string_lossy();
    if name.contains("AGE-SECRET-KEY-") {
        return Err(format!("{flag} takes the name of a file, not a key"));
    }
    let text = text_file::read(path, KEY_FILE_BYTES_MAX)
        .map_err(|error| format!("{flag}: cannot read {name}: {error}"))?;
    let lines = text.lines().map(str::trim).enumerate();
    let mut keys = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#')).peekable();
    // An empty file must not turn encryption off.
    if keys.peek().is_none() {
        return Err(format!("{flag}: {name} contains no key; create one with `age-keygen -o FILE`"));
    }
    keys.try_for_each(|(index, key)| add(key).map_err(|problem| format!("{name}:{}: {problem}", index + 1)))
}
