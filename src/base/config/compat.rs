//! Deprecated aliases for public items that were moved or renamed after their release.

#![allow(deprecated)]

pub(super) mod in_sentinel_conf {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::base::config::sentinel_conf::is_sentinel_conf as is_one;
}

pub(super) mod in_server {

    #[deprecated = "moved to `base::config::server::shutdown`"]
    pub mod ending {
        pub use crate::base::config::server::shutdown::{
            ShutdownConfig as EndingConfig, ShutdownOptions as Words,
        };
    }
}

pub(super) mod in_server_rewrite {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::base::config::server::rewrite::quote_argument as word;
}

pub(super) mod in_tls_rules {
    #[deprecated = "use the name that this alias refers to"]
    pub use crate::base::config::tls_rules::{
        parse_tls12_suites as older_suites, parse_tls13_suites as newest_suites,
    };
}
