//! Implements `pidfile`: a file that holds the process ID while the process runs.

use std::path::PathBuf;

/// Removes the file when dropped.
pub(crate) struct PidFile(PathBuf);

impl PidFile {
    /// Writes the file. As in Redis, an error is not fatal; its message includes the remedy.
    pub(crate) fn write(path: PathBuf) -> Result<PidFile, String> {
        let text = format!("{}\n", std::process::id());
        std::fs::write(&path, text).map_err(|error| {
            format!(
                "pidfile '{}' cannot be written ({error}); create its directory, give this user access, or leave the directive out",
                path.display()
            )
        })?;
        Ok(PidFile(path))
    }
}

impl Drop for PidFile {
    fn drop(&mut self) {
        // Leave the file alone if another process has overwritten it.
        let own = std::process::id().to_string();
        if std::fs::read_to_string(&self.0).is_ok_and(|text| text.trim() == own) {
            let _ = std::fs::remove_file(&self.0);
        }
    }
}
