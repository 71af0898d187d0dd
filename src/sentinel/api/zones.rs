//! SENTINEL FORECAST and TAKEOVER.

use super::family::Call;
use super::{Outcome, quoted};

/// Bounds the work of one request.
const PLACES_MAX: usize = 256;

pub(super) fn forecast(call: &mut Call<'_, '_>) -> Outcome {
    let names = &call.argv[2..];
    if !call.facts.fresh {
        call.error("NOQUORUM This sentinel has no contact with a majority; see vedette status")
    } else if names.len() > PLACES_MAX {
        call.error(&format!("ERR name at most {PLACES_MAX} hosts and zones"))
    } else {
        Outcome::Forecast {
            lost: names.iter().map(|name| String::from_utf8_lossy(name).into_owned()).collect(),
        }
    }
}

pub(super) fn takeover(call: &mut Call<'_, '_>) -> Outcome {
    if !call.argv[2].eq_ignore_ascii_case(b"MAIN-SITE-IS-DOWN") {
        return call.error(&format!("ERR expected MAIN-SITE-IS-DOWN, not '{}'", quoted(call.argv[2])));
    }
    if call.facts.fresh {
        return call.error("ERR the sentinels of the main site still have a majority");
    }

    Outcome::Takeover
}
