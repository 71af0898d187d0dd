//! Stateless fast path for typical requests. It reports no errors: unusual, incomplete or invalid input is
//! left to [`super::decode`].

use super::Limits;
use std::ops::Range;

/// Parses a header such as `$64` with up to 4 digits. Returns the number and the line length.
#[inline(always)]
fn short_header(bytes: &[u8], kind: u8) -> Option<(usize, usize)> {
    let digit = |byte: u8| byte.is_ascii_digit().then(|| usize::from(byte - b'0'));
    match *bytes.first_chunk::<7>()? {
        [other, ..] if other != kind => None,
        [_, a, b'\r', b'\n', ..] => Some((digit(a)?, 4)),
        [_, a, b, b'\r', b'\n', ..] => Some((digit(a)? * 10 + digit(b)?, 5)),
        [_, a, b, c, b'\r', b'\n', _] => Some((digit(a)? * 100 + digit(b)? * 10 + digit(c)?, 6)),
        [_, a, b, c, d, b'\r', b'\n'] => {
            Some((digit(a)? * 1000 + digit(b)? * 100 + digit(c)? * 10 + digit(d)?, 7))
        }
        _ => None,
    }
}

/// Returns the payload range of the complete short bulk string at `at`. The next element starts 2 bytes after
/// it.
#[inline(always)]
pub(super) fn short_bulk(buffer: &[u8], at: usize) -> Option<Range<usize>> {
    let (length, header_bytes) = short_header(buffer.get(at..)?, b'$')?;
    let arg = at + header_bytes..at + header_bytes + length;
    (buffer.get(arg.end..arg.end + 2)? == b"\r\n").then_some(arg)
}

/// If the request at `at` is complete, short and within limits, appends its argument ranges and returns its
/// end.
#[inline]
pub(super) fn whole_request(
    buffer: &[u8],
    at: usize,
    limits: &Limits,
    args: &mut Vec<Range<usize>>,
) -> Option<usize> {
    let (count, header_bytes) =
        short_header(buffer.get(at..)?, b'*').filter(|&(count, _)| count <= limits.args_max)?;
    let (before, mut end) = (args.len(), at + header_bytes);
    for _ in 0..count {
        let Some(arg) = short_bulk(buffer, end).filter(|arg| arg.len() <= limits.bulk_bytes_max) else {
            args.truncate(before);
            return None;
        };
        end = arg.end + 2;
        args.push(arg);
    }
    Some(end)
}

/// Iterates over the arguments of the first request in `buffer`, stopping at the first incomplete or long
/// one.
#[inline]
pub(crate) fn first_args(buffer: &[u8]) -> impl Iterator<Item = &[u8]> {
    let (count, mut at) = short_header(buffer, b'*').unwrap_or_default();
    (0..count).map_while(move |_| {
        let arg = short_bulk(buffer, at)?;
        at = arg.end + 2;
        Some(&buffer[arg])
    })
}

/// The first `N` arguments of each complete short request at the start of `buffer`. Skips the annotations of an AOF.
pub(crate) fn requests<const N: usize>(buffer: &[u8]) -> impl Iterator<Item = [Option<&[u8]>; N]> {
    let mut at = 0;
    std::iter::from_fn(move || {
        while *buffer.get(at)? == b'#' {
            at += memchr::memchr(b'\n', &buffer[at..])? + 1;
        }
        let (count, header_bytes) = short_header(&buffer[at..], b'*')?;
        let mut args = [None; N];
        at += header_bytes;
        for index in 0..count {
            let arg = short_bulk(buffer, at)?;
            at = arg.end + 2;
            if let Some(place) = args.get_mut(index) {
                *place = Some(&buffer[arg]);
            }
        }
        Some(args)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_are_found_between_annotations_at_any_truncation() {
        let bytes = b"#B:9\r\n*3\r\n$3\r\nSET\r\n$1\r\n#\r\n$1\r\nv\r\n#P:1:0\r\n*1\r\n$4\r\nEXEC\r\n";
        let expected = [[Some(&b"SET"[..]), Some(b"#")], [Some(b"EXEC"), None]];
        assert!(requests(bytes).eq(expected));
        for end in 0..bytes.len() {
            assert!(expected[..1].starts_with(&Vec::from_iter(requests(&bytes[..end]))), "cut at {end}");
        }
    }

    #[test]
    fn yields_complete_args_at_any_truncation() {
        let args = [1, 0, 9, 10, 99, 100, 999, 1000, 9999].map(|length| vec![b'$'; length]);
        let mut bytes = Vec::new();
        crate::base::resp::encode::command(&mut bytes, &args);
        for end in 0..bytes.len() {
            let seen: Vec<_> = first_args(&bytes[..end]).map(<[u8]>::to_vec).collect();
            assert!(args[..args.len() - 1].starts_with(&seen), "cut at {end}");
        }
        assert!(first_args(&bytes.repeat(2)).eq(&args));
    }

    #[test]
    fn rejects_input_that_the_parser_rejects() {
        for wrong in
            ["$-1\r\nab\r\n", "$1\r\nab\r\n", "$\r\n\r\n\r\n", ":2\r\nab\r\n", "$:\r\n0123456789\r\n"]
        {
            assert_eq!(short_bulk(wrong.as_bytes(), 0), None, "{wrong:?}");
        }
    }
}
