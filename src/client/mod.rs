//! What commands share: the connections to sentinels and data servers, errors, questions, progress and output.

pub(crate) mod confirm;
pub(crate) mod data;
pub(crate) mod dataset;
pub(crate) mod duration;
mod failure;
pub(crate) mod flags;
pub(crate) mod fleet;
pub(crate) mod interrupt;
pub(crate) mod operator;
pub(crate) mod output;
mod print;
pub(crate) mod progress;
pub(crate) mod sentinel;

pub(crate) use failure::Failure;
pub(crate) use print::{print, print_json, print_result};
pub(crate) use sentinel::options::SentinelOptions;
