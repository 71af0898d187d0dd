//! The archive in a real S3 server: large objects, long listings, faults and configuration errors.

use super::{Destination, Fault, Minio};
use crate::backup::data::{contents, fill};
use crate::support::fleet::{Fleet, GROUP};
use crate::support::{Authority, Ended, Process, Wire, eventually_with_logs, external, require};
use std::fs;
use std::path::Path;

pub(super) fn start_group() -> (Fleet, u16, u16) {
    let fleet = super::group().nodes(1).sentinels(1).down_after_ms(10_000).start();
    let (master, sentinel) = (fleet.data[0].port, fleet.sentinels[0].port);
    fleet.write(master, &["SET", "first", "1"]);
    (fleet, master, sentinel)
}

/// Writes values of 1 MiB that do not compress.
pub(super) fn write_random(port: u16, keys: impl Iterator<Item = usize>) {
    let (mut wire, mut value) = (Wire::connect(port), vec![0; 1 << 20]);
    for key in keys {
        getrandom::fill(&mut value).unwrap();
        let mut request = Vec::new();
        vedette::base::resp::encode::command(
            &mut request,
            &[&b"SET"[..], key.to_string().as_bytes(), &value],
        );
        wire.send_raw(&request);
        assert_eq!(wire.next().unwrap().error(), None);
    }
}

#[track_caller]
fn assert_same_data(file: &Path, master: u16) {
    let mut copy = Process::vedette(&[]);
    copy.kill();
    fs::rename(file, copy.path("dump.rdb")).unwrap();
    copy.restart();
    assert_eq!(contents(&[copy.port], &[0]), contents(&[master], &[0]));
}

#[track_caller]
pub(super) fn assert_exports_current_data(archive: &Destination, flags: &str, master: u16) {
    archive.ok(&format!("archive export URL -o export.rdb {flags}"));
    assert_same_data(&archive.scratch().join("export.rdb"), master);
}

#[test]
fn multipart_snapshot_survives_a_refused_part_throttling_and_broken_downloads() {
    let minio = Minio::start();
    let (archive, (_fleet, master, sentinel)) = (Destination::s3(&minio), start_group());
    write_random(master, 0..17);
    minio.set(Fault::RefuseSecondPart);
    let mut archiver = archive.archiver(GROUP, sentinel, &[]);
    eventually_with_logs(
        "the refusal is logged",
        || archiver.log(),
        || archiver.log().contains("s3:PutObject"),
    );

    minio.set(Fault::Throttle);
    archive.await_archived(&archiver);
    assert_eq!(archiver.terminate(), Some(0));
    assert!(
        minio.proxy.requests("PUT", "partNumber=3").len() >= 2,
        "the last part is throttled and repeated"
    );
    let aborted = &minio.proxy.requests("DELETE", "uploadId")[0];
    let key = aborted.split('?').next().unwrap().strip_prefix("/backups/").unwrap().replace('/', "%2F");
    let unfinished = String::from_utf8(minio.curl(&format!("/backups?prefix={key}&uploads="), &[])).unwrap();
    assert!(
        unfinished.contains("ListMultipartUploadsResult") && !unfinished.contains("<Upload>"),
        "{unfinished}"
    );

    minio.set(Fault::CutResponses);
    assert_exports_current_data(&archive, "", master);
    assert!(minio.proxy.requests("GET", ".rdb.zst").len() > 10);
}

#[test]
fn more_than_1000_objects_are_listed_and_deleted() {
    let minio = Minio::start();
    let (archive, (fleet, master, sentinel)) = (Destination::s3(&minio), start_group());
    let mut archiver = archive.archiver(GROUP, sentinel, &[]);
    archive.await_archived(&archiver);
    archiver.kill();

    // Copies of the first segment, as other archivers would store them, push later ones to the second page.
    let segment = &minio.proxy.requests("PUT", "/segments/")[0];
    let stem = segment.rsplit_once('-').unwrap().0;
    let copies = format!("{stem}-0000[0001-1010].v1.seg.zst");
    let file = archive.scratch().join("segment");
    fs::write(&file, minio.curl(segment, &[])).unwrap();
    minio.curl(&copies, &["--parallel", "--parallel-max", "8", "--upload-file", file.to_str().unwrap()]);
    fleet.write(master, &["SET", "on-the-second-page", "1"]);
    archiver.restart();
    archive.await_archived(&archiver);
    archiver.kill();
    assert_exports_current_data(&archive, "", master);
    assert!(!minio.proxy.requests("GET", "continuation-token").is_empty());

    let mut archiver = archive.archiver(GROUP, sentinel, &["--snapshot-every", "1s", "--retain", "1s"]);
    eventually_with_logs(
        "retention deletes the copies",
        || archiver.log(),
        || {
            fleet.write(master, &["INCR", "counter"]);
            std::thread::sleep(std::time::Duration::from_millis(500));
            !String::from_utf8(minio.curl("/backups", &[]))
                .unwrap()
                .contains(stem.rsplit('/').next().unwrap())
        },
    );
    archive.await_archived(&archiver);
    archiver.kill();
    assert_exports_current_data(&archive, "", master);
}

