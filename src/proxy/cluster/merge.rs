//! Combines the successful replies of several shards. Elements are copied as the servers encoded them, so the result
//! is in the client's protocol.

use super::standalone;
use crate::base::model::cluster::key_slot;
use crate::base::resp::proxy_messages::SubscriptionKind;
use crate::base::resp::{Protocol, Writer};
use crate::base::stdx::number::parse_f64;
use crate::proxy::channels::needs_all_shards;
use crate::proxy::commands::ScriptCache;
use crate::proxy::framing::{elements, integer, string};
use std::cmp::Reverse;

#[derive(Debug)]
pub(super) enum Merge {
    /// Every shard makes the same change and gives the same reply.
    Applied,
    /// Only some shards have the subject of the command. The others give this error.
    Any {
        ignored: &'static str,
    },
    /// Like `Sum`, for a command that deletes what it counts.
    Deleted,
    Sum,
    Min,
    Max,
    /// Like `Max`, for a command that kills or unblocks the clients that it counts.
    AffectedClients,
    /// Pairs of a channel and its number of subscribers.
    Subscribers,
    Concatenate,
    Union,
    /// One of the replies that are not null.
    Random,
    /// The position in the result of each element of the replies.
    Reorder(Vec<usize>),
    /// The digests of the request.
    ScriptsExist(Vec<Box<[u8]>>),
    /// This many of the newest entries.
    CommandLog(usize),
    AclLog(usize),
    Info {
        missing_shards: usize,
    },
    Config,
    ClientList,
}

impl Merge {
    /// Whether a shard that gave this successful reply has changed.
    pub(super) fn shows_effect(&self, reply: &[u8]) -> bool {
        matches!(self, Merge::Applied | Merge::Any { .. } | Merge::Deleted | Merge::AffectedClients)
            && integer(reply) != Some(0)
    }

    pub(super) fn ignores(&self, error: &[u8]) -> bool {
        let Merge::Any { ignored } = self else { return false };
        string(error).is_some_and(|text| text.starts_with(ignored.as_bytes()))
    }

    /// Returns `None` if the replies do not have the expected shape.
    pub(super) fn write(&self, replies: &[&[u8]], scripts: &ScriptCache, out: &mut Vec<u8>) -> Option<()> {
        let first = *replies.first()?;
        let out = &mut Writer::new(out, Protocol::Resp2);
        match self {
            Merge::Applied | Merge::Any { .. } => out.raw(first),
            Merge::Sum | Merge::Deleted => reduce(replies, i64::saturating_add, out)?,
            Merge::Min => reduce(replies, i64::min, out)?,
            Merge::Max | Merge::AffectedClients => reduce(replies, i64::max, out)?,
            Merge::Subscribers => count_subscribers(replies, out)?,
            Merge::Concatenate => write_array(&all_elements(replies)?, out),
            Merge::Union => {
                let mut names = all_elements(replies)?;
                names.sort_unstable();
                names.dedup();
                write_array(&names, out);
            }
            Merge::Random => out.raw(pick(replies).unwrap_or(first)),
            Merge::Reorder(positions) => {
                let values = all_elements(replies).filter(|values| values.len() == positions.len())?;
                let mut ordered = values.clone();
                positions.iter().zip(values).for_each(|(&position, value)| ordered[position] = value);
                write_array(&ordered, out);
            }
            Merge::ScriptsExist(digests) => {
                let lists = lists(replies, digests.len())?;
                out.array(digests.len());
                for (index, digest) in digests.iter().enumerate() {
                    let shards = lists.iter().filter(|list| integer(list[index]) == Some(1)).count();
                    // Clients take 1 as a promise that EVALSHA works, whatever its keys.
                    out.integer((shards == lists.len() || (shards > 0 && scripts.contains(digest))).into());
                }
            }
            Merge::CommandLog(count) => {
                let mut entries = all_elements(replies)?;
                entries.sort_by_cached_key(|entry| Reverse(timestamp(entry)));
                write_array(&entries[..entries.len().min(*count)], out);
            }
            Merge::AclLog(count) => {
                let mut entries = all_elements(replies)?;
                entries.sort_by_cached_key(|entry| age_ms(entry));
                write_array(&entries[..entries.len().min(*count)], out);
            }
            Merge::Info { missing_shards } => standalone::write_info(replies, *missing_shards, out)?,
            Merge::Config => standalone::write_config(first, out),
            Merge::ClientList => standalone::write_client_list(replies, out)?,
        }
        Some(())
    }
}

/// Combines integers, or the integers at each position of equally long lists.
fn reduce(replies: &[&[u8]], combine: fn(i64, i64) -> i64, out: &mut Writer<'_>) -> Option<()> {
    let first = *replies.first()?;
    let Some(len) = elements(first).map(Iterator::count) else {
        let add = |total, reply: &&[u8]| Some(combine(total, integer(reply)?));
        out.integer(replies[1..].iter().try_fold(integer(first)?, add)?);
        return Some(());
    };
    let lists = lists(replies, len)?;
    out.raw(standalone::header(first));
    for index in 0..len {
        match lists.iter().filter_map(|list| integer(list[index])).reduce(combine) {
            Some(total) => out.integer(total),
            None => out.raw(lists[0][index]),
        }
    }
    Some(())
}

/// The proxy subscribes to some channels on every shard, so a sum would count their clients several times.
fn count_subscribers(replies: &[&[u8]], out: &mut Writer<'_>) -> Option<()> {
    let first = *replies.first()?;
    let len = Some(elements(first)?.count()).filter(|len| len.is_multiple_of(2))?;
    let lists = lists(replies, len)?;
    out.raw(standalone::header(first));
    for (index, &channel) in lists[0].iter().enumerate().step_by(2) {
        let is_on_all_shards = needs_all_shards(SubscriptionKind::Channel, string(channel)?);
        let counts = lists.iter().filter_map(|list| integer(list[index + 1]));
        out.raw(channel);
        out.integer(if is_on_all_shards { counts.max()? } else { counts.fold(0, i64::saturating_add) });
    }
    Some(())
}

/// The elements of each reply, if each has `len` of them.
fn lists<'a>(replies: &[&'a [u8]], len: usize) -> Option<Vec<Vec<&'a [u8]>>> {
    replies.iter().map(|reply| elements(reply).map(Vec::from_iter).filter(|list| list.len() == len)).collect()
}

fn all_elements<'a>(replies: &[&'a [u8]]) -> Option<Vec<&'a [u8]>> {
    let mut all = Vec::new();
    for reply in replies {
        all.extend(elements(reply)?);
    }
    Some(all)
}

fn write_array(items: &[&[u8]], out: &mut Writer<'_>) {
    out.array(items.len());
    items.iter().for_each(|item| out.raw(item));
}

/// The shards have drawn their keys at random, so a hash of the keys is random too.
fn pick<'a>(replies: &[&'a [u8]]) -> Option<&'a [u8]> {
    let keys: Vec<&[u8]> = replies.iter().copied().filter(|reply| string(reply).is_some()).collect();
    let hash: usize = keys.iter().map(|key| usize::from(key_slot(key))).sum();
    Some(keys[hash.checked_rem(keys.len())?])
}

fn timestamp(log_entry: &[u8]) -> Option<i64> {
    integer(elements(log_entry)?.nth(1)?)
}

fn age_ms(acl_entry: &[u8]) -> Option<u64> {
    let age = elements(acl_entry)?.skip_while(|field| string(field) != Some(b"age-seconds")).nth(1)?;
    let text = string(age).or_else(|| age.strip_prefix(b","))?;
    Some((parse_f64(text.trim_ascii_end())? * 1000.0) as u64)
}
