//! Buckets with locks, policies or a smaller API, and directories that only look shared.

use super::s3::{assert_exports_current_data, start_group, write_random};
use super::{Archiver, Destination, Fault, Minio};
use crate::support::eventually_with_logs;
use crate::support::fleet::{Fleet, GROUP};
use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

const SHORT_RETENTION: [&str; 4] = ["--snapshot-every", "1s", "--retain", "1s"];

#[track_caller]
fn write_until(fleet: &Fleet, archiver: &Archiver, what: &str, condition: impl Fn() -> bool) {
    eventually_with_logs(
        what,
        || archiver.log(),
        || {
            fleet.write(fleet.data[0].port, &["INCR", "counter"]);
            std::thread::sleep(Duration::from_millis(200));
            condition()
        },
    );
}

#[test]
fn bucket_with_object_lock_gets_checksums_on_objects_and_parts() {
    let minio = Minio::start();
    let (archive, (_fleet, master, sentinel)) = (Destination::s3(&minio), start_group());
    write_random(master, 0..9);
    minio.set(Fault::RequireChecksum);
    let archiver = archive.archiver(GROUP, sentinel, &[]);
    archive.await_archived(&archiver);
    assert!(!archiver.log().contains("cannot write"), "{}", archiver.log());
    assert!(!minio.proxy.requests("PUT", "partNumber=2").is_empty());
    assert_exports_current_data(&archive, "", master);

    // A refused object is sent twice, so a name that occurs once had a checksum from the start.
    archive.await_archived(&archiver);
    let segments = minio.proxy.requests("PUT", "/segments/");
    assert!(segments.len() <= BTreeSet::from_iter(&segments).len() + 1, "{segments:?}");
}

#[test]
fn service_without_bulk_deletion_or_checksums_is_pruned() {
    let minio = Minio::start();
    let (archive, (fleet, _, sentinel)) = (Destination::s3(&minio), start_group());
    minio.set(Fault::BasicApi);
    let archiver = archive.archiver(GROUP, sentinel, &SHORT_RETENTION);
    write_until(&fleet, &archiver, "retention deletes a snapshot and a segment", || {
        ["/snapshots/", "/segments/"].iter().all(|kind| !minio.proxy.requests("DELETE", kind).is_empty())
    });
    assert_eq!(minio.proxy.requests("POST", "?delete").len(), 1, "the refusal is remembered");
    assert!(!archiver.log().contains("cannot delete"), "{}", archiver.log());
}

#[test]
fn lowered_retention_applies_without_a_new_snapshot() {
    let (archive, (fleet, _, sentinel)) = (Destination::directory(), start_group());
    let mut first = archive.archiver(GROUP, sentinel, &["--snapshot-every", "1s"]);
    write_until(&fleet, &first, "snapshots are stored", || {
        first.log().matches("stored a snapshot").count() >= 4
    });
    assert_eq!(first.terminate(), Some(0));
    let second = archive.archiver(GROUP, sentinel, &["--retain", "1s"]);
    write_until(&fleet, &second, "old objects are deleted", || second.log().contains("old objects with"));
}

#[test]
fn objects_that_expire_after_a_restart_are_deleted_without_a_new_snapshot() {
    let (archive, (fleet, _, sentinel)) = (Destination::directory(), start_group());
    let mut first = archive.archiver(GROUP, sentinel, &["--snapshot-every", "1s"]);
    write_until(&fleet, &first, "snapshots are stored", || {
        first.log().matches("stored a snapshot").count() >= 3
    });
    assert_eq!(first.terminate(), Some(0));
    let second = archive.archiver(GROUP, sentinel, &["--retain", "3s"]);
    write_until(&fleet, &second, "old objects are deleted", || second.log().contains("old objects with"));
}

