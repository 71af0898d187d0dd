//! The log line that says who sent an administrative command. Sentinels and data servers write the same form:
//!
//! ```text
//! audit: user=ann address=10.0.0.7:51234 command=ACL SETUSER app on (redacted) ~app:*
//! ```

mod rules;
#[cfg(test)]
mod tests;

use super::acl::{User, catalogue};
use crate::base::config::server::directives;
use crate::base::resp::command::Command;
use rules::Shown;

const REDACTED: &str = "(redacted)";
const WORDS_MAX: usize = 48;
const WORD_BYTES_MAX: usize = 128;

/// Whether any request of this command is logged. Dispatch asks once, so that other commands need no lookup.
pub(crate) fn covers(command: &Command) -> bool {
    let mut rows = command.subcommands.iter().chain([command]);
    rows.any(|row| rules::find(row.spec.name, row.categories(), !row.key_specs.is_empty()).is_some())
}

/// The line for a request that was accepted. `None` if the command is not logged.
///
/// A refused request must not be passed, because a mistyped one can have a password in any position.
pub(crate) fn line(user: &str, address: &str, argv: &[&[u8]]) -> Option<String> {
    let index = catalogue::of_request(argv)?;
    let entry = &catalogue::entries()[index];
    let has_keys = catalogue::command(index).is_some_and(|row| !row.key_specs.is_empty());
    let shown = rules::find(entry.name, entry.categories, has_keys)?;
    let name_words = entry.name.split('|').count();
    let (name, args) = argv.split_at(name_words);
    let args = arguments(shown, args)?;
    let mut words = Vec::from_iter(name.iter().map(|word| quoted(word).to_ascii_uppercase()));
    words.extend(args.iter().take(WORDS_MAX).map(|arg| arg.map_or(REDACTED.to_owned(), quoted)));
    if args.len() > WORDS_MAX || name_words + args.len() < argv.len() {
        words.push("...".to_owned());
    }
    Some(format!("audit: user={} address={address} command={}", quoted(user.as_bytes()), words.join(" ")))
}

/// The arguments to show, with `None` in place of a secret. Returns `None` for a routine request.
fn arguments<'a>(shown: Shown, args: &[&'a [u8]]) -> Option<Vec<Option<&'a [u8]>>> {
    // A URL can have a password or a token in any part.
    let public = |arg: &&'a [u8]| Some(*arg).filter(|arg| !arg.windows(3).any(|part| part == b"://"));
    let has_verb = |verb: &str| args.first().is_some_and(|arg| arg.eq_ignore_ascii_case(verb.as_bytes()));
    Some(match shown {
        Shown::First(_, Some(routine)) if has_verb(routine) => return None,
        Shown::First(count, _) => args.iter().take(count).map(public).collect(),
        Shown::UserRules => {
            let (name, rules) = args.split_first()?;
            let rules = rules.iter().map(|rule| public(rule).filter(|rule| is_permission(rule)));
            // Without a name, the first rule takes its place.
            let name = Some(*name).filter(|name| !matches!(name.first(), Some(b'>' | b'<' | b'#' | b'!')));
            [name].into_iter().chain(rules).collect()
        }
        Shown::Settings(start) => {
            let mut words = Vec::from_iter(args.iter().map(public));
            let mut at = start;
            while let Some(name) = args.get(at) {
                let values = if name.eq_ignore_ascii_case(b"rename-command") { 2 } else { 1 };
                if is_secret_setting(name) {
                    words.iter_mut().skip(at + 1).take(values).for_each(|value| *value = None);
                }
                at += 1 + values;
            }
            words
        }
    })
}

/// Whether this is a valid ACL rule without a password. With shared users the rules are checked only later, and an
/// invalid one may be a password that lacks its `>`.
fn is_permission(rule: &[u8]) -> bool {
    let inner = rule.strip_prefix(b"(").unwrap_or(rule);
    let inner = inner.strip_suffix(b")").unwrap_or(inner);
    inner.split(|byte| *byte == b' ').all(|word| {
        !matches!(word.first(), Some(b'>' | b'<' | b'#' | b'!')) && User::new("").apply(word).is_ok()
    })
}

fn is_secret_setting(name: &[u8]) -> bool {
    const OF_SENTINELS: [&str; 3] = ["auth-pass", "rename-command", "sentinel-pass"];
    directives::is_secret(name) || OF_SENTINELS.iter().any(|it| name.eq_ignore_ascii_case(it.as_bytes()))
}

/// One word of limited length, which cannot pass for another field or line.
fn quoted(word: &[u8]) -> String {
    let (start, rest) = word.split_at(word.len().min(WORD_BYTES_MAX));
    let text = format!("{}{}", start.escape_ascii(), if rest.is_empty() { "" } else { "..." });
    if text.is_empty() || text.contains(' ') { format!("\"{text}\"") } else { text }
}
