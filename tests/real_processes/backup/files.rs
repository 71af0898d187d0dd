//! Verification without servers.

use super::Operator;
use vedette::base::model::cluster::SlotSet;
use vedette::data::backup::{self, Manifest, Snapshot};

const RDB: &[u8] = include_bytes!("../../quick/fuzz/corpus/backups/group");
pub const ARCHIVE: &[u8] = include_bytes!("../../quick/fuzz/corpus/backups/cluster");

fn verify(bytes: &[u8]) -> Result<u64, String> {
    let contents = backup::read(bytes, &mut |_| Ok(())).map_err(|error| error.to_string())?;
    Ok(contents.snapshots.iter().map(Snapshot::keys).sum())
}

fn copy(from: &[u8], slots: &str) -> (Snapshot, Vec<u8>) {
    let mut file = Vec::new();
    (backup::copy_snapshot(from, Some(&slots.parse().unwrap()), &mut file, || ()).unwrap(), file)
}

fn replaced(bytes: &[u8], old: &str, new: &str) -> Vec<u8> {
    let at = bytes.windows(old.len()).position(|window| window == old.as_bytes()).unwrap();
    [&bytes[..at], new.as_bytes(), &bytes[at + old.len()..]].concat()
}

#[test]
fn every_truncation_and_changed_byte_of_an_rdb_is_detected() {
    assert_eq!(verify(RDB), Ok(6));
    for at in 0..RDB.len() {
        assert!(verify(&RDB[..at]).is_err(), "truncated at {at}");
        let mut changed = RDB.to_vec();
        changed[at] ^= 0x10;
        assert!(verify(&changed).is_err(), "changed at {at}");
    }
    assert!(verify(&[RDB, b"*1\r\n$4\r\nPING\r\n"].concat()).unwrap_err().contains("follows the end"));
    // As written by `redis-cli --rdb -`.
    assert_eq!(verify(&[RDB, &[b'a'; 40]].concat()), Ok(6));
}

#[test]
fn a_database_that_no_server_can_have_is_refused() {
    let file =
        |db: u32| [&b"REDIS0010\xfe\x80"[..], &db.to_be_bytes(), b"\0\x01k\x01v\xff", &[0; 8]].concat();
    assert_eq!(verify(&file(100_000)), Ok(1));
    assert!(verify(&file(4_000_000_000)).unwrap_err().contains("database 4000000000"));
}

#[test]
fn a_large_collection_is_verified_in_about_its_own_size() {
    use std::io::Write;
    use std::process::{Command, Stdio};
    const MEMBERS: u32 = 1_500_000;
    let mut command = Command::new(env!("CARGO_BIN_EXE_vedette"));
    command.args(["backup", "verify", "-"]).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut child = command.spawn().unwrap();
    let (mut input, status) = (child.stdin.take().unwrap(), format!("/proc/{}/status", child.id()));
    let mut peak_bytes_after = |bytes: &[u8]| {
        // The pipe holds less than this string, so the bytes before it have been read.
        let string = [&b"\0\x01k\x80"[..], &1_000_000_u32.to_be_bytes(), &vec![0; 1_000_000]].concat();
        input.write_all(&[bytes, &string].concat()).unwrap();
        let status = std::fs::read_to_string(&status).unwrap();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        peak.trim().trim_end_matches(" kB").parse::<usize>().unwrap() * 1024
    };
    let mut set = [&b"\x02\x01s\x80"[..], &MEMBERS.to_be_bytes()].concat();
    (0..MEMBERS).for_each(|number| write!(set, "\x08m{number:07}").unwrap());
    let before = peak_bytes_after(b"REDIS0010");
    let growth = peak_bytes_after(&set) - before;
    input.write_all(b"\xff\0\0\0\0\0\0\0\0").unwrap();
    drop(input);
    assert!(child.wait().unwrap().success());
    assert!(growth < 3 * set.len(), "{growth} bytes for {}", set.len());
}

#[test]
fn copy_drops_foreign_keys_and_adds_a_checksum() {
    let without_checksum = [&RDB[..RDB.len() - 8], &[0; 8]].concat();
    assert_eq!(copy(&without_checksum, "0-16383").1, RDB);
    let ((low, low_file), (high, high_file)) = (copy(RDB, "0-8000"), copy(RDB, "8001-16383"));
    assert!(low.keys() > 0 && low.keys() == high.foreign_keys && low.keys() + high.keys() == 6);
    assert_eq!((verify(&low_file), verify(&high_file)), (Ok(low.keys()), Ok(high.keys())));
}

#[test]
fn archive_must_match_its_manifest() {
    assert_eq!(verify(ARCHIVE), Ok(6));
    // The last 1024 bytes are the empty blocks that end a tar archive.
    for at in (0..ARCHIVE.len() - 1024).step_by(7) {
        assert!(verify(&ARCHIVE[..at]).is_err(), "truncated at {at}");
    }
    for (old, new, message) in [
        ("\"version\": 1", "\"version\": 2", "upgrade Vedette"),
        ("0-8000", "0-8001", "lists slot 8001 twice"),
        ("0-8000", "1-8000", "lacks slot 0"),
        ("\"2.rdb\"", "\"3.rdb\"", "in place of 3.rdb"),
        ("greeting", "greetinG", ".rdb: "),
    ] {
        let error = verify(&replaced(ARCHIVE, old, new)).unwrap_err();
        assert!(error.contains(message), "{new}: {error}");
    }
    let ((low, low_file), (high, high_file)) = (copy(RDB, "0-8000"), copy(RDB, "8001-16383"));
    let (mut manifest, mut archive) = (Manifest::new("swapped", 0), Vec::new());
    manifest.add_shard("a", &SlotSet::range(8001, 16383), &low);
    manifest.add_shard("b", &SlotSet::range(0, 8000), &high);
    backup::write_archive(&mut archive, &manifest, [&low_file[..], &high_file[..]]).unwrap();
    assert!(verify(&archive).unwrap_err().contains("keys outside its slots"));
}

#[test]
fn verify_reads_files_and_standard_input_without_a_sentinel() {
    let dir = tempfile::tempdir().unwrap();
    let operator = Operator { dir: dir.path(), sentinel: crate::support::free_port() };
    std::fs::write(dir.path().join("good"), ARCHIVE).unwrap();
    let report = operator.ok("backup --verify good --json").json();
    assert_eq!((&report["keys"], &report["shards"][1]["slots"]), (&6.into(), &"8001-16383".into()));
    assert!(
        operator.run("backup --verify -", RDB).stdout.contains("standard input is a valid backup: 6 keys")
    );
    let ended = operator.run("backup --verify -", b"\x28\xb5\x2f\xfd....");
    assert!(ended.code == Some(1) && ended.stderr.contains("zstd -dc"), "{ended:?}");
    operator.fails("backup --verify missing", 2, "cannot read missing");
    assert_eq!(operator.ok("backup verify good --json").json(), report);
    assert!(operator.run("backup verify -", RDB).stdout.contains("is a valid backup"));
    operator.fails("backup mymaster good", 2, "give --output FILE");
    // Here `verify` is the name of a group.
    operator.fails("backup verify -o good --force", 1, "no sentinel");
    operator.fails("backup -o good", 2, "add --force");
    operator.fails("restore mymaster good", 2, "add --yes");
    operator.fails("backup -o good --force", 1, "no sentinel");
    assert_eq!(std::fs::read(dir.path().join("good")).unwrap(), ARCHIVE);
    assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 1, "a temporary file is left");
}
