//! Reduces RSS by unmapping the code and constant pages that only start-up needed. The kernel maps 16 pages
//! for each page touched, and start-up touches most of the binary, while an idle sentinel needs little of it.
//!
//! Only unmodified pages of the executable are dropped. They come back from the page cache at the cost of a
//! page fault.

use rustix::mm::{Advice, madvise};
use std::ffi::c_void;
use std::ops::Range;

/// Drops the mapped pages of this program's text and constants.
pub(crate) fn release_code_pages() {
    let Ok(program) = std::fs::read_link("/proc/self/exe") else { return };
    let Ok(maps) = std::fs::read_to_string("/proc/self/maps") else { return };
    let Some(program) = program.to_str() else { return };
    for range in maps.lines().filter_map(|line| releasable_range(line, program)) {
        // SAFETY: the range is a never-writable mapping of the executable, which cannot be modified while it
        // runs (ETXTBSY), so dropped pages are read back unchanged.
        let _ = unsafe { madvise(range.start as *mut c_void, range.len(), Advice::LinuxDontNeed) };
    }
}

/// Parses a line of `/proc/self/maps` (proc(5)). Returns the range if it maps the text of `program` or the
/// constants before the text. The read-only mappings after the text hold relocated tables, which were written
/// at load time and must be kept.
fn releasable_range(line: &str, program: &str) -> Option<Range<usize>> {
    let mut fields = line.split_ascii_whitespace();
    let (start, end) = fields.next()?.split_once('-')?;
    let (permissions, offset) = (fields.next()?, fields.next()?);
    let constants = permissions == "r--p" && offset.bytes().all(|digit| digit == b'0');
    if !(permissions == "r-xp" || constants) || fields.nth(2)? != program {
        return None;
    }
    let address = |word| usize::from_str_radix(word, 16).ok();
    Some(address(start)?..address(end)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_text_and_constants_are_released() {
        let line = |permissions, path| format!("5600-5700 {permissions} 00001000 fd:00 42   {path}");
        assert_eq!(
            releasable_range(&line("r-xp", "/usr/bin/vedette"), "/usr/bin/vedette"),
            Some(0x5600..0x5700)
        );
        assert_eq!(releasable_range(&line("rw-p", "/usr/bin/vedette"), "/usr/bin/vedette"), None);
        assert_eq!(
            releasable_range(&line("r--p", "/usr/bin/vedette"), "/usr/bin/vedette"),
            None,
            "relocated tables"
        );
        let first = "5600-5700 r--p 00000000 fd:00 42   /usr/bin/vedette";
        assert_eq!(releasable_range(first, "/usr/bin/vedette"), Some(0x5600..0x5700));
        assert_eq!(releasable_range(&line("r-xp", "/lib/libc.so.6"), "/usr/bin/vedette"), None);
        assert_eq!(releasable_range("5600-5700 r-xp 00000000 00:00 0", "/usr/bin/vedette"), None);
    }

    /// Of the mapping of the text of this program, in KiB (proc(5), smaps).
    fn resident_kib() -> u64 {
        let program = std::fs::read_link("/proc/self/exe").unwrap();
        let smaps = std::fs::read_to_string("/proc/self/smaps").unwrap();
        let mut lines =
            smaps.lines().skip_while(|line| releasable_range(line, program.to_str().unwrap()).is_none());
        let rss = lines.find_map(|line| line.strip_prefix("Rss:")).unwrap();
        rss.trim().strip_suffix(" kB").unwrap().trim().parse().unwrap()
    }

    /// Other tests run meanwhile and touch text of their own, hence more than one try.
    #[test]
    fn releasing_code_pages_reduces_rss() {
        let shrank = || {
            let before = resident_kib();
            release_code_pages();
            resident_kib() < before
        };
        assert!((0..20).any(|_| shrank()));
    }
}
