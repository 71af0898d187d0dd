//! The reason in a receiver's error response, made safe for logs and the status. Receivers often repeat the
//! request's path or headers there, so whatever resembles a secret of the request is removed.

const REASON_BYTES_MAX: usize = 180;
/// Shorter parts of a secret are too common in ordinary text to be removed.
const SECRET_PART_MIN: usize = 6;
const HIDDEN: &str = "***";

/// The first line of `body` in printable ASCII, without `secrets` or parts of them. JSON counts as one line.
pub fn reason(body: &[u8], secrets: &[String]) -> Option<String> {
    let text = String::from_utf8_lossy(body);
    let text = text.trim();
    let mut line = if text.starts_with(['{', '[']) {
        text.lines().map(str::trim).collect()
    } else {
        text.lines().next()?.to_owned()
    };
    for secret in secrets.iter().filter(|secret| !secret.is_empty()) {
        // A one-byte placeholder, so that short secrets cannot make the text grow.
        line = line.replace(secret.as_str(), "\0");
    }
    let mut reason = String::new();
    // Word by word, because a secret may be escaped, encoded or cut off.
    for piece in line.split_inclusive(|c: char| !c.is_ascii_alphanumeric()) {
        let word = piece.trim_end_matches(|c: char| !c.is_ascii_alphanumeric());
        let is_secret = word.len() >= SECRET_PART_MIN && secrets.iter().any(|secret| overlaps(word, secret));
        reason.push_str(if is_secret { HIDDEN } else { word });
        match piece[word.len()..].chars().next() {
            Some('\0') => reason.push_str(HIDDEN),
            Some(c) if c.is_ascii_graphic() || c == ' ' => reason.push(c),
            Some(_) => reason.push('?'),
            None => {}
        }
        if reason.len() > REASON_BYTES_MAX {
            reason.truncate(REASON_BYTES_MAX - 3);
            reason.push_str("...");
            break;
        }
    }
    Some(reason)
}

fn overlaps(word: &str, secret: &str) -> bool {
    let mut parts = secret.split(|c: char| !c.is_ascii_alphanumeric());
    parts.any(|part| part.len() >= SECRET_PART_MIN && (part.contains(word) || word.contains(part)))
}
