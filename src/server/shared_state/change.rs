//! An ACL change, and its result for the current users. The result is computed again after a conflict, so that
//! concurrent changes of one user add up.

use super::definition::{Definition, Passwords};
use super::files::Files;
use super::users::{Updates, Users, differences};
use crate::base::config::limits::USERS_MAX;
use crate::base::model::shared_state::{
    PART_BYTES_MAX, PartSize, RoomNeeded, SharedState, SharedUser, UserRequest, entry_bytes,
};
use crate::base::session::acl::user::hash;
use crate::base::session::acl::{User, too_many_users};
use crate::server::context::Context;
use serde::Serialize;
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
    Load(Files),
    /// The edits on which all servers' files agree, and the changes that only this server has applied.
    Own,
    /// VEDETTE SHAREUSERS: all users of this server, and the deletion of those that only others have.
    Adopt {
        deleted: Vec<String>,
    },
    /// Replaces the shared passwords of `default` with this server's.
    DefaultPasswords,
}

/// As much of a change as fits into one log entry.
#[derive(Serialize)]
pub(super) struct Part {
    #[serde(flatten)]
    request: UserRequest,
    #[serde(flatten)]
    room: RoomNeeded,
}

impl Part {
    pub(super) fn id(&self) -> u64 {
        self.request.id
    }

    pub(super) fn names(&self) -> impl ExactSizeIterator<Item = &String> {
        self.request.users.keys()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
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
            Change::Load(files) => {
                let loaded = |name: &str| files.user_to_share(cx, name, acl.user(name));
                let edited = users.changed_alone().map(|name| (name.clone(), loaded(name)));
                let updates: Updates = differences(cx, files, loaded).into_iter().chain(edited).collect();
                let mut defined = updates.iter().filter(|(name, user)| *name != "default" && user.is_some());
                if defined.nth(USERS_MAX).is_some() {
                    return Err(format!("ERR {}", too_many_users()));
                }
                updates
            }
            Change::Own => users.changes_to_offer(),
            Change::Adopt { deleted } => {
                let own = acl.users().map(|user| (user.name.clone(), Some(user.clone())));
                deletions(deleted).into_iter().chain(own).collect()
            }
            Change::DefaultPasswords => {
                Updates::from_iter(acl.user("default").map(|user| (user.name.clone(), Some(user.clone()))))
            }
        })
    }

    pub(super) fn first_part(
        &self,
        cx: &mut Context,
        users: &Users,
        state: &SharedState,
        updates: &Updates,
    ) -> Result<Part, String> {
        let last = |name: &str| state.users.get(name).and_then(|entry| entry.value.as_ref());
        // Another server can refuse only the change of a replication login, so no other part may precede it.
        // Deletions come next, because they make room.
        let mut ordered = Vec::from_iter(updates);
        ordered.sort_by_cached_key(|(name, user)| {
            (!cx.hub.auth.acl.user(name).is_some_and(|current| current.may_run("psync")), user.is_some())
        });
        let (mut size, mut shared) = (PartSize::default(), BTreeMap::new());
        let (mut later_bytes, mut replaced_bytes) = (0, 0);
        for (name, user) in ordered {
            let value = Some(match user {
                Some(user) if !user.has_exact_text() => {
                    return Err("ERR the command rules of a shared user cannot contain spaces".to_owned());
                }
                Some(user) => SharedUser::Rules(self.definition(cx, state, user).encode()),
                None => {
                    let in_files = !matches!(self, Change::DeleteUsers(_))
                        || users.files().defines(name)
                        || last(name) == Some(&SharedUser::Deleted { in_files: true });
                    SharedUser::Deleted { in_files }
                }
            });
            let bytes = entry_bytes(name, &value);
            check_size(bytes)?;
            if size.add(name, &value) {
                shared.insert(name.clone(), value);
            } else {
                later_bytes += bytes;
                replaced_bytes += state.users.get(name).map_or(0, |entry| entry_bytes(name, &entry.value));
            }
        }
        let room = RoomNeeded {
            revokes: updates.iter().all(|(name, user)| is_revocation(cx, state, name, user.as_ref())),
            later_bytes: later_bytes.saturating_sub(replaced_bytes),
        };
        let adopts = matches!(self, Change::Adopt { .. });
        // Small enough to be exact for every reader of JSON.
        let request = UserRequest { id: cx.rng.u64(1..1 << 53), base: state.revision, users: shared, adopts };
        Ok(Part { request, room })
    }

    fn definition(&self, cx: &Context, state: &SharedState, user: &User) -> Definition {
        let mut user = user.clone();
        // A restore compares the definition with ACL LIST.
        if !cx.hub.auth.acl.has_latest_forms {
            user.drop_rules_without_effect();
        }
        let last = Definition::find(state, &user.name);
        let mut commands = last.as_ref().map_or_else(Vec::new, |last| last.commands.clone());
        let differs =
            |last: &Definition| last.passwords.apply_to(&cx.config) && !last.user.has_passwords_of(&user);
        let sets_passwords = matches!(self, Change::Adopt { .. } | Change::DefaultPasswords | Change::Own)
            || last.as_ref().is_some_and(differs)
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
    Ok(names.filter(|name| crate::base::session::acl::check_name(name).is_ok()).collect())
}

pub(super) fn is_revocation(cx: &Context, state: &SharedState, name: &str, user: Option<&User>) -> bool {
    // A pending change is already in effect here, so the server's own user counts only if it is not shared.
    let shared = Definition::find(state, name).map(|definition| definition.user);
    let before = shared.as_ref().or(cx.hub.auth.acl.user(name).filter(|_| !state.users.contains_key(name)));
    user.is_none_or(|user| before.is_some_and(|before| grants(user) <= grants(before)))
}

/// The number of passwords, patterns, selectors and allowing rules. A change that does not raise it counts as a
/// revocation, so that a leaked password can always be replaced.
fn grants(user: &User) -> usize {
    let is_grant = |rule: &&str| *rule == "nopass" || rule.starts_with(['#', '~', '%', '&', '+', '(']);
    user.text().split(' ').skip(2).filter(is_grant).count()
}

fn digest(rules: &[Vec<u8>]) -> String {
    hex::encode(&hash(&rules.join(&0))[..4])
}

fn check_size(bytes: usize) -> Result<(), String> {
    if bytes <= PART_BYTES_MAX {
        return Ok(());
    }
    Err(format!(
        "ERR an ACL command and a shared user are each limited to {} KiB; divide it, or use `share-users no` and an \
         aclfile on each server",
        PART_BYTES_MAX >> 10
    ))
}
