//! HTTP access control: the `http-users` and `http-view` keys of `sentinel.yaml`.

use super::ConfigError;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::path::PathBuf;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct HttpUser {
    pub name: String,
    /// File with the secret that serves as both this user's Basic password and Bearer token.
    pub secret_file: PathBuf,
    #[serde(default)]
    pub may: HttpRight,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HttpRight {
    /// Read-only access.
    #[default]
    View,
    /// Read access, plus the actions of the status page and the API.
    Act,
}

/// Who has read access. Health endpoints are public in either case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HttpView {
    Anybody,
    Users,
}

impl HttpView {
    pub(crate) fn default_for(users: &[HttpUser]) -> Self {
        if users.is_empty() { HttpView::Anybody } else { HttpView::Users }
    }
}

pub(crate) fn validate(users: &[HttpUser], view: Option<HttpView>, errors: &mut Vec<ConfigError>) {
    let mut names = BTreeSet::new();
    for (index, user) in users.iter().enumerate() {
        let key = format!("http-users[{index}].name");
        let fits = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_' | b'@');
        if user.name.is_empty() || user.name.len() > 64 || !user.name.bytes().all(fits) {
            let message = format!(
                "'{}' is not a valid user name; use letters, digits, '.', '-', '_' and '@' (at most 64)",
                user.name
            );
            errors.push(ConfigError::key(key.clone(), message));
        }
        if !names.insert(&user.name) {
            errors.push(ConfigError::key(key, format!("two users are named '{}'; rename one", user.name)));
        }
    }
    if view == Some(HttpView::Users) && users.is_empty() {
        errors.push(ConfigError::key(
            "http-view",
            "access is limited to users, but none is defined: add http-users, or set `http-view: anybody`",
        ));
    }
}
