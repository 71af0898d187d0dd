//! The command table rows for field expiry.

use super::options::{EX, EXAT, PX, PXAT};
use super::{change_events, expire, hgetdel, hgetex, hpersist, hsetex, hsetex_events, time_to_live};
use crate::base::resp::command::prelude::*;
use crate::data::commands::DataRow;
use crate::data::commands::notify::Notify;

#[rustfmt::skip]
pub(in crate::data::commands) const ROWS: &[DataRow] = &[
    Command::new("hexpire", AtLeast(6), WRITE | FAST,
        "Sets the time to live of fields in seconds.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Hash, "7.4.0", "O(N)")
        .args("key:key seconds:int [condition(NX|XX|GT|LT)] \
            FIELDS=fields(numfields:int field...)")
        .data(|ctx, argv, reply| expire(ctx, argv, reply, EX)).notify(Notify::Custom(change_events)),
    Command::new("hpexpire", AtLeast(6), WRITE | FAST,
        "Sets the time to live of fields in milliseconds.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Hash, "7.4.0", "O(N)")
        .args("key:key milliseconds:int [condition(NX|XX|GT|LT)] \
            FIELDS=fields(numfields:int field...)")
        .data(|ctx, argv, reply| expire(ctx, argv, reply, PX)).notify(Notify::Custom(change_events)),
    Command::new("hexpireat", AtLeast(6), WRITE | FAST,
        "Sets the expiry of fields as a Unix time.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Hash, "7.4.0", "O(N)")
        .args("key:key unix-time-seconds:unix-time [condition(NX|XX|GT|LT)] \
            FIELDS=fields(numfields:int field...)")
        .data(|ctx, argv, reply| expire(ctx, argv, reply, EXAT)).notify(Notify::Custom(change_events)),
    Command::new("hpexpireat", AtLeast(6), WRITE | FAST,
        "Sets the expiry of fields as a Unix time in milliseconds.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Hash, "7.4.0", "O(N)")
        .args("key:key unix-time-milliseconds:unix-time [condition(NX|XX|GT|LT)] \
            FIELDS=fields(numfields:int field...)")
        .data(|ctx, argv, reply| expire(ctx, argv, reply, PXAT)).notify(Notify::Custom(change_events)),
    Command::new("httl", AtLeast(5), READONLY | FAST,
        "Returns the time to live of fields in seconds.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Hash, "7.4.0", "O(N)").tips("nondeterministic_output")
        .args("key:key FIELDS=fields(numfields:int field...)")
        .data(|ctx, argv, reply| time_to_live(ctx, argv, reply, EX)),
    Command::new("hpttl", AtLeast(5), READONLY | FAST,
        "Returns the time to live of fields in milliseconds.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Hash, "7.4.0", "O(N)").tips("nondeterministic_output")
        .args("key:key FIELDS=fields(numfields:int field...)")
        .data(|ctx, argv, reply| time_to_live(ctx, argv, reply, PX)),
    Command::new("hexpiretime", AtLeast(5), READONLY | FAST,
        "Returns the expiry of fields as a Unix time.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Hash, "7.4.0", "O(N)")
        .args("key:key FIELDS=fields(numfields:int field...)")
        .data(|ctx, argv, reply| time_to_live(ctx, argv, reply, EXAT)),
    Command::new("hpexpiretime", AtLeast(5), READONLY | FAST,
        "Returns the expiry of fields as a Unix time in milliseconds.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RO | ACCESS)])
        .docs(DocGroup::Hash, "7.4.0", "O(N)")
        .args("key:key FIELDS=fields(numfields:int field...)")
        .data(|ctx, argv, reply| time_to_live(ctx, argv, reply, PXAT)),
    Command::new("hpersist", AtLeast(5), WRITE | FAST,
        "Removes the expiry of fields.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Hash, "7.4.0", "O(N)")
        .args("key:key FIELDS=fields(numfields:int field...)")
        .data(hpersist).notify(Notify::Custom(change_events)),
    Command::new("hsetex", AtLeast(6), WRITE | DENYOOM | FAST,
        "Sets fields and their expiry.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RW | UPDATE)])
        .docs(DocGroup::Hash, "8.0.0", "O(N)")
        .args("key:key [key-condition(NX|XX)] [condition(FNX|FXX)] \
            [expiration(EX=seconds:int|PX=milliseconds:int|EXAT=unix-time-seconds:unix-time|\
            PXAT=unix-time-milliseconds:unix-time|KEEPTTL)] \
            FIELDS=fields(numfields:int data(field value)...)")
        .data(hsetex).notify(Notify::Custom(hsetex_events)),
    Command::new("hgetex", AtLeast(5), WRITE | FAST,
        "Returns the values of fields and changes their expiry.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RW | ACCESS | UPDATE)])
        .docs(DocGroup::Hash, "8.0.0", "O(N)")
        .args("key:key [expiration(EX=seconds:int|PX=milliseconds:int|EXAT=unix-time-seconds:unix-time|\
            PXAT=unix-time-milliseconds:unix-time|PERSIST)] FIELDS=fields(numfields:int field...)")
        .data(hgetex).notify(Notify::Custom(change_events)),
    Command::new("hgetdel", AtLeast(5), WRITE | FAST,
        "Returns the values of fields and removes the fields.")
        .acl(acl::HASH).keys(&[KeySpec::at(1, RW | ACCESS | DELETE)])
        .docs(DocGroup::Hash, "8.0.0", "O(N)")
        .args("key:key FIELDS=fields(numfields:int field...)")
        .data(hgetdel).notify(Notify::Custom(change_events)),
];
