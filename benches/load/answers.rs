//! Finds RESP reply boundaries with minimal parsing, so that the load generator uses little CPU.

/// Returns the length of the first reply in `bytes`, or `None` if it is incomplete.
///
/// # Panics
/// On an error reply, because it would invalidate the measurement.
pub fn reply_length(bytes: &[u8]) -> Option<usize> {
    let line = memchr::memchr(b'\n', bytes)? + 1;
    let number =
        || bytes[1..line - 2].iter().fold(0, |number, digit| number * 10 + usize::from(digit - b'0'));
    let end = match bytes[0] {
        b'-' => panic!("the server refused: {}", bytes[..line].escape_ascii()),
        b'$' if bytes[1] != b'-' => line + number() + 2,
        b'*' if bytes[1] != b'-' => {
            (0..number()).try_fold(line, |end, _| Some(end + reply_length(&bytes[end..])?))?
        }
        _ => line,
    };
    (bytes.len() >= end).then_some(end)
}
