//! An ACL change, and its result for the current users. The result is computed again after a conflict, so that
//! concurrent changes of one user add up.

use super::definition::{Definition, Passwords};
use super::users::{Updates, Users, differences};
use crate::model::shared_state::{BYTES_MAX, SharedState, SharedUser, UserRequest};
use crate::server::context::Context;
use crate::session::acl::user::hash;
use crate::session::acl::{User, UserTable};
use std::collections::BTreeMap;

/// How many ACL SETUSER commands of one user are recognized when a program repeats them on the next server.
const COMMANDS_KEPT: usize = 8;

pub(crate) enum Change {
    SetUser {
        name: String,
        rules: Vec<Vec<u8>>,
    },
    DeleteUsers(Vec<String>),
    /// ACL LOAD, with the users of the file.
    Load(UserTable),
    /// Lines of the `aclfile` that were edited before a SIGHUP.
    Replace(BTreeMap<String, Option<User>>),
    /// VEDETTE SHAREUSERS: all users of this server, and the deletion of those that only others have.
    Adopt {
        deleted: Vec<String>,
    },
    /// Marks deleted users that this server's files define.
    KeepDeletions,
    /// Replaces the shared passwords of `default` with this server's.
    DefaultPasswords,
}

impl Change {
    /// Recognizes ACL SETUSER and ACL DELUSER.
    #[inline]
    pub(crate) fn is_command(argv: &[&[u8]]) -> bool {
        matches!(argv, [acl, verb, _, ..] if acl.eq_ignore_ascii_case(b"acl")
            && (verb.eq_ignore_ascii_case(b"setuser") || verb.eq_ignore_ascii_case(b"deluser")))
    }

    /// Parses a request for which [`Self::is_command`] holds.
    pub(crate) fn parse(argv: &[&[u8]]) -> Result<Self, String> {
        check_size(argv.iter().map(|arg| arg.len() + 1).sum())?;
        if argv[1].eq_ignore_ascii_case(b"deluser") {
            return names_to_delete(&argv[2..]).map(Change::DeleteUsers);
        }
        let rules = argv[3..].iter().map(|rule| rule.to_vec()).collect();
        Ok(Change::SetUser { name: String::from_utf8_lossy(argv[2]).into_owned(), rules })
    }

    /// The error is the reply for the client.
    pub(super) fn updates(
        &self,
        cx: &Context,
        users: &Users,
        state: &SharedState,
    ) -> Result<Updates, String> {
        let acl = &cx.hub.auth.acl;
        let deletions = |names: &[String]| names.iter().map(|name| (name.clone(), None)).collect::<Updates>();
        Ok(match self {
            Change::SetUser { name, rules } => {
                let is_repeat =
                    Definition::find(state, name).is_some_and(|it| it.commands.contains(&digest(rules)));
                let user =
                    acl.edited_user(name, rules, is_repeat).map_err(|reason| format!("ERR {reason}"))?;
                Updates::from([(name.clone(), Some(user))])
            }
            Change::DeleteUsers(names) => deletions(names),
            Change::Load(loaded) => differences(acl.table(), loaded),
            Change::Replace(updates) => updates.clone(),
            Change::Adopt { deleted } => {
                let own = acl.users().map(|user| (user.name.clone(), Some(user.clone())));
                deletions(deleted).into_iter().chain(own).collect()
            }
            Change::DefaultPasswords => {
                Updates::from_iter(acl.user("default").map(|user| (user.name.clone(), Some(user.clone()))))
            }
            Change::KeepDeletions => {
                users.deletions_to_keep(state).map(|name| (name.to_owned(), None)).collect()
            }
        })
    }

    pub(super) fn request(
        &self,
        cx: &mut Context,
        users: &Users,
        state: &SharedState,
        updates: &Updates,
    ) -> Result<UserRequest, String> {
        let adopts = matches!(self, Change::Adopt { .. });
        let mut shared = BTreeMap::new();
        for (name, user) in updates {
            let value = match user {
                Some(user) if !user.has_exact_text() => {
                    return Err("ERR the command rules of a shared user cannot contain spaces".to_owned());
                }
                Some(user) => SharedUser::Rules(self.definition(cx, state, user).encode()),
                None => {
                    let last = state.users.get(name).and_then(|entry| entry.value.as_ref());
                    let in_files = !matches!(self, Change::DeleteUsers(_))
                        || users.is_in_files(name)
                        || last == Some(&SharedUser::Deleted { in_files: true });
                    SharedUser::Deleted { in_files }
                }
            };
            shared.insert(name.clone(), Some(value));
        }
        // Small enough to be exact for every reader of JSON.
        let request = UserRequest { id: cx.rng.u64(1..1 << 53), base: state.revision, users: shared, adopts };
        check_size(request.encode().len()).map(|()| request)
    }

    fn definition(&self, cx: &Context, state: &SharedState, user: &User) -> Definition {
        let mut user = user.clone();
        let last = Definition::find(state, &user.name);
        let mut commands = last.as_ref().map_or_else(Vec::new, |last| last.commands.clone());
        let sets_passwords = matches!(self, Change::Adopt { .. } | Change::DefaultPasswords)
            || !cx.hub.auth.acl.user(&user.name).is_some_and(|current| current.has_passwords_of(&user));
        let passwords = match last {
            _ if user.name != "default" => Passwords::Shared,
            _ if sets_passwords => Passwords::with_requirepass_of(&cx.config),
            None => Passwords::Own,
            // Servers with another `requirepass` may still use the shared passwords.
            Some(last) => {
                user.copy_passwords(&last.user);
                last.passwords
            }
        };
        if let Change::SetUser { rules, .. } = self
            && !commands.contains(&digest(rules))
        {
            commands.push(digest(rules));
            commands.drain(..commands.len().saturating_sub(COMMANDS_KEPT));
        }
        Definition { user, passwords, commands }
    }
}

/// Skips names that no user can have.
pub(super) fn names_to_delete(args: &[&[u8]]) -> Result<Vec<String>, String> {
    if args.contains(&&b"default"[..]) {
        return Err("ERR The 'default' user cannot be removed".to_owned());
    }
    let names = args.iter().map(|name| String::from_utf8_lossy(name).into_owned());
    Ok(names.filter(|name| crate::session::acl::check_name(name).is_ok()).collect())
}

fn digest(rules: &[Vec<u8>]) -> String {
    hex::encode(&hash(&rules.join(&0))[..4])
}

fn check_size(bytes: usize) -> Result<(), String> {
    if bytes <= BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "ERR shared users are limited to {BYTES_MAX} bytes; use `share-users no` and an aclfile on each server"
    ))
}
