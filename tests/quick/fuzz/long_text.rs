//! Fuzzes the reader that shortens a long INFO or CLIENT LIST.

// The reader is private to the library.
#[path = "../../../src/io/net/long_text/mod.rs"]
mod reader;

use super::Verdict;
use reader::{CLIENT_LIST_BYTES_MIN, INFO_BYTES_MIN, LongText};
use std::task::Poll;
use vedette::base::stdx::Rng;

type Begin = fn(&[u8], usize) -> Poll<Option<(LongText, usize)>>;

/// The length of the reply, and the lines that were kept.
fn read_in_chunks(begin: Begin, bytes_min: usize, input: &[u8], size: usize) -> Option<(usize, Vec<u8>)> {
    let Poll::Ready(Some((mut reader, header))) = begin(input, bytes_min) else { return None };
    let used: usize = input[header..].chunks(size).map(|chunk| reader.read(chunk)).sum();
    Some((header + used, reader.result()?))
}

fn is_independent_of_chunks(begin: Begin, input: &[u8], rng: &mut Rng) -> Verdict {
    let [whole, split] = [usize::MAX, rng.usize(1..20)].map(|size| read_in_chunks(begin, 0, input, size));
    if whole == split { Ok(()) } else { Err(format!("{whole:?} is read in chunks as {split:?}")) }
}

pub(super) fn client_list(input: &[u8], rng: &mut Rng) -> Verdict {
    is_independent_of_chunks(LongText::begin_client_list, input, rng)
}

/// Takes the text without a header, because few mutations would keep its length right.
pub(super) fn long_info(text: &[u8], rng: &mut Rng) -> Verdict {
    let input = [format!("${}\r\n# \n", text.len() + 3).as_bytes(), text, b"\r\n"].concat();
    let (_, kept) = read_in_chunks(LongText::begin_info, 0, &input, usize::MAX).ok_or("it was not read")?;
    let lines = |bytes: &[u8]| {
        let all = bytes.split_inclusive(|&byte| byte == b'\n');
        Vec::from_iter(all.filter(|it| it.ends_with(b"\n") && !it.starts_with(b"errorstat_")).map(Vec::from))
    };
    if lines(&kept[3..]) != lines(text) {
        return Err(format!("the lines changed to {kept:?}"));
    }
    is_independent_of_chunks(LongText::begin_info, &input, rng)
}

#[test]
fn a_long_list_is_bounded_and_keeps_each_kind_of_client() {
    let slow = format!("id=2 name={} events=rw\n", "n".repeat(10_000));
    let list = "id=1 name= events=r\n".repeat(100_000)
        + &slow
        + "id=3 name=sentinel-a-cmd events=r\n"
        + "id=4 name=the-newest-client events=r\n";
    for header in [format!("${}\r\n", list.len()), format!("={}\r\ntxt:", list.len() + 4)] {
        let input = format!("{header}{list}\r\n+PONG\r\n");
        let (used, kept) =
            read_in_chunks(LongText::begin_client_list, CLIENT_LIST_BYTES_MIN, input.as_bytes(), 1000)
                .unwrap();
        let kept = String::from_utf8(kept).unwrap();
        assert_eq!(&input[used..], "+PONG\r\n");
        assert!(kept.len() < 300_000 && kept.lines().all(|line| line.starts_with("id=")));
        assert!(["id=1 ", "n events=rw\n", "id=3 ", "id=4 "].iter().all(|part| kept.contains(part)));
    }
}

#[test]
fn a_long_info_is_bounded_and_keeps_the_sections_after_the_long_ones() {
    let info = [
        "# Replication\r\nrole:master\r\n# Modules\r\n",
        &format!("long:{}\r\n", "x".repeat(2 << 20)),
        &format!("module_field:{}\r\n", "x".repeat(100)).repeat(50_000),
        "# Errorstats\r\n",
        &"errorstat_rate-limit_user_1:count=1\r\n".repeat(50_000),
        "errorstat_OOM:count=2\r\n# Keyspace\r\ndb0:keys=3\r\n",
    ]
    .concat();
    let input = format!("${}\r\n{info}\r\n+PONG\r\n", info.len());
    let (used, kept) = read_in_chunks(LongText::begin_info, INFO_BYTES_MIN, input.as_bytes(), 1000).unwrap();
    let kept = String::from_utf8(kept).unwrap();
    assert_eq!(&input[used..], "+PONG\r\n");
    assert!(kept.len() < 1_100_000 && kept.starts_with("# Replication\r\nrole:master\r\n"));
    assert!(kept.ends_with("# Errorstats\r\nerrorstat_OOM:count=2\r\n# Keyspace\r\ndb0:keys=3\r\n"));
}

#[test]
fn only_its_first_bytes_show_that_a_reply_is_info() {
    let begin = |bytes: &[u8]| LongText::begin_info(bytes, INFO_BYTES_MIN).map(|start| start.is_some());
    assert_eq!(begin(b"$99999999\r\n#"), Poll::Pending);
    assert_eq!(begin(b"$99999999\r\n# "), Poll::Ready(true));
    assert_eq!(begin(b"$99999999\r\n{\""), Poll::Ready(false));
    assert_eq!(begin(b"$9\r\n# "), Poll::Ready(false));
}
