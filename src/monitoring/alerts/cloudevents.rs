//! CloudEvents 1.0 in structured JSON: an envelope for routing by event buses, with the generic body as its
//! data.

use super::{AlertContext, render};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use serde_json::json;

pub(super) fn body(context: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    let event = context.event;
    let mut envelope = json!({
        "specversion": "1.0",
        // The specification requires source and id together to be unique.
        "id": context.id(),
        "source": format!("/vedette/{}", context.plain_cluster()),
        "type": format!("vedette.event.{}", event.kind.name()),
        "time": rfc3339(Wall(event.at_ms)),
        "datacontenttype": "application/json",
        // An extension attribute; only lower-case letters and digits are allowed in their names.
        "severity": event.kind.row().severity,
        "data": render::object(context),
    });
    // The subject must not be empty, so fleet-wide events omit it.
    if !event.group.is_empty() {
        envelope["subject"] = match &event.instance {
            Some(instance) => format!("{}/{instance}", event.group),
            None => event.group.clone(),
        }
        .into();
    } else if let Some(cluster) = event.detail("cluster") {
        envelope["subject"] = cluster.into();
    }
    Ok(envelope.to_string().into_bytes())
}
