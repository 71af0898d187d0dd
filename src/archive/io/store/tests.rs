//! URLs, the directory store and encryption. `tests/real_processes/archive/s3.rs` tests S3 against a real server.

use super::staged_file::StagedFile;
use super::*;
use age::secrecy::ExposeSecret;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, Instant};

fn open(root: &Path) -> Store {
    Store::open(&Location::Directory(root.to_owned())).unwrap()
}

fn names(listing: Listing) -> Vec<String> {
    listing.map(|object| object.unwrap().name).collect()
}

fn entries(root: &Path) -> usize {
    fs::read_dir(root).unwrap().count()
}

#[test]
fn urls_are_normalized_or_refused_without_being_repeated() {
    for (text, normal) in
        [("S3://b/", "s3://b"), ("s3://b/p/q/", "s3://b/p/q"), ("file:///a b//c/", "file:///a b/c")]
    {
        assert_eq!(text.parse::<Location>().unwrap().to_string(), normal);
        assert!(Location::is_url(text));
    }
    for text in
        ["", "/xyz", "file://xyz", "s3://", "s3://k:xyz/1@b", "s3://b?xyz", "s3://b/../xyz", "gs://xyz"]
    {
        assert!(!text.parse::<Location>().unwrap_err().contains("xyz"), "{text}");
    }
    assert!(!Location::is_url("./odd://name.rdb"));
}

#[test]
fn listing_is_sorted_by_full_name_from_any_offset() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let all = ["a-1", "a.b/c", "a/b", "a/c/d", "a/c0", "a0", "b/a"];
    all.iter().rev().for_each(|name| store.put(name, Bytes::new()).unwrap());
    for after in all.iter().chain(&["", "a", "a/", "a/c", "z"]) {
        let expected: Vec<&str> = all.into_iter().filter(|name| name > after).collect();
        assert_eq!(names(store.list("", Some(after))), expected, "after {after}");
    }
    assert_eq!(names(store.list("a", None)), ["a/b", "a/c/d", "a/c0"]);
    assert_eq!(store.list("absent", None).count(), 0);
    assert_eq!(store.directories("").unwrap(), ["a", "a.b", "b"]);
    for _ in 0..2 {
        store.delete(&all.map(String::from)).unwrap();
        assert_eq!(entries(dir.path()), 0);
    }
}

#[test]
fn a_linked_directory_is_found_once() {
    let [root, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let store = open(root.path());
    store.put("a/b", Bytes::new()).unwrap();
    for (target, name) in
        [(other.path(), "moved"), (Path::new("a"), "alias"), (Path::new("absent"), "broken")]
    {
        std::os::unix::fs::symlink(target, root.path().join(name)).unwrap();
    }
    assert_eq!(store.directories("").unwrap(), ["a", "moved"]);
}

#[test]
fn object_is_private_and_appears_only_when_finished() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("new");
    let store = open(&root);
    store.upload("a/dropped").unwrap().write_all(b"part").unwrap();
    assert_eq!(entries(&root), 0);
    store.put("a/b", Bytes::from("old")).unwrap();
    let mut upload = store.upload("a/b").unwrap();
    upload.write_all(&[7; 100_000]).unwrap();
    let content = || io::read_to_string(store.get("a/b").unwrap()).unwrap();
    assert_eq!(content(), "old");
    assert_eq!(upload.finish(), Ok(100_000));
    assert_eq!(content().as_bytes(), [7; 100_000]);
    let mode = |name| fs::metadata(root.join(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!(["", "a", "a/b"].map(mode), [0o700, 0o700, 0o600]);
    let kinds = ["a/c", "../new/a/b"].map(|name| store.get(name).err().unwrap().kind());
    assert_eq!(kinds, [StoreErrorKind::NotFound, StoreErrorKind::Refused]);
}

#[test]
fn partial_file_of_a_dead_writer_is_removed_and_that_of_a_live_one_is_kept() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join(".partial-0123"), "abandoned").unwrap();
    let live = StagedFile::create_hidden(dir.path()).unwrap();
    let store = open(dir.path());
    store.put("a", Bytes::new()).unwrap();
    assert_eq!(names(store.list("", None)), ["a"]);
    live.publish(&dir.path().join("b")).unwrap();
    assert_eq!(entries(dir.path()), 2);
}

