//! Cluster mode types shared by sentinels, servers and the command line: hash slots, the slot map, and the
//! reports that servers and sentinels give about them.

mod map;
pub mod nodes;
mod report;
mod slot;
pub mod status;

pub(crate) use map::BadMap;
pub use map::{Announcement, ClusterMap, MapVersion, MoveAttempt, Node, Shard};
pub use report::{ExportPhase, ExportReport, ServerReport};
pub(crate) use slot::BadSlots;
pub use slot::{SLOT_COUNT, Slot, SlotSet, key_slot};
