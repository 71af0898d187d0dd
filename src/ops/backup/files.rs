//! The input, the output and temporary files. All files that are created have mode 0600.

use crate::client::Failure;
use crate::io::disk::pending_file::{PendingFile, directory_of, sync_directory_of};
use std::fs::{self, File};
use std::io::{self, ErrorKind, IsTerminal, Read, Seek, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

const COPY_BUFFER_BYTES: usize = 64 * 1024;

pub(crate) fn is_standard_stream(path: &Path) -> bool {
    path.as_os_str() == "-"
}

#[derive(clap::Args, Clone, Debug, Default)]
pub(crate) struct TemporaryOptions {
    /// Directory for temporary files [default: $TMPDIR, or /var/tmp]
    #[arg(long, value_name = "DIR")]
    temp_dir: Option<PathBuf>,
}

impl TemporaryOptions {
    /// The default is not /tmp, which is often in memory.
    pub(crate) fn directory(&self) -> PathBuf {
        let variable = std::env::var_os("TMPDIR").filter(|path| !path.is_empty()).map(PathBuf::from);
        self.temp_dir.clone().or(variable).unwrap_or_else(|| "/var/tmp".into())
    }
}

fn create_temporary(directory: &Path) -> io::Result<(File, PendingFile)> {
    let path = directory.join(format!(".vedette-backup-{:016x}.tmp", fastrand::u64(..)));
    if let Some(created) = PendingFile::create_unnamed(path.clone()) {
        return Ok(created);
    }
    PendingFile::create(path, File::options().read(true).write(true).create_new(true).mode(0o600))
}

/// A file without a name, which disappears however the process ends.
fn create_spool(directory: &Path) -> io::Result<File> {
    let (file, mut temporary) = create_temporary(directory)?;
    temporary.remove().map(|()| file)
}

pub(crate) struct Input {
    /// For messages.
    pub(crate) name: String,
    pub(crate) file: File,
    /// `None` if the input is a stream, which can be read only once.
    pub(crate) bytes: Option<u64>,
}

impl Input {
    pub(crate) fn open(path: &Path) -> Result<Self, Failure> {
        let is_stream = is_standard_stream(path);
        let name = if is_stream { "standard input".to_owned() } else { path.display().to_string() };
        let unreadable = |error: io::Error| Failure::usage(format!("cannot read {name}: {error}"));
        let file = if is_stream {
            io::stdin().as_fd().try_clone_to_owned().map(File::from)
        } else {
            File::open(path)
        };
        let file = file.map_err(unreadable)?;
        let metadata = file.metadata().map_err(unreadable)?;
        if file.is_terminal() || metadata.is_dir() {
            return Err(Failure::usage(format!(
                "{name} is not a file or a pipe; give the backup file, or an archive as file:///path"
            )));
        }
        Ok(Input { name, file, bytes: (metadata.is_file() && !is_stream).then_some(metadata.len()) })
    }

    /// Copies a stream to a temporary file, so that it can be read again.
    pub(crate) fn spool(name: &str, mut from: impl Read, directory: &Path) -> Result<Self, Failure> {
        let unwritable = |error: io::Error| {
            Failure::new(format!(
                "cannot copy {name} to {}: {error}; give a --temp-dir or TMPDIR with room for the backup",
                directory.display()
            ))
        };
        let (mut file, mut buffer) =
            (create_spool(directory).map_err(unwritable)?, vec![0; COPY_BUFFER_BYTES]);
        loop {
            match from.read(&mut buffer) {
                Ok(0) => {
                    return Ok(Input { name: name.to_owned(), bytes: Some(file.stream_position()?), file });
                }
                Ok(count) => file.write_all(&buffer[..count]).map_err(unwritable)?,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(Failure::new(format!("cannot read {name}: {error}"))),
            }
        }
    }

    /// Another handle, at the start unless the input is a stream.
    pub(crate) fn rewound(&self) -> io::Result<File> {
        let mut file = self.file.try_clone()?;
        if self.bytes.is_some() {
            file.rewind()?;
        }
        Ok(file)
    }
}

/// A regular file gets its name only in [`Output::commit`]. A pipe or device is written directly.
pub(crate) struct Output {
    /// For messages.
    pub(crate) name: String,
    file: File,
    pending: Option<Pending>,
    has_data: bool,
}

struct Pending {
    temporary: PendingFile,
    target: PathBuf,
    may_replace: bool,
}

impl Output {
    pub(crate) fn create(path: &Path, may_replace: bool) -> Result<Self, Failure> {
        // These names lead to an existing file if the shell has redirected the output.
        let aliases = ["/dev/stdout", "/dev/fd/1", "/proc/self/fd/1"].map(Path::new);
        let is_stream = is_standard_stream(path) || aliases.contains(&path);
        let name = if is_stream { "standard output".to_owned() } else { path.display().to_string() };
        let unwritable = |error: io::Error| Failure::usage(format!("cannot write {name}: {error}"));
        let (file, pending) = match fs::metadata(path) {
            _ if is_stream => (io::stdout().as_fd().try_clone_to_owned().map_err(unwritable)?.into(), None),
            Ok(metadata) if !metadata.is_file() => {
                (File::options().write(true).open(path).map_err(unwritable)?, None)
            }
            Ok(_) if !may_replace => return Err(Failure::usage(exists(&name))),
            _ if path.as_os_str().as_encoded_bytes().ends_with(b"/") => {
                return Err(Failure::usage(format!("{name} names a directory; give a file name")));
            }
            _ => {
                // A symbolic link is kept, and the file that it leads to is replaced.
                let target = fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
                let (file, temporary) = create_temporary(directory_of(&target)).map_err(unwritable)?;
                (file, Some(Pending { temporary, target, may_replace }))
            }
        };
        if file.is_terminal() {
            return Err(Failure::usage(format!("{name} is a terminal; redirect it, or give --output FILE")));
        }
        Ok(Output { name, file, pending, has_data: false })
    }

    /// Whether the backup goes where the result would be printed, under any name such as /dev/stdout.
    pub(crate) fn is_standard_output(&self) -> bool {
        let identity = |stat: rustix::fs::Stat| (stat.st_dev, stat.st_ino);
        rustix::fs::fstat(&self.file).map(identity) == rustix::fs::fstat(io::stdout()).map(identity)
    }

    /// A temporary file, by default beside the output if that is a file.
    pub(crate) fn create_spool(&self, options: &TemporaryOptions) -> Result<File, String> {
        let beside = self.pending.as_ref().filter(|_| options.temp_dir.is_none());
        let directory = beside.map_or_else(|| options.directory(), |it| directory_of(&it.target).to_owned());
        create_spool(&directory).map_err(|error| {
            format!(
                "cannot create a temporary file in {}: {error}; give another --temp-dir",
                directory.display()
            )
        })
    }

    /// Discards what was written. Returns false if that is impossible.
    pub(crate) fn reset(&mut self) -> bool {
        !self.has_data
            || (self.pending.is_some() && self.file.set_len(0).and_then(|()| self.file.rewind()).is_ok())
    }

    /// Makes the file durable and gives it its name.
    pub(crate) fn commit(self) -> Result<(), Failure> {
        let failed = |error: io::Error| match error.kind() {
            ErrorKind::AlreadyExists => Failure::new(exists(&self.name)),
            _ => Failure::new(format!("cannot write {}: {error}", self.name)),
        };
        let Some(Pending { mut temporary, target, may_replace }) = self.pending else {
            let is_file = self.file.metadata().map_err(failed)?.is_file();
            return if is_file { self.file.sync_all().map_err(failed) } else { Ok(()) };
        };
        let publish = if may_replace { PendingFile::publish } else { PendingFile::publish_new };
        publish(&mut temporary, &self.file, &target).map_err(failed)?;
        // The link count is part of the file's own metadata.
        self.file.sync_all().and_then(|()| sync_directory_of(&target)).map_err(failed)
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.has_data = true;
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

fn exists(name: &str) -> String {
    format!("{name} exists; choose another name, or add --force to replace it")
}
