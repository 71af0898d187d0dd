//! Deprecated aliases for public items that were moved or renamed after their release.

#[deprecated = "use the name that this alias refers to"]
pub use crate::ops::drill::run::{
    DrillPlan as Order, DrillTarget as Field, FaultInjector as Hand, health_problems as whole,
    preflight_check as rehearse, run_drill as conduct,
};
