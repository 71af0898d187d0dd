//! Where the data of a restore comes from, and its verification without servers.

use super::RestoreOptions;
use crate::archive::io::options::{IdentityOptions, ReplayOptions};
use crate::archive::io::read::{Moment, Source};
use crate::archive::io::store::{Location, Store};
use crate::archive::moment::{AT_HELP, At};
use crate::base::stdx::text::shell_line;
use crate::client::Failure;
use crate::client::flags::Flag;
use crate::client::progress::Progress;
use crate::data::backup::{self, BackupError, Contents, Requirements, Selector, SharedField};
use crate::io::net::clock::now_ms;
use crate::ops::backup::files::Input;
use bytes::Bytes;
use std::ffi::OsString;
use std::io::{self, Cursor, Read};
use std::path::Path;

#[derive(clap::Args, Clone, Debug)]
pub(super) struct MomentOptions {
    #[arg(long, value_name = "MOMENT", help = AT_HELP)]
    at: Option<At>,
    /// Restore a moment without keys, even if that deletes all keys of NAME
    #[arg(long)]
    pub(super) allow_empty: bool,
    /// The group or cluster in the archive [default: NAME, or else the only one]
    #[arg(long, visible_alias = "name", value_name = "NAME")]
    pub(super) archive_name: Option<String>,
    #[command(flatten)]
    identity: IdentityOptions,
    #[command(flatten)]
    replay: ReplayOptions,
}

pub(super) enum Origin {
    /// `head` is what has already been read from a stream.
    File {
        input: Input,
        head: Bytes,
    },
    Memory {
        name: String,
        bytes: Bytes,
    },
    Archive {
        name: String,
        moment: Moment,
        pattern: Option<Vec<u8>>,
    },
}

/// The result of reading a whole backup.
pub(super) struct Verified {
    pub(super) contents: Contents,
    pub(super) requirements: Requirements,
    /// The origin now holds only the selected keys, and no other process can change it.
    pub(super) is_selection: bool,
}

impl Origin {
    pub(super) fn open(options: &RestoreOptions) -> Result<Self, Failure> {
        let MomentOptions { at, archive_name, identity, replay, .. } = &options.moment;
        let Some(url) = options.file.to_str().filter(|text| Location::is_url(text)) else {
            if at.is_some() || archive_name.is_some() || identity.identity_file.is_some() {
                return Err(Failure::usage(
                    "--at, --archive-name and --identity-file need an archive URL or directory",
                ));
            }
            if replay.skip_failed_commands {
                return Err(Failure::usage("--skip-failed-commands needs an archive URL or directory"));
            }
            return Input::open(&options.file).map(Origin::of_file);
        };
        let location = url.parse::<Location>().map_err(Failure::usage)?;
        let store = Store::open(&location).map_err(|error| Failure::usage(error.to_string()))?;
        let identities = identity.identities().map_err(Failure::usage)?;
        let _progress = Progress::of_wait("listing the archive");
        let open = |name: Option<&str>| Source::open(store.clone(), identities.clone(), name);
        let archive = match open(Some(archive_name.as_deref().unwrap_or(&options.name))) {
            Err(error) if error.is_usage() && archive_name.is_none() => open(None)?,
            opened => opened?,
        };
        let mut moment = archive.moment(&at.clone().unwrap_or_default())?;
        moment.set_on_failure(replay.on_failure());
        check_installation(&moment, options, url)?;
        let shared = options.shared;
        // The newest users are the default, so that logins which were revoked after the moment stay revoked.
        if shared.needs_record(options.replaces_all())
            && let Err(error) = moment.add_shared(shared.restore_users, shared.restore_settings)
        {
            if shared.is_explicit() {
                return Err(super::unchanged(error.to_string()));
            }
            moment.add_warning(format!("no users or settings are restored: {error}"));
        }
        let pattern = options.pattern.clone().map(OsString::into_encoded_bytes);
        Ok(Origin::Archive { name: format!("{location} ({})", moment.describe()), moment, pattern })
    }

    pub(super) fn of_file(input: Input) -> Self {
        Origin::File { input, head: Bytes::new() }
    }

    /// The users and settings are needed before the keys are read. Call it once, before any other read.
    pub(super) fn read_shared(&mut self) -> Result<SharedField, String> {
        let Origin::File { input, head } = self else {
            return Ok(SharedField::of(self.moment().and_then(Moment::shared_record).cloned()));
        };
        let mut from = Recording { from: rewind(input)?, bytes: Vec::new() };
        let field = SharedField::read(&mut from);
        if input.bytes.is_none() {
            *head = Bytes::from(from.bytes);
        }
        Ok(field)
    }

    pub(super) fn moment(&self) -> Option<&Moment> {
        match self {
            Origin::File { .. } | Origin::Memory { .. } => None,
            Origin::Archive { moment, .. } => Some(moment),
        }
    }

    /// For messages and the status.
    pub(super) fn name(&self) -> &str {
        match self {
            Origin::File { input, .. } => &input.name,
            Origin::Memory { name, .. } | Origin::Archive { name, .. } => name,
        }
    }

