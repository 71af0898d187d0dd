//! The text of one shared user. Its format is in `docs/internals/formats.md#the-stored-shared-state`.

use crate::base::config::server::ServerConfig;
use crate::base::model::shared_state::{SharedState, SharedUser};
use crate::base::session::acl::user::hash;
use crate::base::session::acl::{RuleError, User};

const OWN_PASSWORDS: &str = "own-passwords";
const REQUIREPASS: &str = "requirepass ";
const COMMANDS: &str = "commands ";

pub(super) struct Definition {
    pub(super) user: User,
    pub(super) passwords: Passwords,
    /// Digests of the last ACL SETUSER commands, oldest first.
    pub(super) commands: Vec<String>,
}

/// Where the user's passwords apply. Only those of `default` are restricted, so that they cannot undo a rotation.
#[derive(PartialEq, Eq)]
pub(super) enum Passwords {
    Shared,
    /// No ACL command has changed them, so each server keeps its own.
    Own,
    /// On servers whose `requirepass` has this hash.
    WithRequirepass(String),
}

impl Passwords {
    pub(super) fn with_requirepass_of(config: &ServerConfig) -> Self {
        let password = config.requirepass.as_ref();
        Passwords::WithRequirepass(
            password.map_or("none".to_owned(), |it| hex::encode(hash(&it.expose_bytes()))),
        )
    }

    pub(super) fn apply_to(&self, config: &ServerConfig) -> bool {
        *self == Passwords::Shared || *self == Passwords::with_requirepass_of(config)
    }
}

impl Definition {
    pub(super) fn find(state: &SharedState, name: &str) -> Option<Self> {
        match state.users.get(name)?.value.as_ref()? {
            SharedUser::Rules(text) => Definition::decode(name, text).ok(),
            SharedUser::Deleted { .. } => None,
        }
    }

    pub(super) fn encode(&self) -> String {
        let mut user = self.user.clone();
        if self.passwords == Passwords::Own {
            user.copy_passwords(&User::new(""));
        }
        let mut rules: Vec<String> = user.flags().into_iter().map(str::to_owned).collect();
        rules.extend(user.hashes().map(|hash| format!("#{hash}")));
        rules.push(user.root().written_text());
        let mut lines = vec![rules.join(" ")];
        // One line each, because a pattern may contain parentheses.
        lines.extend(user.selectors().iter().map(|selector| format!("({})", selector.written_text())));
        match &self.passwords {
            Passwords::Shared => {}
            Passwords::Own => lines.push(OWN_PASSWORDS.to_owned()),
            Passwords::WithRequirepass(hash) => lines.push(format!("{REQUIREPASS}{hash}")),
        }
        if !self.commands.is_empty() {
            lines.push(format!("{COMMANDS}{}", self.commands.join(" ")));
        }
        lines.join("\n")
    }

    pub(super) fn decode(name: &str, text: &str) -> Result<Self, RuleError> {
        let (mut user, mut passwords, mut commands) = (User::new(name), Passwords::Shared, Vec::new());
        for line in text.split('\n') {
            if line == OWN_PASSWORDS {
                passwords = Passwords::Own;
            } else if let Some(hash) = line.strip_prefix(REQUIREPASS) {
                passwords = Passwords::WithRequirepass(hash.to_owned());
            } else if let Some(digests) = line.strip_prefix(COMMANDS) {
                commands = digests.split(' ').map(str::to_owned).collect();
            } else if line.starts_with('(') {
                user.apply(line.as_bytes())?;
            } else {
                line.split_ascii_whitespace().try_for_each(|rule| user.apply(rule.as_bytes()))?;
            }
        }
        Ok(Definition { user, passwords, commands })
    }
}
