//! Fuzzes the sentinel's reader of ACL LIST.

use super::Verdict;
use vedette::base::session::acl::digests::Users;
use vedette::base::stdx::Rng;

pub(super) fn user_list(bytes: &[u8], _: &mut Rng) -> Verdict {
    let text = String::from_utf8_lossy(bytes);
    let users = Users::parse(text.lines());
    let newer_form = Users::parse(text.replace(" resetchannels ", " resetchannels alldbs ").lines());
    match users.differences(&newer_form, true).next() {
        Some(difference) => Err(format!("a printed default counts as a difference: {difference:?}")),
        None => Ok(()),
    }
}
