//! Unmaps the pages of the executable that only start-up needed.
//!
//! Each page fault maps up to 2 MiB around it, so parsing arguments and opening the log make most of the
//! executable resident, including the data server. Unmapped pages stay in the page cache, which reclaims them
//! before mapped ones, and are mapped again on use.

#![allow(unsafe_code, reason = "calls madvise")]

use super::mappings;
use rustix::mm::{Advice, madvise};
use std::ops::Range;
use std::time::Duration;

/// Covers the first election and the first contact with the servers.
const START_UP_TIME: Duration = Duration::from_secs(10);

pub(crate) async fn release_after_start() {
    tokio::time::sleep(START_UP_TIME).await;
    release();
}

/// A failure is harmless: the pages stay mapped.
fn release() {
    let Some(code) = own_code() else { return };
    // SAFETY: the range is a read-only mapping of a file, so the next access reads the same bytes from it.
    let _ =
        unsafe { madvise(std::ptr::without_provenance_mut(code.start), code.len(), Advice::LinuxDontNeed) };
}

/// The mapping that holds this program's code, unless it is writable or has no file behind it.
fn own_code() -> Option<Range<usize>> {
    let inside = (release as *const ()).addr();
    let maps = std::fs::read_to_string(mappings::PATH).ok()?;
    let code = mappings::parse(&maps).find(|mapping| mapping.range.contains(&inside))?;
    (code.permissions == "r-xp" && code.has_file).then_some(code.range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_code_is_found_and_runs_after_its_release() {
        let code = own_code().unwrap();
        release();
        assert_eq!(own_code(), Some(code));
    }
}