    pub(super) fn is_repeatable(&self) -> bool {
        matches!(self, Origin::File { input: Input { bytes: Some(_), .. }, .. } | Origin::Memory { .. })
    }

    /// Copies a stream or a replay to a temporary file, so that every later read gives the same bytes.
    pub(super) fn make_repeatable(&mut self, directory: &Path) -> Result<(), Failure> {
        if !self.is_repeatable() {
            let from = self.read("receiving").map_err(Failure::new)?;
            *self = Origin::of_file(Input::spool(self.name(), from, directory)?);
        }
        Ok(())
    }

    /// Reads from the start, and shows the progress.
    pub(super) fn read(&self, activity: &str) -> Result<Box<dyn Read + Send>, String> {
        match self {
            Origin::File { input, head } => {
                let from = Cursor::new(head.clone()).chain(rewind(input)?);
                Ok(Box::new(Progress::of_bytes(activity, input.bytes).into_tracked(from)))
            }
            Origin::Memory { bytes, .. } => Ok(Box::new(Cursor::new(bytes.clone()))),
            Origin::Archive { moment, pattern, .. } => {
                let progress = Progress::of_bytes(activity, Some(moment.stored_bytes()));
                Ok(Box::new(moment.rdb(pattern.clone(), move |bytes| progress.advance_to(bytes))))
            }
        }
    }

    pub(super) fn verify(&self, selector: &Selector) -> Result<Verified, String> {
        let (mut requirements, began_ms) = (Requirements::default(), now_ms());
        let contents = backup::read(self.read("verifying")?, &mut |item| {
            requirements.add(item, selector, began_ms);
            Ok(())
        });
        let contents = contents.map_err(|error| self.describe(error))?;
        Ok(Verified { contents, requirements, is_selection: false })
    }

    pub(super) fn describe(&self, error: BackupError) -> String {
        match error {
            BackupError::Stopped(reason) => reason,
            // The cause may be an outage of the store.
            _ if self.moment().is_some() => format!("cannot replay {}: {error}", self.name()),
            _ => format!("{} is not a usable backup: {error}", self.name()),
        }
    }
}

fn rewind(input: &Input) -> Result<std::fs::File, String> {
    input.rewound().map_err(|error| format!("cannot read {}: {error}", input.name))
}

/// Keeps a copy of what is read.
struct Recording<R> {
    from: R,
    bytes: Vec<u8>,
}

impl<R: Read> Read for Recording<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.from.read(buffer)?;
        self.bytes.extend_from_slice(&buffer[..count]);
        Ok(count)
    }
}

/// The command that lists the moments of the archive that is being restored.
pub(super) fn list_command(options: &RestoreOptions) -> String {
    let url = options.file.to_string_lossy();
    let mut words = ["vedette", "archive", "list", &url].map(str::to_owned).to_vec();
    words.extend(options.moment.archive_name.iter().flat_map(|name| ["--name".to_owned(), name.clone()]));
    words.extend(options.given.of::<IdentityOptions>().into_iter().flat_map(Flag::into_words));
    shell_line(words)
}

/// The operator's command, for one installation in the archive.
fn restore_command(options: &RestoreOptions, url: &str, directory: &str) -> String {
    let words = ["vedette", "restore", &options.name, url, "--archive-name", directory].map(str::to_owned);
    let flags = options.given.of::<RestoreOptions>().into_iter().filter(|flag| flag.name != "--archive-name");
    shell_line(words.into_iter().chain(flags.flat_map(Flag::into_words)))
}

/// After a reinstallation, the newest installation is the fleet that needs the restore, even if applications have
/// written to it. Restoring it would report success without bringing back the lost data.
fn check_installation(moment: &Moment, options: &RestoreOptions, url: &str) -> Result<(), Failure> {
    let commands =
        String::from_iter(moment.installations_to_choose_from().iter().map(|(directory, period)| {
            format!("\n  # archived from {period}\n  {}", restore_command(options, url, directory))
        }));
    if commands.is_empty() {
        return Ok(());
    }
    Err(Failure::usage(format!(
        "the archive has several installations, and the last is less than a day old; nothing was changed. Choose \
         one:{commands}"
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::flags::parse;

    fn resolve(line: &str) -> Result<RestoreOptions, Failure> {
        parse::<RestoreOptions>(line).unwrap().resolve_operands()
    }

    #[test]
    fn a_directory_is_an_archive_and_a_name_alone_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().display();
        let options = resolve(&format!("m --yes {path}")).unwrap();
        assert_eq!(options.name, "m");
        assert_eq!(options.file.to_str().unwrap(), format!("file://{path}"));
        assert_eq!(resolve("no-such-file").unwrap_err().status, 2);
    }

    #[test]
    fn suggested_commands_repeat_the_given_flags() {
        let options =
            resolve("m s3://b --name old -y --match a* --identity-file key -s 127.0.0.1:1").unwrap();
        assert_eq!(list_command(&options), "vedette archive list s3://b --name old --identity-file key");
        assert_eq!(
            restore_command(&options, "s3://b", "old/group-1"),
            "vedette restore m s3://b --archive-name old/group-1 --match 'a*' --yes --identity-file key \
             --sentinel 127.0.0.1:1"
        );
    }
}
