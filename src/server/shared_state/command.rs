//! Parses the VEDETTE subcommands that carry the shared state. They take no epoch, and work in every role.

use super::change::{Change, names_to_delete};
use crate::base::config::server::group_settings;
use crate::base::model::GroupId;
use crate::base::model::shared_state::{AgreedEdits, RequestOutcome, TombstoneQuery, Update, UserRequest};
use crate::base::session::login::Login;
use crate::data::commands::CommandError;
use crate::server::supervision::state::commands::number_at;

const SUBCOMMANDS: [&str; 7] =
    ["CHECKSETTINGS", "CHECKUSERS", "SETSHARED", "GETSHARED", "GETREQUEST", "ENDREQUEST", "SHAREUSERS"];

pub(crate) struct SharedCommand {
    pub(crate) group: String,
    pub(crate) group_id: Option<GroupId>,
    pub(crate) verb: Verb,
}

pub(crate) enum Verb {
    /// Names and values.
    CheckSettings(Vec<Vec<u8>>),
    CheckUsers(UserRequest),
    SetShared(Update),
    GetShared,
    NeededTombstones(TombstoneQuery),
    GetChangedLines,
    ShareEdits(AgreedEdits),
    /// The credentials with which the sender would log in now.
    CurrentLogin(Login),
    GetRequest,
    EndRequest(u64, RequestOutcome),
    ShareUsers(Change),
}

pub(crate) fn is_shared_command(argv: &[&[u8]]) -> bool {
    SUBCOMMANDS.iter().any(|name| argv[1].eq_ignore_ascii_case(name.as_bytes()))
}

impl SharedCommand {
    pub(crate) fn parse(argv: &[&[u8]]) -> Result<Self, CommandError> {
        let arity = || CommandError::Arity("vedette".into());
        let [_, verb, group, args @ ..] = argv else { return Err(arity()) };
        let (args, group_id) = match args {
            [args @ .., keyword, id] if keyword.eq_ignore_ascii_case(b"GROUPID") => {
                let id = GroupId::parse(&String::from_utf8_lossy(id));
                (args, Some(id.ok_or("ERR group id must be 32 hex digits")?))
            }
            args => (args, None),
        };
        let verb = match (verb.to_ascii_uppercase().as_slice(), args) {
            (b"SETSHARED", [state]) => Verb::SetShared(
                Update::decode(state).map_err(|reason| CommandError::Text(format!("ERR {reason}")))?,
            ),
            (b"CHECKSETTINGS", pairs) if pairs.len() % 2 == 0 => {
                // A trial has effects outside the core, which a port or a certificate must not have.
                for name in pairs.iter().step_by(2) {
                    group_settings::find(&String::from_utf8_lossy(name))
                        .map_err(|reason| CommandError::Text(format!("ERR {reason}")))?;
                }
                Verb::CheckSettings(pairs.iter().map(|word| word.to_vec()).collect())
            }
            (b"CHECKUSERS", [request]) => {
                Verb::CheckUsers(UserRequest::decode(request).ok_or(CommandError::Syntax)?)
            }
            (b"GETSHARED", []) => Verb::GetShared,
            (b"GETSHARED", [keyword, query]) if keyword.eq_ignore_ascii_case(b"NEEDED") => {
                Verb::NeededTombstones(serde_json::from_slice(query).map_err(|_| CommandError::Syntax)?)
            }
            (b"GETSHARED", [keyword]) if keyword.eq_ignore_ascii_case(b"EDITS") => Verb::GetChangedLines,
            (b"SETSHARED", [keyword, edits]) if keyword.eq_ignore_ascii_case(b"EDITS") => {
                Verb::ShareEdits(serde_json::from_slice(edits).map_err(|_| CommandError::Syntax)?)
            }
            (b"CHECKUSERS", [keyword, user, digits]) if keyword.eq_ignore_ascii_case(b"LOGIN") => {
                let mut hash = [0; 32];
                hex::decode_to_slice(digits, &mut hash).map_err(|_| CommandError::Syntax)?;
                Verb::CurrentLogin(Login::with_hash(&String::from_utf8_lossy(user), hash))
            }
            (b"GETREQUEST", []) => Verb::GetRequest,
            (b"ENDREQUEST", [_, outcome]) => Verb::EndRequest(
                number_at(args, 0)?,
                RequestOutcome::decode(outcome).ok_or(CommandError::Syntax)?,
            ),
            (b"SHAREUSERS", names) => Verb::ShareUsers(Change::Adopt {
                deleted: names_to_delete(names).map_err(CommandError::Text)?,
            }),
            _ => return Err(arity()),
        };
        Ok(SharedCommand { group: String::from_utf8_lossy(group).into_owned(), group_id, verb })
    }
}
