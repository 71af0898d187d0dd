//! Fuzzes the record of shared users and settings in backups and archives.

use super::{Target, Verdict};
use vedette::base::stdx::Rng;
use vedette::data::backup::SharedRecord;

/// A part of the password hashes in the corpus.
const HASH: &str = "5e884898da28";

fn shared_record(input: &[u8], _: &mut Rng) -> Verdict {
    match SharedRecord::decode(input) {
        Err(error) if error.is_empty() || error.contains(HASH) || error.contains(char::is_control) => {
            Err(format!("the error {error:?}"))
        }
        Ok(record) if SharedRecord::decode(&record.encode()).as_ref() != Ok(&record) => {
            Err("encoding changes the record".into())
        }
        _ => Ok(()),
    }
}

#[test]
fn shared_records() {
    Target { name: "shared_records", mutations: 500, memory_max: 8 << 20, judge: shared_record }.run();
}