fn storage_id(root: &Path, name: &str) -> StorageId {
    StorageId::new(&Location::Directory(root.to_owned()), name).unwrap()
}

#[test]
fn archivers_of_one_directory_share_an_id_that_a_copy_loses() {
    let [shared, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let start = Instant::now();
    let (mut active, mut standby) = (storage_id(shared.path(), "a"), storage_id(shared.path(), "a"));
    let id = active.refresh(start, false).unwrap();
    fs::copy(shared.path().join(".storage-id-a"), copy.path().join(".storage-id-a")).unwrap();
    let (mut on_copy, mut other_group) = (storage_id(copy.path(), "a"), storage_id(copy.path(), "b"));
    for second in 0..9 {
        let now = start + Duration::from_secs(second);
        assert_eq!(active.refresh(now, false).unwrap(), id);
        assert_eq!(standby.refresh(now, true).unwrap(), id);
        assert_ne!(other_group.refresh(now, false).unwrap(), id);
        assert_eq!(on_copy.refresh(now, true).unwrap() == id, second < 5, "second {second}");
    }
    assert_eq!(open(shared.path()).list("", None).count(), 0);
}

#[test]
fn archivers_agree_on_a_new_storage_id_after_a_stall_or_damage() {
    let dir = tempfile::tempdir().unwrap();
    let (mut active, mut standby) = (storage_id(dir.path(), "a"), storage_id(dir.path(), "a"));
    let start = Instant::now();
    let later = start + Duration::from_secs(60);
    assert_eq!(active.refresh(start, false).unwrap(), standby.refresh(start, true).unwrap());
    assert_eq!(standby.refresh(later, true).unwrap(), active.refresh(later, false).unwrap());
    for damaged in [&b""[..], &b"12"[..], &[0; 100][..]] {
        fs::write(dir.path().join(".storage-id-a"), damaged).unwrap();
        let id = active.refresh(later, false).unwrap();
        assert!(u64::from_str_radix(&id, 16).is_ok(), "{id:?}");
        assert_eq!(standby.refresh(later, true).unwrap(), id);
    }
}

#[test]
fn parts_of_one_upload_hold_500_gb() {
    assert!((0..10_000).map(s3::part_bytes).sum::<usize>() > 500 << 30);
}

#[test]
#[expect(deprecated, reason = "`age-keygen` creates X25519 keys by default")]
fn each_recipient_can_decrypt_and_damage_is_detected() {
    let keys = [(); 3].map(|()| age::x25519::Identity::generate());
    let mut recipients = Recipients::default();
    keys[..2].iter().for_each(|key| recipients.add(&key.to_public().to_string()).unwrap());
    assert!(recipients.add(keys[0].to_string().expose_secret()).unwrap_err().contains("secret key"));
    assert!(recipients.add(&age::pq::Identity::generate().to_public().to_string()).is_err());
    let mut output = recipients.encrypt(Vec::new()).unwrap();
    output.write_all(b"content").unwrap();
    let object = output.finish().unwrap();
    let decrypt = |key: usize, object: &[u8]| -> Result<String, DecryptError> {
        let mut identities = Identities::default();
        identities.add(keys[key].to_string().expose_secret()).unwrap();
        Ok(io::read_to_string(identities.decrypt(object)?)?)
    };
    assert_eq!([0, 1].map(|key| decrypt(key, &object).unwrap()), ["content"; 2]);
    assert_eq!(decrypt(0, b"plain").unwrap(), "plain");
    assert!(matches!(decrypt(2, &object), Err(DecryptError::WrongIdentity)));
    assert!(matches!(Identities::default().decrypt(&object[..]), Err(DecryptError::NoIdentity)));
    for length in 20..object.len() {
        assert!(matches!(decrypt(0, &object[..length]), Err(DecryptError::Io(_))), "{length}");
    }
}
