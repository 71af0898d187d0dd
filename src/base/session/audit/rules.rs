//! Which commands are logged, and how much of them.
//!
//! Every command in `@admin`, and every write without keys, is logged unless it is exempt here. One that has no rule yet is
//! logged without its arguments.

use crate::base::resp::command::acl::{self, Categories};

/// The arguments that appear after the command's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shown {
    /// Up to this many. A request whose first argument is the given verb is routine, and is not logged.
    First(usize, Option<&'static str>),
    /// Names and values, which begin at this index.
    Settings(usize),
    /// A user's name and ACL rules.
    UserRules,
}

const ALL: Shown = Shown::First(usize::MAX, None);

const fn first(count: usize) -> Shown {
    Shown::First(count, None)
}

/// Names as in ACL rules, separated by spaces.
pub(super) const LOGGED: &[(Shown, &str)] = &[
    (Shown::UserRules, "acl|setuser"),
    (Shown::Settings(0), "config|set"),
    (Shown::Settings(1), "sentinel|config sentinel|set"),
    (Shown::Settings(2), "sentinel|shared"),
    (ALL, "acl|deluser acl|load acl|save config|rewrite failover replicaof shutdown slaveof"),
    (ALL, "flushall flushdb function|delete function|flush swapdb trimslots"),
    (first(0), "function|restore module|load module|loadex module|unload"),
    (first(1), "debug"),
    (
        ALL,
        "cluster|addslots cluster|addslotsrange cluster|bumpepoch cluster|delslots cluster|delslotsrange \
         cluster|failover cluster|flushslots cluster|forget cluster|meet cluster|replicate cluster|reset \
         cluster|set-config-epoch cluster|setslot",
    ),
    (first(1), "vedette|setshared vedette|shareusers vedette|takeover"),
    (first(2), "vedette|fence vedette|promote vedette|release"),
    (first(3), "vedette|drill vedette|switch"),
    (first(4), "vedette|follow"),
    (
        ALL,
        "sentinel|acknowledge sentinel|cluster sentinel|debug sentinel|drill sentinel|failover sentinel|flushconfig \
         sentinel|forget sentinel|monitor sentinel|pause sentinel|peer sentinel|remove sentinel|reset sentinel|resume \
         sentinel|retire sentinel|simulate-failure sentinel|takeover sentinel|upgrade sentinel|webhooks",
    ),
    (first(1), "sentinel|backed-up sentinel|verified"),
    (Shown::First(2, Some("report")), "sentinel|archive"),
    (Shown::First(2, Some("renew")), "sentinel|restore"),
];

/// Commands that change no users, settings, roles or data, and the routine commands of replicas and sentinels.
pub(super) const EXEMPT: &str = "acl|dryrun acl|getuser acl|list acl|log acl|users bgrewriteaof bgsave \
    client|kill client|list client|no-evict client|pause client|unblock client|unpause \
    cluster|count-failure-reports cluster|replicas cluster|saveconfig cluster|slaves \
    commandlog|get commandlog|len commandlog|reset config|get config|resetstat function|load lastsave \
    latency|doctor latency|graph latency|histogram latency|history latency|latest latency|reset \
    module|list monitor pfdebug pfselftest psync replconf role save slowlog|get slowlog|len slowlog|reset sync \
    vedette vedette|check vedette|checksettings vedette|checkusers vedette|endrequest vedette|endrestore vedette|fleet \
    vedette|getmap vedette|getrequest vedette|getshared vedette|lease vedette|map vedette|noswitchover vedette|proxy \
    vedette|restore vedette|supply vedette|verify \
    sentinel|ckquorum sentinel|get-master-addr-by-name sentinel|get-primary-addr-by-name sentinel|help \
    sentinel|info-cache sentinel|is-master-down-by-addr sentinel|is-primary-down-by-addr sentinel|master \
    sentinel|masters sentinel|myid sentinel|pending-scripts sentinel|primaries sentinel|primary sentinel|replicas \
    sentinel|sentinels sentinel|settings sentinel|slaves sentinel|status";

pub(super) fn is_administrative(categories: Categories, has_keys: bool) -> bool {
    categories & acl::ADMIN != 0 || (categories & acl::WRITE != 0 && !has_keys)
}

/// `None` if the command is not logged.
pub(super) fn find(name: &str, categories: Categories, has_keys: bool) -> Option<Shown> {
    let is_in = |names: &str| names.split(' ').any(|listed| listed == name);
    if !is_administrative(categories, has_keys) || is_in(EXEMPT) {
        return None;
    }
    Some(LOGGED.iter().find(|(_, names)| is_in(names)).map_or(first(0), |(shown, _)| *shown))
}
