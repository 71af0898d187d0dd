//! The snapshot as JSON: its verdict, and then the fields of `base::model::status`.

use crate::base::model::problems;
use crate::base::model::status::Status;
use serde::Serialize;

#[derive(Serialize)]
pub(crate) struct Document<'a> {
    verdict: &'static str,
    #[serde(flatten)]
    status: &'a Status,
}

impl<'a> Document<'a> {
    pub(crate) fn of(status: &'a Status) -> Self {
        let verdict = match status.fresh {
            true if problems::is_healthy(status) => "healthy",
            true => "unhealthy",
            false => "unknown",
        };
        Document { verdict, status }
    }
}

/// One line. Fails only on data that JSON cannot represent, and a snapshot contains none.
pub(crate) fn text(status: &Status) -> Result<String, serde_json::Error> {
    serde_json::to_string(&Document::of(status))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitoring::status::sample;

    #[test]
    fn verdict_comes_first_and_readers_ignore_it() {
        let stale = Status { fresh: false, ..sample::healthy() };
        for (status, verdict) in
            [(sample::healthy(), "healthy"), (sample::failing_over(), "unhealthy"), (stale, "unknown")]
        {
            let json = text(&status).unwrap();
            assert!(json.starts_with(&format!("{{\"verdict\":\"{verdict}\",\"version\":")), "{json}");
            assert_eq!(serde_json::from_str::<Status>(&json).unwrap().events, status.events);
        }
    }
}
