//! Pastes the README's shell blocks in order. A network namespace keeps the default ports free.

use crate::support::{external, require, vedette};
use std::fs;
use std::os::unix::fs::symlink;

const README: &str = include_str!("../../README.md");

/// `cargo run` starts the binary that is already built, and `cargo test` is left to `.ci/run`. The first block stays in the foreground of its terminal.
const TERMINALS: &str = r#"
ip link set lo up
cargo() { [ "$*" = test ] || { [ "$1 $2" = "run --" ] && exec target/debug/vedette "${@:3}"; }; }
export -f cargo
await() {
    SECONDS=0
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt 60 ] || { echo "never succeeded: $*"; exit 1; }
        sleep 0.2
    done
}
(eval "$1") >up.log 2>&1 &
up=$!
trap 'cat up.log; kill $up; wait $up' EXIT
await grep 'Ctrl-C stops' up.log
for block in "${@:2}"; do
    await target/debug/vedette status
    bash -e -o pipefail -c "$block"$'\nwait'
done
"#;

fn blocks(language: &str) -> Vec<&'static str> {
    README.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix(language)).collect()
}

#[test]
fn every_block_works_when_pasted_in_order() {
    require(&["bash", "ip", "redis-cli"]);
    let (commands, samples) = (blocks("sh\n"), blocks("text\n"));
    assert_eq!(commands.len() + samples.len(), blocks("").len(), "each block is `sh` or `text`");
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir_all(dir.path().join("target/debug")).unwrap();
    symlink(vedette(), dir.path().join("target/debug/vedette")).unwrap();
    let output = external("unshare")
        .args(["--map-root-user", "--net", "bash", "-e", "-c", TERMINALS, "bash"])
        .args(commands)
        .current_dir(dir.path())
        // Makes redis-cli print as on a terminal.
        .env("FAKETTY", "1")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{text}");

    let counted = text.lines().filter_map(|line| line.strip_prefix("(integer) ")?.parse::<u32>().ok());
    assert!(counted.eq(1..=20), "{text}");
    for line in samples.concat().lines().chain(["the master is now", "http://127.0.0.1:26380/"]) {
        assert!(text.contains(line), "'{line}' was not printed:\n{text}");
    }
    assert_eq!(text.contains("use `cargo build --release`"), cfg!(debug_assertions), "{text}");
}
