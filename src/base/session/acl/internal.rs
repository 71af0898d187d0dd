//! Further conditions for the commands that sentinels and servers send to a server: `VEDETTE`, and Vedette's
//! options of `REPLCONF`.
//!
//! Rules written for Redis, such as `+@all -acl`, include these commands without their author knowing. So a
//! selector that does not name one may run it only if it could do the same with ordinary commands. The login of a
//! cluster's servers to each other is exempt for `REPLCONF`, so that it needs no key or channel rules.

use super::catalogue::{self, R, RW};
use super::selector::Selector;
use super::user::User;
use crate::base::resp::command::acl::ADMIN;

/// Whether a request is a `REPLCONF` that the command rules allow together with `PSYNC`. That is enough for the login of a
/// cluster's servers to each other.
pub(super) fn allows_cluster_user(user: &User, index: Option<usize>, argv: &[&[u8]]) -> bool {
    index.is_some_and(|index| catalogue::entries()[index].name.split('|').next() == Some("replconf"))
        && std::iter::once(user.root())
            .chain(user.selectors())
            .any(|selector| selector.allows_command(index, argv) && selector.has_command("psync"))
}

struct Row {
    subcommands: &'static [&'static str],
    /// Whether the selector can do the same with ordinary commands other than ACL SETUSER.
    has_equivalent: fn(&Selector) -> bool,
}

/// A subcommand without a row has no equivalent.
#[rustfmt::skip]
const VEDETTE: &[Row] = &[
    // These read password hashes, change users, or reveal which logins are in use.
    Row {
        subcommands: &["checkusers", "endrequest", "getrequest", "getshared", "setshared", "shareusers"],
        has_equivalent: |_| false,
    },
    // A client that chooses its own address evades the login throttle and misleads ACL LOG.
    Row { subcommands: &["proxy"], has_equivalent: |_| false },
    Row { subcommands: &["checksettings"], has_equivalent: |it| it.has_command("config|set") },
    Row {
        subcommands: &[
            "check", "endrestore", "fence", "fleet", "follow", "lease", "map", "noswitchover", "promote",
            "release", "supply", "switch", "takeover",
        ],
        has_equivalent: may_change_role,
    },
    Row {
        subcommands: &["getmap"],
        has_equivalent: |it| it.has_command("cluster|nodes") || may_change_role(it),
    },
    Row {
        subcommands: &["restore"],
        has_equivalent: |it| it.has_command("flushall") && may_write_all_data(it),
    },
    Row { subcommands: &["verify"], has_equivalent: may_read_all_data },
    Row {
        subcommands: &["drill"],
        has_equivalent: |it| it.has_command("debug") || it.has_command("shutdown"),
    },
];

/// The handshakes of the cluster bus and of a slot move. The server accepts messages and keys only on a
/// connection that has passed one, and does not check them against channel and key rules.
const REPLCONF: &[Row] = &[
    Row { subcommands: &["vedette-bus"], has_equivalent: may_publish_everywhere },
    Row { subcommands: &["vedette-import"], has_equivalent: may_write_all_data },
];

/// In Redis, REPLCONF has no effect beyond its connection without PSYNC. These options do, so they need it
/// too. For example, the sentinels log in to the address of a connection that has sent `vedette-awaits`.
const OPTIONS_NEEDING_PSYNC: [&str; 5] =
    ["vedette-awaits", "vedette-bus", "vedette-group", "vedette-import", "vedette-timestamps"];

fn may_change_role(selector: &Selector) -> bool {
    selector.has_command("replicaof") || selector.has_command("slaveof")
}

fn may_read_all_data(selector: &Selector) -> bool {
    let has_access = selector.allows_all_keys(R) && selector.allows_all_databases();
    selector.has_command("psync")
        || (has_access && selector.has_command("scan") && selector.has_command("dump"))
}

/// The data includes the function libraries, which run with the permissions of their callers.
fn may_write_all_data(selector: &Selector) -> bool {
    let has_access = selector.allows_all_keys(RW) && selector.allows_all_databases();
    has_access && selector.has_command("restore") && selector.has_command("function|restore")
}

