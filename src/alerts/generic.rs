//! The generic body: flat JSON for scripts and automation tools.

use super::{AlertContext, render};

pub(super) fn body(letter: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    Ok(render::object(letter.event, letter.cluster).to_string().into_bytes())
}
