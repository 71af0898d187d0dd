//! Deprecated aliases for public modules that were moved or renamed after their release.

#[deprecated = "moved to `sentinel::agent`"]
pub use crate::sentinel::agent;

#[deprecated = "moved to `monitoring::alerts`"]
pub use crate::monitoring::alerts;

#[deprecated = "moved to `data::backup`"]
pub use crate::data::backup;

#[deprecated = "moved to `data::commands`"]
pub use crate::data::commands;

#[deprecated = "moved to `base::config`"]
pub use crate::base::config;

#[deprecated = "moved to `sentinel::consensus`"]
pub use crate::sentinel::consensus;

#[deprecated = "moved to `io::disk`"]
pub use crate::io::disk;

#[deprecated = "moved to `ops::drill::scoring`"]
pub use crate::ops::drill::scoring as drill;

#[deprecated = "moved to `base::model`"]
pub use crate::base::model;

#[deprecated = "moved to `io::net`"]
pub use crate::io::net;

#[deprecated = "moved to `monitoring::status`"]
pub use crate::monitoring::status as observe;

#[deprecated = "moved to `data::rdb`"]
pub use crate::data::rdb;

#[deprecated = "moved to `base::resp`"]
pub use crate::base::resp;

#[deprecated = "moved to `base::session`"]
pub use crate::base::session;

#[deprecated = "moved to `base::stdx`"]
pub use crate::base::stdx;

#[deprecated = "moved to `data::store`"]
pub use crate::data::store;
