//! Input past a limit is refused with the limit's name, and docs/reference/limits.md lists the limits.

mod files;
mod groups;
mod manual;
mod templates;

use std::ops::Range;
use std::path::Path;

/// The start of a sentinel.yaml for a fleet of one.
fn head(dir: &Path, port: u16) -> String {
    let home = dir.join("home");
    format!(
        "id: 1\nport: {port}\ndir: {}\npeers: [{{ id: 1, address: '127.0.0.1:{port}' }}]\n",
        home.display()
    )
}

/// A distinct loopback address for each group.
fn host(group: usize) -> String {
    format!("127.9.{}.{}", group / 250, group % 250 + 1)
}

fn masters(groups: Range<usize>, port: u16) -> String {
    let line = |n| format!("  - {{ name: g{n}, address: '{}:{port}', quorum: 1 }}\n", host(n));
    format!("masters:\n{}", groups.map(line).collect::<String>())
}
