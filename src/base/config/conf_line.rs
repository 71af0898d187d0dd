//! Splits one line of a `redis.conf` or `sentinel.conf`. Lines and words are in the form of
//! `base::stdx::byte_text`, because comments and passwords need not be UTF-8.

use crate::base::stdx::byte_text;
use crate::base::stdx::split_args::split_words;
use sha2::{Digest, Sha256};

pub(crate) const NOT_UTF8: &str = "the value is not valid UTF-8; only comments and passwords may be in \
                                   another encoding";
pub(super) const INCLUDE_DEPTH_MAX: usize = 16;

/// Directives that can end in a password, whose last bytes may happen to form a Unicode space.
const WITH_PASSWORD: [&str; 5] = ["requirepass", "masterauth", "primaryauth", "user", "sentinel"];

/// Refuses a text whose lines would not be recognized. A leading comment would hide all of it, including its
/// passwords.
pub(crate) fn check_line_ends(text: &str) -> Result<(), &'static str> {
    let text = text.trim_ascii();
    if text.contains('\r') && !text.contains('\n') {
        return Err("its lines end in a carriage return alone; save it with LF or CRLF line endings");
    }
    Ok(())
}

/// Returns no words for a blank line or a comment, and `None` if a quote is not closed.
pub(super) fn split(line: &str) -> Option<Vec<String>> {
    let line = line.trim_start();
    if line.starts_with('#') {
        return Some(Vec::new());
    }
    let name = line.split_ascii_whitespace().next().unwrap_or_default();
    let has_password = WITH_PASSWORD.iter().any(|known| known.eq_ignore_ascii_case(name));
    let line = if has_password { line } else { line.trim_end() };
    Some(split_words(&byte_text::decode(line))?.iter().map(|word| byte_text::encode(word)).collect())
}

/// Replaces the password of a `>password` or `<password` ACL rule by its hash. `None` for other rules.
pub(crate) fn hashed_password_rule(rule: &str) -> Option<String> {
    let (mark, password) = match rule.split_at_checked(1)? {
        (">", password) => ('#', password),
        ("<", password) => ('!', password),
        _ => return None,
    };
    Some(format!("{mark}{}", hex::encode(Sha256::digest(byte_text::decode(password)))))
}

pub(super) fn includes_too_deep() -> String {
    format!(
        "files include each other too deeply (the limit is {INCLUDE_DEPTH_MAX} levels); check for an include \
         cycle"
    )
}