#[test]
fn a_restart_lists_only_recent_segments() {
    let minio = Minio::start();
    let (archive, (fleet, _, sentinel)) = (Destination::s3(&minio), start_group());
    let full_listings =
        || minio.proxy.requests("GET", "segments").iter().filter(|it| !it.contains("start-after")).count();
    let uploads = || minio.proxy.requests("PUT", "/segments/").len();
    let mut archiver = archive.archiver(GROUP, sentinel, &[]);
    write_until(&fleet, &archiver, "the first snapshot applies retention", || {
        full_listings() > 0 && uploads() > 0
    });
    archiver.restart();
    let (listed, uploaded) = (full_listings(), uploads());
    write_until(&fleet, &archiver, "recording resumes", || uploads() >= uploaded + 4);
    assert_eq!(full_listings(), listed, "{}", archiver.log());
}

#[test]
fn refused_deletion_names_its_cause_and_archiving_continues() {
    let minio = Minio::start();
    let (archive, (fleet, master, sentinel)) = (Destination::s3(&minio), start_group());
    minio.set(Fault::RefuseDeletion);
    let archiver = archive.archiver(GROUP, sentinel, &SHORT_RETENTION);
    write_until(&fleet, &archiver, "the lock is logged", || {
        let log = archiver.log();
        log.contains("RetentionPolicyNotMet") && log.contains("make --retain longer than the lock")
    });
    archive.await_archived(&archiver);
    assert_exports_current_data(&archive, "", master);
}

#[test]
fn lost_response_does_not_stop_archiving_to_a_bucket_that_forbids_overwriting() {
    let minio = Minio::start();
    let (archive, (fleet, master, sentinel)) = (Destination::s3(&minio), start_group());
    minio.set(Fault::RefuseOverwrite);
    let archiver = archive.archiver(GROUP, sentinel, &[]);
    write_until(&fleet, &archiver, "a second segment is stored", || {
        BTreeSet::from_iter(minio.proxy.requests("PUT", "/segments/")).len() >= 2
    });
    archive.await_archived(&archiver);
    assert_exports_current_data(&archive, "", master);
}

#[test]
fn encryption_policy_and_glacier_have_a_remedy() {
    let minio = Minio::start();
    let (archive, (fleet, _, sentinel)) = (Destination::s3(&minio), start_group());
    minio.set(Fault::RequireEncryption);
    let archiver = archive.archiver(GROUP, sentinel, &[]);
    write_until(&fleet, &archiver, "the variable is named", || {
        archiver.log().contains("AWS_SERVER_SIDE_ENCRYPTION")
    });
    minio.set(Fault::Glacier);
    archive.await_archived(&archiver);
    archive.fails("archive export URL -o export.rdb", 1, "restore-object");
}

#[test]
fn archivers_with_one_url_and_copied_directories_both_record() {
    let (_fleet, master, sentinel) = start_group();
    // Each destination has its own working directory, so this URL is another directory for each archiver.
    let [original, copy] = [(); 2].map(|()| {
        let mut destination = Destination::directory();
        destination.url = "file:///proc/self/cwd/archive".to_owned();
        destination
    });
    let first = original.archiver(GROUP, sentinel, &[]);
    original.await_archived(&first);
    let id_file = format!("archive/.storage-id-{GROUP}");
    fs::create_dir(copy.scratch().join("archive")).unwrap();
    fs::copy(original.scratch().join(&id_file), copy.scratch().join(&id_file)).unwrap();

    let second = copy.archiver(GROUP, sentinel, &[]);
    copy.await_archived(&second);
    original.await_archived(&first);
    assert_exports_current_data(&copy, "", master);
}

#[test]
fn unanswered_upload_of_a_segment_is_repeated_before_the_read_timeout() {
    let minio = Minio::start();
    let (fleet, _, sentinel) = start_group();
    let archive = Destination::s3(&minio).with_variable("AWS_READ_TIMEOUT", "1h");
    let archiver = archive.archiver(GROUP, sentinel, &[]);
    archive.await_archived(&archiver);
    minio.set(Fault::Silence);
    write_until(&fleet, &archiver, "a segment is sent twice", || {
        let requests = minio.proxy.requests("PUT", "/segments/");
        matches!(&requests[..], [.., first, second] if first == second)
    });
}
