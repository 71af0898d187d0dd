//! Cluster mode types shared by sentinels, servers and the command line: hash slots, the slot map, and the
//! reports that servers and sentinels give about them.

mod map;
pub mod nodes;
mod report;
mod slot;
pub mod status;

pub use map::{Announcement, BadMap, ClusterMap, MapVersion, MoveAttempt, Node, Shard};
pub use report::{ExportPhase, ExportReport, ServerReport};
pub use slot::{BadSlots, SLOT_COUNT, Slot, SlotSet, key_slot};
