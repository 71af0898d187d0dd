//! The FUNCTION DUMP payload: each library in its RDB encoding, followed by the same version and checksum
//! footer as DUMP.

use super::output::Output;
use super::payload::{self, NEWER_PAYLOAD, VersionCheck};
use super::source::Source;
use super::{VERSION_WRITTEN, opcode};

pub(crate) fn dump_functions<'a>(texts: impl Iterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut out = Output::new(Vec::new(), true);
    for text in texts {
        out.push(opcode::FUNCTION);
        out.put_string(text);
    }
    payload::add_footer(out.into_bytes(), VERSION_WRITTEN)
}

/// Returns the source code of each library in the payload, or Redis' error text.
pub fn restore_functions(payload: &[u8]) -> Result<Vec<Vec<u8>>, &'static str> {
    read_functions(payload, VersionCheck::Strict)
}

pub(crate) fn read_functions(payload: &[u8], check: VersionCheck) -> Result<Vec<Vec<u8>>, &'static str> {
    let (body, version) =
        payload::open(payload, check).map_err(|_| "DUMP payload version or checksum are wrong")?;
    read_libraries(body).map_err(|reason| if version.check().is_ok() { reason } else { NEWER_PAYLOAD })
}

fn read_libraries(body: &[u8]) -> Result<Vec<Vec<u8>>, &'static str> {
    let mut source = Source::new(body);
    let mut texts = Vec::new();
    while source.offset() < body.len() as u64 {
        match source.byte() {
            Ok(opcode::FUNCTION) => {}
            Ok(opcode::FUNCTION_PRE_RELEASE) => return Err("Pre-GA function format not supported"),
            Ok(_) => return Err("given type is not a function"),
            Err(_) => return Err("failed loading library data type"),
        }
        texts.push(source.string().map_err(|_| "Failed loading library code")?);
    }
    Ok(texts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dump_round_trips_and_corruption_is_rejected() {
        let texts = [&b"#!lua name=a\nx"[..], b"#!lua name=b\ny"];
        let mut dump = dump_functions(texts.iter().copied());
        assert_eq!(restore_functions(&dump).unwrap(), texts);
        assert!(restore_functions(&dump_functions(std::iter::empty())).unwrap().is_empty());
        dump[3] ^= 1;
        assert_eq!(restore_functions(&dump), Err("DUMP payload version or checksum are wrong"));
        assert_eq!(restore_functions(b"x"), Err("DUMP payload version or checksum are wrong"));
    }
}
