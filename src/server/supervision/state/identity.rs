//! The identity of a group: its name and, once sentinels have assigned one, its id.
//!
//! Addresses get reused and different installations choose the same name, so servers compare identities before
//! they replicate from each other or list each other.

use crate::base::model::GroupId;
use std::fmt;

/// Longest group name that a server accepts.
pub(crate) const NAME_BYTES_MAX: usize = 128;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct GroupIdentity {
    pub(crate) name: String,
    pub(crate) id: Option<GroupId>,
}

impl GroupIdentity {
    /// `None` if the name or the id is malformed.
    pub(crate) fn parse(name: &str, id: Option<&str>) -> Option<Self> {
        let id = match id {
            Some(id) => Some(GroupId::parse(id)?),
            None => None,
        };
        is_valid_name(name).then(|| GroupIdentity { name: name.to_owned(), id })
    }

    /// A missing id is not a conflict: that server has not received the id yet.
    pub(crate) fn conflicts_with(&self, other: &GroupIdentity) -> bool {
        self.name != other.name || matches!((&self.id, &other.id), (Some(a), Some(b)) if a != b)
    }

    /// The status reply to `REPLCONF vedette-group`, without the leading `+`.
    pub(crate) fn to_reply(&self) -> String {
        match &self.id {
            Some(id) => format!("GROUP {} {id}", self.name),
            None => format!("GROUP {}", self.name),
        }
    }

    /// `None` for any other reply line: the server has no group, or does not know the option.
    pub(crate) fn from_reply(line: &str) -> Option<Self> {
        let mut tokens = line.strip_prefix("+GROUP ")?.split(' ');
        GroupIdentity::parse(tokens.next()?, tokens.next())
    }

    /// The error that a server of this group gives to a server or sentinel of another group.
    pub(crate) fn wrong_group_error(&self) -> String {
        format!(
            "WRONGGROUP this server belongs to {self}; check the address, or, to move the server to another group, \
             send it VEDETTE RELEASE {}, or stop it and remove its vedette-PORT.state",
            self.name
        )
    }
}

impl fmt::Display for GroupIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "group '{}'", self.name)?;
        self.id.as_ref().map_or(Ok(()), |id| write!(f, " with id {id}"))
    }
}

pub(crate) fn is_valid_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic())
}
