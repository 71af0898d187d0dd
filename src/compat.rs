//! Deprecated aliases for public modules that were moved or renamed after their release.

#[doc(hidden)]
#[deprecated = "moved to `sentinel::agent`"]
pub use crate::sentinel::agent;

#[doc(hidden)]
#[deprecated = "moved to `monitoring::alerts`"]
pub use crate::monitoring::alerts;

#[doc(hidden)]
#[deprecated = "moved to `data::backup`"]
pub use crate::data::backup;

#[doc(hidden)]
#[deprecated = "moved to `data::commands`"]
pub use crate::data::commands;

#[doc(hidden)]
#[deprecated = "moved to `base::config`"]
pub use crate::base::config;

#[doc(hidden)]
#[deprecated = "moved to `sentinel::consensus`"]
pub use crate::sentinel::consensus;

#[doc(hidden)]
#[deprecated = "moved to `io::disk`"]
pub use crate::io::disk;

#[doc(hidden)]
#[deprecated = "moved to `ops::drill::scoring`"]
pub use crate::ops::drill::scoring as drill;

#[doc(hidden)]
#[deprecated = "moved to `base::model`"]
pub use crate::base::model;

#[doc(hidden)]
#[deprecated = "moved to `io::net`"]
pub use crate::io::net;

#[doc(hidden)]
#[deprecated = "moved to `monitoring::status`"]
pub use crate::monitoring::status as observe;

#[doc(hidden)]
#[deprecated = "moved to `data::rdb`"]
pub use crate::data::rdb;

#[doc(hidden)]
#[deprecated = "moved to `base::resp`"]
pub use crate::base::resp;

#[doc(hidden)]
#[deprecated = "moved to `base::session`"]
pub use crate::base::session;

#[doc(hidden)]
#[deprecated = "moved to `base::stdx`"]
pub use crate::base::stdx;

#[doc(hidden)]
#[deprecated = "moved to `data::store`"]
pub use crate::data::store;