#[test]
fn outage_blocks_no_client_and_the_archiver_recovers_with_bounded_memory() {
    let minio = Minio::start();
    let (archive, (fleet, master, sentinel)) = (Destination::s3(&minio), start_group());
    let archiver = archive.archiver(GROUP, sentinel, &[]);
    archive.await_archived(&archiver);

    // Every write is acknowledged while the store answers nothing.
    minio.set(Fault::Silence);
    write_random(master, (0..200).map(|n| n % 2));
    minio.set(Fault::Outage);
    let is_reported = || archiver.log().contains("check the service");
    eventually_with_logs("the outage is logged", || archiver.log(), is_reported);
    fleet.write(master, &["SET", "during-the-outage", "1"]);

    minio.set(Fault::None);
    archive.await_archived(&archiver);
    assert_exports_current_data(&archive, "", master);
    assert!(archiver.peak_memory() < 100 << 20, "{} bytes", archiver.peak_memory());
    assert!(!archiver.log().contains("secret-key"));
}

#[test]
fn a_self_signed_service_is_trusted_only_with_its_own_certificate() {
    let certificates = tempfile::tempdir().unwrap();
    let pair = Authority::self_signed(certificates.path());
    let minio = Minio::start_with(Some((&pair, &pair.certificate)));
    let (archive, (_fleet, master, sentinel)) = (Destination::s3(&minio), start_group());
    let other_ca = Authority::new(certificates.path(), "other").ca;
    let with_other_ca = archive.command("archive list URL").env("AWS_CA_BUNDLE", other_ca).spawn().unwrap();
    let archiver = archive.archiver(GROUP, sentinel, &[]);
    archive.await_archived(&archiver);
    assert_exports_current_data(&archive, "", master);
    let refused = Ended::of(with_other_ca);
    assert!(refused.code == Some(1) && refused.stderr.contains("set AWS_CA_BUNDLE"), "{refused:?}");
}

#[test]
fn snapshot_stored_over_https_opens_with_age_and_zstd() {
    require(&["age", "zstd"]);
    let certificates = tempfile::tempdir().unwrap();
    let authority = Authority::new(certificates.path(), "ca");
    let minio = Minio::start_with(Some((&authority.issue("minio"), &authority.ca)));
    let (archive, (_fleet, master, sentinel)) = (Destination::s3(&minio), start_group());
    let without_ca = archive.command("archive list URL").env_remove("AWS_CA_BUNDLE").spawn().unwrap();
    let shell = |script: &str| {
        let output = external("bash")
            .args(["-eo", "pipefail", "-c", script])
            .current_dir(archive.scratch())
            .output()
            .unwrap();
        assert!(output.status.success(), "{script}: {output:?}");
    };
    fill(master, true);
    shell("age-keygen -o key; age-keygen -y key >recipients");
    let second = archive.key_pair("second-key");
    let archiver =
        archive.archiver(GROUP, sentinel, &["--recipients-file", "recipients", "--encrypt-to", &second]);
    archive.await_archived(&archiver);

    let listing = String::from_utf8(minio.curl("/backups", &[])).unwrap();
    let key = listing.split(['<', '>']).find(|text| text.ends_with(".rdb.zst.age")).unwrap();
    fs::write(archive.scratch().join("snapshot"), minio.curl(&format!("/backups/{key}"), &[])).unwrap();
    shell("age -d -i key snapshot | zstd -d >opened.rdb");
    assert_same_data(&archive.scratch().join("opened.rdb"), master);
    assert_exports_current_data(&archive, "--identity-file key", master);
    assert_exports_current_data(&archive, "--identity-file second-key", master);
    archive.fails(
        "archive verify URL --identity-file recipients",
        2,
        "recipients:1: this is not an age secret key",
    );
    archive.fails("archive verify URL --identity-file /dev/null", 2, "contains no key");
    let refused = Ended::of(without_ca);
    assert!(refused.code == Some(1) && refused.stderr.contains("set AWS_CA_BUNDLE"), "{refused:?}");
}

#[test]
fn configuration_errors_have_a_remedy_and_no_secret() {
    let minio = Minio::start();
    let archive = Destination::s3(&minio);
    let check = |url: &str, variables: &[(&str, &str)], remedy: &str| {
        let mut command = archive.command(&format!("archive list {url}"));
        let ended = Ended::of(command.envs(variables.iter().copied()).spawn().unwrap());
        assert!(matches!(ended.code, Some(1 | 2)) && ended.stderr.contains(remedy), "{remedy}: {ended:?}");
        assert!(!ended.stderr.contains("secret-key"), "{ended:?}");
    };
    check("s3://absent", &[], "create the bucket");
    check("s3://user:secret-key@backups", &[], "names only a bucket and a prefix");
    let with_password = format!("http://user:secret-key@127.0.0.1:{}", minio.proxy.port);
    for (name, value, remedy) in [
        ("AWS_SECRET_ACCESS_KEY", "wrong-secret-key", "check AWS_SECRET_ACCESS_KEY"),
        ("AWS_SECRET_ACCESS_KEY", "", "set both"),
        ("AWS_ACCESS_KEY_ID", "unknown", "check AWS_ACCESS_KEY_ID"),
        ("AWS_SESSION_TOKEN", "old-secret-key", "renew AWS_SESSION_TOKEN"),
        ("AWS_SESSION_TOKEN", "split\nsecret-key", "AWS_SESSION_TOKEN contains"),
        ("AWS_ENDPOINT_URL", with_password.as_str(), "AWS_ENDPOINT_URL is not valid"),
        ("AWS_REGION", "eu west", "AWS_REGION is not valid"),
        ("AWS_CA_BUNDLE", "/dev/null", "not a file of PEM certificates"),
    ] {
        check("URL", &[(name, value)], remedy);
    }
}
