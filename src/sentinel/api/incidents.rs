//! Argument parsing for SENTINEL INCIDENTS and SENTINEL INCIDENT. The caller holds the records and writes the
//! reply.

use super::family::Call;
use super::{Outcome, quoted};

pub(super) fn incidents(call: &mut Call<'_, '_>) -> Outcome {
    match call.argv.get(2..) {
        Some([]) | None => Outcome::Incidents { group: None },
        Some([_]) => match call.known_group() {
            Some(index) => Outcome::Incidents { group: Some(call.facts.groups[index].name.clone()) },
            None => Outcome::Replied,
        },
        Some(_) => call.error("ERR wrong number of arguments for 'sentinel|incidents' command"),
    }
}

pub(super) fn incident(call: &mut Call<'_, '_>) -> Outcome {
    Outcome::Incident { id: quoted(call.argv[2]) }
}
