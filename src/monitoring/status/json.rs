//! Serializes the snapshot as one line of JSON, with the field names of `base::model::status`.

use crate::base::model::status::Status;

/// Fails only on data that JSON cannot represent, and a snapshot contains none.
pub(crate) fn text(status: &Status) -> Result<String, serde_json::Error> {
    serde_json::to_string(status)
}
