//! This sentinel's own view of the data servers: probes, parsed INFO, and the SDOWN and ODOWN verdicts.
//! Nothing here is replicated.

pub(crate) mod credentials;
pub(crate) mod info;
pub mod instances;
pub(crate) mod latency;
pub(crate) mod odown;
pub(crate) mod probe;
pub(crate) mod reboot_grace;
pub(crate) mod rejection;
pub mod request;
pub(crate) mod sdown;
pub(crate) mod seal;
pub(crate) mod servers;
pub(crate) mod situation;
pub(crate) mod timers;
