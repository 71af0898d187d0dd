//! The ACL users of an old server or sentinel.

use crate::base::config::{Secret, conf_line};
use crate::base::session::acl::{self, Acl, User};
use crate::client::Failure;
use crate::deploy::app_user;
use crate::deploy::config_files::host;
use std::path::Path;

const DEFAULT: &str = "default";
const ALL_RIGHTS: &str = "~* &* +@all";

/// How clients log in without a user name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum DefaultLogin {
    Open,
    Password,
    Refused,
}

pub(super) struct Users {
    /// The definitions other than the default user's, with hashes in place of passwords.
    pub(super) named: Vec<String>,
    /// The default user's definition, if the files have one. It overrides `requirepass`.
    pub(super) default_line: Option<String>,
    default: User,
}

impl Users {
    /// The users of an `aclfile` become definitions too, because the units may not write such a file.
    pub(super) fn read(
        file: &Path,
        definitions: &[&str],
        aclfile: Option<&Path>,
        requirepass: Option<&Secret>,
    ) -> Result<Self, Failure> {
        let text = aclfile.map(host::read).transpose()?.unwrap_or_default();
        let lines = definitions.iter().copied().chain(acl::definitions_in(&text)).map(with_hashes);
        let (mut defaults, named): (Vec<_>, Vec<_>) = lines.partition(|line| name_of(line) == DEFAULT);
        let default_line = defaults.pop();
        // Loading an aclfile resets the default user, also if the file does not name it.
        let requirepass = requirepass.filter(|_| aclfile.is_none());
        let login = requirepass.map_or_else(|| "nopass".to_owned(), |it| format!("#{}", app_user::hash(it)));
        let line = default_line.clone().unwrap_or_else(|| format!("{DEFAULT} on {login} {ALL_RIGHTS}"));
        let default = parse(&line)
            .map_err(|why| Failure::usage(format!("{}: {why}", aclfile.unwrap_or(file).display())))?;
        Ok(Users { named, default_line, default })
    }

    pub(super) fn login(&self) -> DefaultLogin {
        match (self.default.enabled, self.default.no_password) {
            (true, true) => DefaultLogin::Open,
            (true, false) if self.default.hashes().next().is_some() => DefaultLogin::Password,
            _ => DefaultLogin::Refused,
        }
    }

    /// The first of `candidates` that is a password of the default user.
    pub(super) fn password<'a>(&self, candidates: &[Option<&'a Secret>]) -> Option<&'a Secret> {
        candidates.iter().flatten().copied().find(|it| self.default.lists_password(&it.expose_bytes()))
    }

    /// Whether `requirepass` alone describes the default user, as it does for the line that CONFIG REWRITE adds.
    pub(super) fn is_default_plain(&self) -> bool {
        let Some(line) = &self.default_line else { return true };
        let rules = Vec::from_iter(line.split(' ').skip(1));
        let grants = [["~*", "allkeys"], ["&*", "allchannels"], ["+@all", "allcommands"]];
        let is_plain = |rule: &&str| {
            rule.starts_with('#')
                || ["on", "nopass", "sanitize-payload", "alldbs"].contains(rule)
                || grants.as_flattened().contains(rule)
        };
        self.default.enabled
            && self.default.hashes().count() <= 1
            && rules.iter().all(is_plain)
            && grants.iter().all(|spellings| spellings.iter().any(|rule| rules.contains(rule)))
    }
}

pub(super) fn name_of(definition: &str) -> &str {
    definition.split(' ').next().unwrap_or_default()
}

pub(super) fn parse(definition: &str) -> Result<User, String> {
    let user = Acl::default().parse_definitions([definition])?.into_values().next();
    user.ok_or_else(|| "a user needs a name".to_owned())
}

fn with_hashes(definition: &str) -> String {
    let words = definition.split_ascii_whitespace().enumerate().map(|(index, word)| {
        conf_line::hashed_password_rule(word).filter(|_| index > 0).unwrap_or_else(|| word.to_owned())
    });
    Vec::from_iter(words).join(" ")
}
