//! Presents a cluster as one standalone server: decides which shards get a request, and merges their replies.

mod fanout;
mod merge;
mod plan;
mod split;
mod standalone;
#[cfg(test)]
mod tests;

pub(crate) use fanout::{Fanout, Merged, Target};
pub(crate) use plan::{Plan, PlanOptions, plan};
pub(crate) use standalone::rewrite_hello;
