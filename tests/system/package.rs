//! The packaged crate must build. `python3 -m tests.lab package` tests the Debian package and real installations.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

#[test]
fn the_crate_contains_every_file_that_its_source_includes() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).canonicalize().unwrap();
    let output = Command::new(env!("CARGO"))
        .args(["package", "--list", "--allow-dirty", "--offline"])
        .current_dir(&root)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let listing = String::from_utf8(output.stdout).unwrap();
    let packaged: BTreeSet<&Path> = listing.lines().map(Path::new).collect();
    assert!(packaged.contains(Path::new("src/main.rs")) && packaged.contains(Path::new("Cargo.lock")));
    let mut included = 0;
    for source in
        packaged.iter().filter(|path| path.starts_with("src") && path.extension() == Some("rs".as_ref()))
    {
        let text = std::fs::read_to_string(root.join(source)).unwrap();
        for argument in ["include_str!(", "include_bytes!("].iter().flat_map(|call| text.split(call).skip(1))
        {
            let name = argument.split('"').nth(1).unwrap();
            let path = match argument.trim_start().starts_with('"') {
                true => root.join(source).parent().unwrap().join(name),
                // concat!(env!("CARGO_MANIFEST_DIR"), "/path")
                false => root.join(argument.split('"').nth(3).unwrap().trim_start_matches('/')),
            };
            let path = path.canonicalize().unwrap();
            let is_packaged = packaged.contains(path.strip_prefix(&root).unwrap());
            assert!(is_packaged, "{} includes {}, which is not packaged", source.display(), path.display());
            included += 1;
        }
    }
    assert!(included > 0, "no included file was found");
}
