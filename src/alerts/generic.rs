//! Our own body: flat JSON that a script or an automation tool reads without documentation.

use super::{AlertContext, render};

pub(super) fn body(letter: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    Ok(render::object(letter.event, letter.cluster).to_string().into_bytes())
}
