//! The archiver of a local fleet.

use crate::archive::io::store::Location;
use crate::base::model::archive_status::ArchiveState;
use crate::base::model::status::Status;
use crate::client::Failure;
use crate::deploy::local_fleet::plan::{HOST, Node, Plan};
use std::path::Path;

pub(in crate::deploy) const PROCESS: &str = "archiver";

/// Returns the URL for a path or URL. Creates the directory of a local archive.
pub(in crate::deploy) fn prepare(location: &Path) -> Result<String, Failure> {
    let url = location.to_str().filter(|text| Location::is_url(text));
    let parsed = url.map(str::parse::<Location>).transpose();
    let directory = match parsed.map_err(|why| Failure::usage(format!("--archive: {why}")))? {
        None => location.to_owned(),
        Some(Location::Directory(directory)) => directory,
        Some(bucket) => return Ok(bucket.to_string()),
    };
    let path =
        std::fs::create_dir_all(&directory).and_then(|()| directory.canonicalize()).map_err(|error| {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_is_a_path_or_a_url() {
        let dir = tempfile::tempdir().unwrap();
        let url = prepare(&dir.path().join("archive")).unwrap();
        assert_eq!(prepare(Path::new(&url)).unwrap(), url);
        assert_eq!(prepare(Path::new("s3://bucket/prefix")).unwrap(), "s3://bucket/prefix");
        assert!(prepare(Path::new("ftp://host/path")).unwrap_err().message.contains("not supported"));
    }
}
