//! Decoder for zipmap, the hash encoding before Redis 2.6: length-prefixed fields and values in one blob,
//! with padding after values.

use super::error::BlobError;

/// Marks a length that follows in 4 bytes.
const LONG: u8 = 254;
const END: u8 = 255;

const EARLY: BlobError = BlobError("zipmap ends early");

/// Returns alternating fields and values.
pub(super) fn read(blob: &[u8]) -> Result<Vec<Vec<u8>>, BlobError> {
    // Ignore the count, which is not stored for 254 or more entries anyway.
    let mut rest = blob.get(1..).ok_or(EARLY)?;
    let mut items = Vec::new();
    loop {
        match length(&mut rest)? {
            None if rest.is_empty() => return Ok(items),
            None => return Err(BlobError("zipmap has data after its terminator")),
            Some(bytes) => items.push(take(&mut rest, bytes)?.to_vec()),
        }
        let bytes = length(&mut rest)?.ok_or(BlobError("a field without its value"))?;
        let free = take(&mut rest, 1)?[0];
        items.push(take(&mut rest, bytes)?.to_vec());
        take(&mut rest, usize::from(free))?;
    }
}

fn take<'a>(rest: &mut &'a [u8], count: usize) -> Result<&'a [u8], BlobError> {
    let (head, tail) = rest.split_at_checked(count).ok_or(EARLY)?;
    *rest = tail;
    Ok(head)
}

/// Returns `None` at the terminator.
fn length(rest: &mut &[u8]) -> Result<Option<usize>, BlobError> {
    match take(rest, 1)?[0] {
        END => Ok(None),
        LONG => {
            let (bytes, tail) = rest.split_first_chunk().ok_or(EARLY)?;
            *rest = tail;
            Ok(Some(u32::from_le_bytes(*bytes) as usize))
        }
        short => Ok(Some(usize::from(short))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn zipmap_decodes_and_validates_lengths() {
        let mut blob = b"\x02\x01a\x01\x02x??\xfe\x02\0\0\0bc\x00\x00".to_vec();
        blob.push(END);
        let items = read(&blob).unwrap();
        assert_eq!(items, [b"a".to_vec(), b"x".to_vec(), b"bc".to_vec(), Vec::new()]);
        for end in 0..blob.len() {
            assert!(read(&blob[..end]).is_err(), "{end}");
        }
        blob[9] = 0xff;
        assert!(read(&blob).is_err());
    }
}
