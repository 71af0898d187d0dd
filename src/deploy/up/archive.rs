//! The archiver of a local fleet.

use crate::base::model::archive_status::ArchiveState;
use crate::base::model::status::Status;
use crate::client::Failure;
use crate::deploy::local_fleet::plan::{HOST, Node, Plan};
use std::path::Path;

pub(in crate::deploy) const PROCESS: &str = "archiver";

/// Creates the directory and returns its URL.
pub(in crate::deploy) fn prepare(directory: &Path) -> Result<String, Failure> {
    if directory.to_string_lossy().contains("://") {
        return Err(Failure::usage(
            "--archive takes a directory; for a URL, start `vedette archive run` yourself",
        ));
    }
    let path =
        std::fs::create_dir_all(directory).and_then(|()| directory.canonicalize()).map_err(|error| {
            Failure::usage(format!("cannot use {} for --archive: {error}", directory.display()))
        })?;
    Ok(format!("file://{}", path.display()))
}

pub(in crate::deploy) fn node(plan: &Plan) -> Option<Node> {
    let mut argv =
        Vec::from(["archive", "run", plan.name(), "--to", plan.archive.as_deref()?].map(str::to_owned));
    argv.extend(
        plan.sentinels.iter().flat_map(|ports| ["--sentinel".to_owned(), format!("{HOST}:{}", ports.port)]),
    );
    Some(Node { name: PROCESS.to_owned(), port: 0, argv })
}

/// True for a fleet without an archive. The state alone could be left from the previous run.
pub(in crate::deploy) fn is_ready(plan: &Plan, status: &Status) -> bool {
    plan.archive.is_none()
        || status.archives.iter().any(|archive| archive.state == ArchiveState::Ok && archive.age_ms.is_some())
}
