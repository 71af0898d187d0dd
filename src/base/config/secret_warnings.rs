//! Finds secrets that probably differ from what the operator meant. `vedette check`, startup and reloads all use
//! these rules.
//!
//! A finding is only a warning, because changing or refusing the value would break logins that work. No warning
//! quotes the secret, not even a placeholder in it.

use super::sentinel::SentinelConfig;
use super::server::ServerConfig;
use super::{ConfigError, Secret};

/// Bounds the output for a generated file that repeats one mistake.
const WARNINGS_PER_FILE_MAX: usize = 16;
/// The delimiters of shells, Kubernetes and template engines.
const PLACEHOLDERS: [(&str, &str); 3] = [("${", "}"), ("$(", ")"), ("{{", "}}")];

/// The warning about one secret. `subject` says where it is.
pub(crate) fn of_secret(subject: &str, secret: &str) -> Option<String> {
    let (mistake, remedy) = if has_placeholder(secret) {
        (
            "contains a placeholder that was not replaced, so that literal text is used",
            "write the secret itself, or ${env:NAME} in a YAML file",
        )
    } else if secret.trim() != secret {
        ("begins or ends with white space", "remove that unless it belongs to the secret")
    } else if secret.contains(['\n', '\0', '\u{feff}', '\u{fffd}']) {
        (
            "has a second line or invisible characters",
            "save only the secret, as UTF-8, unless they belong to it",
        )
    } else {
        return None;
    };
    Some(format!("{subject} {mistake}; {remedy}"))
}

/// How a file holds its secrets.
#[derive(Clone, Copy)]
pub(crate) enum Layout {
    Single,
    OnePerLine,
    Acl,
}

pub(crate) fn of_file(path: &std::path::Path, text: &str, layout: Layout) -> Vec<String> {
    let path = path.display();
    let check: fn(&str, &str) -> Option<String> = match layout {
        Layout::Single => return Vec::from_iter(of_file_text(&format!("the secret in {path}"), text)),
        Layout::OnePerLine => of_file_text,
        Layout::Acl => |subject, line| {
            of_user(subject, line.trim_start().strip_prefix("user ")?.split_ascii_whitespace())
        },
    };
    let warnings = text
        .lines()
        .enumerate()
        .filter_map(|(index, line)| check(&format!("a password in line {} of {path}", index + 1), line));
    warnings.take(WARNINGS_PER_FILE_MAX).collect()
}

fn of_file_text(subject: &str, text: &str) -> Option<String> {
    of_secret(subject, Secret::from_file_text(text)?.expose())
}

/// `words` are a user's name and its ACL rules.
pub(super) fn of_user<'a>(subject: &str, words: impl Iterator<Item = &'a str>) -> Option<String> {
    words.skip(1).find_map(|rule| of_secret(subject, rule.strip_prefix('>')?))
}

/// The secrets that a server's directives contain. Those in files are checked when the files are read.
pub(crate) fn of_server(config: &ServerConfig) -> Vec<ConfigError> {
    let mut found = Vec::new();
    for (key, password, file) in [
        ("requirepass", &config.requirepass, &config.requirepass_file),
        ("masterauth", &config.masterauth, &config.masterauth_file),
    ] {
        found.extend(of_inline(key, password.as_ref().filter(|_| file.is_none())));
    }
    found.extend(config.users.iter().filter_map(|line| of_user_line("user", line.expose())));
    found
}

/// Like [`of_server`], for a sentinel.
pub(crate) fn of_sentinel(config: &SentinelConfig) -> Vec<ConfigError> {
    let inline = &config.inline;
    let mut found = Vec::from_iter(of_inline("requirepass", inline.requirepass.as_ref()));
    found.extend(of_inline("sentinel-pass", inline.sentinel_pass.as_ref()));
    for (group, (_, password)) in &inline.masters {
        found.extend(of_inline(&format!("auth-pass of '{group}'"), Some(password)));
    }
    for (index, line) in config.users.iter().enumerate() {
        found.extend(of_user_line(&format!("users[{index}]"), &line.0));
    }
    for (index, webhook) in config.webhooks.iter().enumerate() {
        for (name, value) in &webhook.headers {
            // HTTP ignores white space around a header's value.
            let warning = of_secret("the value", value.trim());
            found.extend(
                warning.map(|text| ConfigError::key(format!("webhooks[{index}].headers.{name}"), text)),
            );
        }
    }
    found
}

fn of_inline(key: &str, password: Option<&Secret>) -> Option<ConfigError> {
    Some(ConfigError::key(key, of_secret("the password", password?.expose())?))
}

fn of_user_line(key: &str, line: &str) -> Option<ConfigError> {
    let words = line.split_ascii_whitespace();
    let subject = format!("a password of '{}'", words.clone().next()?.escape_debug());
    Some(ConfigError::key(key, of_user(&subject, words)?))
}

/// Random passwords contain `$` and brackets too, so only a complete reference to a name counts.
fn has_placeholder(secret: &str) -> bool {
    let is_name = |text: &str| {
        let name = text.split(':').next().unwrap_or_default().trim();
        name.starts_with(|c: char| !c.is_ascii_digit())
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.".contains(&byte))
    };
    let is_bare_variable =
        secret.strip_prefix('$').is_some_and(|name| is_name(name) && !name.contains(char::is_lowercase));
    is_bare_variable
        || PLACEHOLDERS.iter().any(|&(open, close)| {
            secret
                .split(open)
                .skip(1)
                .any(|rest| rest.split_once(close).is_some_and(|(inner, _)| is_name(inner)))
        })
}
