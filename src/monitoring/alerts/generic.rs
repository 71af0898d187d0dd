//! The generic body: flat JSON for scripts and automation tools.

use super::{AlertContext, render};

pub(super) fn body(context: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    Ok(render::object(context).to_string().into_bytes())
}