fn may_publish_everywhere(selector: &Selector) -> bool {
    selector.allows_all_channels() && selector.has_command("publish") && selector.has_command("spublish")
}

/// Whether a rule allows one of these commands by name. Such a rule has an effect even after `+@all`.
pub(super) fn is_explicit_grant(rule: &str) -> bool {
    matches!(rule.split('|').next(), Some("+vedette" | "+replconf"))
}

/// Whether a request that the selector's command rules allow also meets the conditions of this module.
#[inline]
pub(super) fn allows(selector: &Selector, index: Option<usize>, argv: &[&[u8]]) -> bool {
    let Some(index) = index else { return true };
    let entry = &catalogue::entries()[index];
    entry.categories & ADMIN == 0 || allows_admin_command(selector, entry.name, argv)
}

fn allows_admin_command(selector: &Selector, name: &str, argv: &[&[u8]]) -> bool {
    let Some(&subcommand) = argv.get(1) else { return true };
    let is_allowed = match name.split('|').next() {
        Some("vedette") => allows_vedette(selector, subcommand, argv),
        Some("replconf") => allows_replconf(selector, subcommand, argv),
        _ => true,
    };
    // With ACL SETUSER, a user can give itself any permission.
    is_allowed || selector.has_command("acl|setuser")
}

fn allows_vedette(selector: &Selector, subcommand: &[u8], argv: &[&[u8]]) -> bool {
    if selector.names("+vedette", subcommand) {
        return true;
    }
    // Unlike the other forms of VERIFY, this one replaces a replica's data.
    let is_resync = subcommand.eq_ignore_ascii_case(b"verify")
        && argv.get(2).is_some_and(|verb| verb.eq_ignore_ascii_case(b"resync"));
    if is_resync {
        return may_change_role(selector);
    }
    find(VEDETTE, subcommand).is_some_and(|row| (row.has_equivalent)(selector))
}

fn allows_replconf(selector: &Selector, first_option: &[u8], argv: &[&[u8]]) -> bool {
    let needs_psync = argv.iter().skip(1).step_by(2).any(|option| is_one_of(option, &OPTIONS_NEEDING_PSYNC));
    if needs_psync && !selector.has_command("psync") {
        return false;
    }
    find(REPLCONF, first_option)
        .is_none_or(|row| selector.names("+replconf", first_option) || (row.has_equivalent)(selector))
}

fn find(rows: &'static [Row], subcommand: &[u8]) -> Option<&'static Row> {
    rows.iter().find(|row| is_one_of(subcommand, row.subcommands))
}

fn is_one_of(word: &[u8], names: &[&str]) -> bool {
    names.iter().any(|name| word.eq_ignore_ascii_case(name.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(rules: &str) -> Selector {
        let mut selector = Selector::default();
        for rule in rules.split(' ') {
            selector.apply(rule.as_bytes()).unwrap();
        }
        selector
    }

    #[test]
    fn every_vedette_subcommand_has_a_row() {
        for index in catalogue::subcommands(catalogue::find("vedette").unwrap()) {
            let entry = &catalogue::entries()[index];
            let subcommand = entry.name.strip_prefix("vedette|").unwrap();
            assert!(find(VEDETTE, subcommand.as_bytes()).is_some(), "{} needs a row", entry.name);
            assert_ne!(entry.categories & ADMIN, 0, "{} is checked only if it is in @admin", entry.name);
        }
    }

    #[test]
    fn explicit_grants_are_kept_in_any_order_until_they_are_revoked() {
        for (rules, expected) in [
            ("+@all +vedette -acl", "+@all +vedette -acl"),
            ("+vedette +get +@all -acl", "+@all +vedette -acl"),
            ("+@admin +vedette|lease +replconf +psync", "-@all +@admin +vedette|lease +replconf"),
            ("+vedette|future allcommands", "+@all +vedette|future"),
            ("+vedette|lease -vedette +@all", "+@all"),
            ("+vedette +replconf -@all", "-@all"),
        ] {
            let selector = parse(rules);
            assert_eq!(selector.commands_text(false), expected);
            assert_eq!(parse(&selector.written_text()), selector, "{rules}");
        }
        assert!(parse("+vedette ~* &* +@all").is_unlimited());
    }
}
