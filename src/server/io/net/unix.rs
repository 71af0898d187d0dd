//! A Unix socket listener for local clients.
//!
//! No client can connect before the file has its permissions. A file that is not a socket, or a socket with a
//! live listener, is never replaced. On drop, the file is removed only if this listener created it.

use super::io_threads::{Accepted, IoThreads};
use super::service::Service;
use socket2::{Domain, SockAddr, Socket, Type};
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UnixListener;

/// Delay after an accept fails for lack of file descriptors or memory.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// A listener created by [`bind`]. Dropping it removes the socket file.
#[derive(Debug)]
pub(crate) struct Bound {
    pub listener: std::os::unix::net::UnixListener,
    pub file: SocketFile,
}

/// A socket file that is removed on drop, unless it has been replaced.
#[derive(Debug)]
pub(crate) struct SocketFile {
    pub path: PathBuf,
    /// Device and inode.
    file_id: Option<(u64, u64)>,
}

impl SocketFile {
    fn new(path: &Path) -> Self {
        SocketFile { path: path.to_owned(), file_id: identity(path) }
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if self.file_id.is_some() && identity(&self.path) == self.file_id {
            // A leftover file is harmless: the next start detects that it has no listener.
            let _ = fs::remove_file(&self.path);
        }
    }
}

fn identity(path: &Path) -> Option<(u64, u64)> {
    fs::symlink_metadata(path).ok().map(|meta| (meta.dev(), meta.ino()))
}

fn group_id(group: &str) -> Result<u32, String> {
    let groups = fs::read("/etc/group").unwrap_or_default();
    let listed = String::from_utf8_lossy(&groups).lines().find_map(|line| {
        let mut fields = line.split(':');
        fields.next().filter(|name| *name == group)?;
        fields.nth(1)?.parse().ok()
    });
    listed.or_else(|| group.parse().ok()).ok_or_else(|| {
        format!(
            "unixsocketgroup: '{group}' is not in /etc/group; correct the name, or give the group's number"
        )
    })
}

/// Listens at `path`. `mode` sets the file's permissions, and `None` leaves them to the umask. `group` is the name or
/// number of the file's group. The error message names the path and says how to fix the problem.
pub(crate) fn bind(
    path: &Path,
    mode: Option<u32>,
    group: Option<&str>,
    backlog: u32,
) -> Result<Bound, String> {
    let group_id = group.map(group_id).transpose()?;
    let fail = |what: &str| format!("unixsocket '{}': {what}", path.display());
    if path.as_os_str().is_empty() {
        return Err(fail("the path is empty"));
    }
    let address = SockAddr::unix(path).map_err(|error| fail(&format!("{error}; choose a shorter path")))?;
    let make = || -> io::Result<Bound> {
        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.bind(&address)?;
        let file = SocketFile::new(path);
        if group_id.is_some() {
            std::os::unix::fs::lchown(path, None, group_id).map_err(|error| {
                io::Error::other(format!("this user must be a member of unixsocketgroup: {error}"))
            })?;
        }
        if let Some(mode) = mode {
            fs::set_permissions(path, Permissions::from_mode(mode))?;
        }
        socket.listen(i32::try_from(backlog).unwrap_or(i32::MAX))?;
        socket.set_nonblocking(true)?;
        Ok(Bound { listener: socket.into(), file })
    };
    let made = match make() {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            remove_abandoned(path).map_err(|why| fail(&why))?;
            make()
        }
        made => made,
    };
    made.map_err(|error| {
        fail(&format!("cannot listen there ({error}); its directory must exist and be writable by this user"))
    })
}

/// Removes a socket file left by a killed process.
fn remove_abandoned(path: &Path) -> Result<(), String> {
    let kind = fs::symlink_metadata(path).map(|meta| meta.file_type());
    if !kind.is_ok_and(|kind| kind.is_socket()) {
        return Err("the file exists and is not a socket; move it away, or choose another path".into());
    }
    match std::os::unix::net::UnixStream::connect(path) {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => {
            fs::remove_file(path).map_err(|error| format!("an abandoned socket cannot be removed: {error}"))
        }
        _ => Err("another process listens there; stop it, or choose another path".into()),
    }
}

/// Accepts connections indefinitely.
pub(crate) async fn accept(
    listener: std::os::unix::net::UnixListener,
    path: Arc<str>,
    threads: Arc<IoThreads>,
    service: Arc<impl Service>,
) -> io::Error {
    let listener = match UnixListener::from_std(listener) {
        Ok(listener) => listener,
        Err(error) => return error,
    };
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                if let Ok(stream) = stream.into_std() {
                    threads.serve(Accepted::Unix(stream, path.clone()));
                }
            }
            Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
            Err(error) => {
                service.cannot_accept(&error);
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixStream;

    #[test]
    fn socket_is_replaced_only_without_a_listener() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data.sock");
        let bound = bind(&path, Some(0o700), None, 16).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
        UnixStream::connect(&path).unwrap();
        assert!(bind(&path, None, None, 16).unwrap_err().contains("another process listens"));
        drop(bound);
        assert!(!path.exists(), "removed by its owner");

        // A socket file left by a killed process.
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        assert!(path.exists());
        let bound = bind(&path, None, None, 16).unwrap();
        UnixStream::connect(&path).unwrap();
        // Replace the socket with an unrelated file.
        fs::remove_file(&path).unwrap();
        fs::write(&path, b"a text").unwrap();
        drop(bound);
        assert!(path.exists());
        assert!(bind(&path, None, None, 16).unwrap_err().contains("not a socket"));
        assert!(bind(&dir.path().join("none/data.sock"), None, None, 16).unwrap_err().contains("directory"));
        assert!(bind(&dir.path().join("x".repeat(200)), None, None, 16).unwrap_err().contains("shorter"));
    }
}
