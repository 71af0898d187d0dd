//! `vedette check-aof`: checks an append-only file offline, and cuts it before its first fault on request.

use crate::base::stdx::text::shell_line;
use crate::client::{Failure, confirm, print_result};
use crate::io::disk::claim::Claim;
use crate::io::process::clock;
use crate::server::io::disk::aof::Folder;
use crate::server::io::disk::aof::check::check;
use crate::server::io::disk::aof::manifest::{Manifest, Part};
use crate::server::io::disk::aof::read::Cut;
use crate::server::io::disk::aof::repair::repair;
use std::path::{Path, PathBuf};

#[derive(clap::Args)]
pub(super) struct CheckAofOptions {
    /// The AOF directory, its manifest, or the single file of Redis 6 or earlier
    path: PathBuf,
    /// Discard everything from the first fault on, and keep the original files in damaged-TIME
    #[arg(long)]
    fix: bool,
    /// Do not ask for confirmation
    #[arg(long, short, requires = "fix")]
    yes: bool,
    /// Print the result as JSON
    #[arg(long)]
    json: bool,
}

#[derive(serde::Serialize)]
struct Report {
    valid: bool,
    bytes: u64,
    base_keys: usize,
    commands: u64,
    checksum_mismatch: bool,
    fault: Option<String>,
    /// What a repair discards or has discarded. `None` if none is needed or possible.
    discarded_bytes: Option<u64>,
    /// Set after a repair.
    original: Option<String>,
}

pub(super) fn run(options: &CheckAofOptions) -> Result<(), Failure> {
    let (folder, manifest) = locate(&options.path)?;
    let has_manifest = folder.manifest_path().exists();
    let _lock = if options.fix && has_manifest { Some(lock(&folder)?) } else { None };
    // A server may have rewritten the AOF before it released the lock.
    let mut manifest = folder.manifest().map_err(Failure::new)?.unwrap_or(manifest);
    let mut findings = check(&folder, &manifest, clock::now());
    let fault = findings.fault.as_ref().map(ToString::to_string);
    let repairable = findings.fault.as_ref().and_then(|fault| Some((fault.path.clone(), fault.cut?)));
    let discarded_bytes = repairable.as_ref().map(|(_, cut)| discarded_bytes(&folder, &manifest, *cut));
    let (bytes, mut original) = (folder.bytes_of(&manifest), None);
    if options.fix
        && let Some(((path, cut), lost)) = repairable.zip(discarded_bytes)
    {
        if !options.yes {
            let action = format!("discard the last {lost} of {bytes} bytes");
            confirm::ask(&action, &action)?;
        }
        let keep_in = folder.dir().parent().filter(|_| has_manifest).unwrap_or(folder.dir());
        let kept = repair(&folder, &manifest, &path, cut, keep_in).map_err(|error| {
            Failure::new(format!(
                "{} cannot be repaired ({error}); free space, or run this as the file's owner",
                path.display()
            ))
        })?;
        original = Some(kept.display().to_string());
        manifest = folder.manifest().map_err(Failure::new)?.unwrap_or(manifest);
        findings = check(&folder, &manifest, clock::now());
    }
    let report = Report {
        valid: findings.fault.is_none() && !findings.has_wrong_checksum,
        bytes,
        base_keys: findings.base_keys,
        commands: findings.commands,
        checksum_mismatch: findings.has_wrong_checksum,
        fault,
        discarded_bytes,
        original,
    };
    print_result(options.json, &report, report.text(&options.path))?;
    if report.valid { Ok(()) } else { Err(Failure::silent(1)) }
}

impl Report {
    fn text(&self, path: &Path) -> String {
        let Report { bytes, base_keys, commands, .. } = self;
        let mut lines = Vec::new();
        if let Some(fault) = &self.fault {
            lines.push(fault.clone());
            lines.push(match (self.discarded_bytes, &self.original) {
                (Some(lost), Some(original)) => format!(
                    "Discarded the last {lost} of {bytes} bytes. The original files are in {original}."
                ),
                (Some(lost), None) => format!(
                    "To discard the last {lost} of {bytes} bytes, stop the server and run `{}`.",
                    shell_line(["vedette", "check-aof", "--fix", &path.display().to_string()])
                ),
                (None, _) => {
                    "Cutting the file does not help. Remove the cause, or restore a good copy.".to_owned()
                }
            });
        }
        if self.checksum_mismatch {
            lines.push(
                "The commands do not match their checksums. The server loads them, but unless you edited the file, \
                 values are damaged: restore a good copy. BGREWRITEAOF accepts the data as it is.".to_owned(),
            );
        }
        if self.valid {
            lines.push(format!(
                "The AOF is valid: {base_keys} keys in its snapshot, and {commands} commands."
            ));
        }
        lines.join("\n") + "\n"
    }
}

/// A file of a multi-part AOF stands for the whole, because cutting it alone could leave a gap.
fn locate(given: &Path) -> Result<(Folder, Manifest), Failure> {
    let unreadable = |error| {
        Failure::usage(format!(
            "{} cannot be read ({error}); give the path of the AOF directory",
            given.display()
        ))
    };
    // Symbolic links are not resolved, because the server derives the name of its lock from the link.
    let is_dir = given.metadata().map_err(unreadable)?.is_dir();
    let path: PathBuf = std::path::absolute(given).map_err(unreadable)?.components().collect();
    let dir = path.parent().filter(|_| !is_dir).unwrap_or(&path);
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let mut folders = Vec::new();
    for entry in dir.read_dir().map_err(unreadable)? {
        let file = entry.map_err(unreadable)?.file_name();
        if let Some(stem) = file.to_string_lossy().strip_suffix(".manifest") {
            let folder = Folder::new(dir.to_owned(), stem);
            let lists_file = match folder.manifest() {
                Ok(Some(manifest)) => folder.paths(&manifest).contains(&path),
                _ => name.starts_with(stem),
            };
            folders.extend((is_dir || lists_file).then_some(folder));
        }
    }
    match folders.as_slice() {
        [] if !is_dir => {
            let base = Part { name: name.to_string(), seq: 1 };
            Ok((Folder::new(dir.to_owned(), &name), Manifest { base: Some(base), ..Manifest::default() }))
        }
        [folder] => Ok((folder.clone(), folder.manifest().map_err(Failure::new)?.unwrap_or_default())),
        _ => Err(Failure::usage(format!(
            "{} has {} AOF manifests; give the path of one",
            dir.display(),
            folders.len()
        ))),
    }
}

fn lock(folder: &Folder) -> Result<Claim, Failure> {
    let path = folder.lock_path();
    let claim = Claim::take(&path).map_err(|error| {
        Failure::new(format!("{} cannot be locked ({error}); run this as the server's user", path.display()))
    })?;
    claim.ok_or_else(|| Failure::new("a running server uses this AOF; stop it first"))
}

fn discarded_bytes(folder: &Folder, manifest: &Manifest, cut: Cut) -> u64 {
    let affected = manifest.parts().skip(manifest.parts().count() - cut.later_files - 1);
    let sizes = affected.map(|part| folder.path(&part.name).metadata().map_or(0, |file| file.len()));
    sizes.sum::<u64>().saturating_sub(cut.intact_bytes)
}
