//! Fuzzes the reader that shortens a long CLIENT LIST.

// The reader is private to the library.
#[path = "../../../src/io/net/probe_link/client_list.rs"]
mod reader;

use super::Verdict;
use reader::ClientListReader;
use vedette::base::stdx::Rng;

fn read_in_chunks(input: &[u8], size: usize) -> Option<(usize, String)> {
    let (mut reader, header) = ClientListReader::begin(input, 0)?;
    let used: usize = input.get(header..)?.chunks(size).map(|chunk| reader.read(chunk)).sum();
    Some((header + used, reader.result()?))
}

pub(super) fn client_list(input: &[u8], rng: &mut Rng) -> Verdict {
    let (whole, split) = (read_in_chunks(input, usize::MAX), read_in_chunks(input, rng.usize(1..20)));
    if whole == split { Ok(()) } else { Err(format!("{whole:?} is read in chunks as {split:?}")) }
}

#[test]
fn a_long_list_is_bounded_and_keeps_each_kind_of_client() {
    let slow = format!("id=2 name={} events=rw\n", "n".repeat(10_000));
    let list = "id=1 name= events=r\n".repeat(100_000) + &slow + "id=3 name=sentinel-a-cmd events=r\n";
    for header in [format!("${}\r\n", list.len()), format!("={}\r\ntxt:", list.len() + 4)] {
        let input = format!("{header}{list}\r\n+PONG\r\n");
        let (used, kept) = read_in_chunks(input.as_bytes(), 1000).unwrap();
        assert_eq!(&input[used..], "+PONG\r\n");
        assert!(kept.len() < 300_000 && kept.lines().all(|line| line.starts_with("id=")));
        assert!(["id=1 ", "n events=rw\n", "id=3 "].iter().all(|part| kept.contains(part)));
    }
}
