//! Keeps the JSON replies of sentinels readable across versions. `docs/internals/formats.md` has the rules.
//!
//! The readers here are attached to fields that only replies have. The same types stay strict in the ledger,
//! where a skipped value would make sentinels diverge.

use super::cluster::status::MoveState;
use super::event::Event;
use super::incident::{Incident, Step};
use super::restore::{RestorePhase, RestoreStatus, Served};
use super::status::{DeadLetterStatus, WebhookStatus};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serializer};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// `None` if the value contains an unknown variant. Any other error is a malformed reply.
fn if_known<T: DeserializeOwned, E: Error>(value: &Value) -> Result<Option<T>, E> {
    T::deserialize(value).map(Some).or_else(|error| {
        // serde's errors differ only in their text.
        let text = error.to_string();
        let is_unknown = text.starts_with("unknown variant") || text.starts_with("unknown event");
        if is_unknown { Ok(None) } else { Err(E::custom(text)) }
    })
}

fn is_unknown<T: DeserializeOwned>(value: &Value) -> bool {
    matches!(if_known::<T, serde_json::Error>(value), Ok(None))
}

/// Reads a list without the items that contain an unknown variant.
pub(super) fn known_items<'de, D: Deserializer<'de>, T: DeserializeOwned>(
    input: D,
) -> Result<Vec<T>, D::Error> {
    Vec::<Value>::deserialize(input)?.iter().filter_map(|item| if_known(item).transpose()).collect()
}

pub(super) fn or_default<'de, D: Deserializer<'de>, T: DeserializeOwned + Default>(
    input: D,
) -> Result<T, D::Error> {
    if_known(&Value::deserialize(input)?).map(Option::unwrap_or_default)
}

/// A move in an unknown state counts as running, so that backups and restores do not overlap with it.
pub(super) fn move_state<'de, D: Deserializer<'de>>(input: D) -> Result<MoveState, D::Error> {
    if_known(&Value::deserialize(input)?).map(|state| state.unwrap_or(MoveState::Copying))
}

/// A restore in an unknown state counts as running, so that its data is not taken for complete.
pub(super) fn restore<'de, D: Deserializer<'de>>(input: D) -> Result<Option<RestoreStatus>, D::Error> {
    let mut restore = Value::deserialize(input)?;
    if is_unknown::<RestorePhase>(&restore["phase"]) {
        restore["phase"] = json!(RestorePhase::Writing);
    }
    if is_unknown::<Served>(&restore["serves"]) {
        restore["serves"] = json!(Served::Partial);
    }
    Option::deserialize(&restore).map_err(Error::custom)
}

/// An incident without its steps of unknown kinds.
pub(crate) struct IncidentReply(pub(crate) Arc<Incident>);

impl<'de> Deserialize<'de> for IncidentReply {
    fn deserialize<D: Deserializer<'de>>(input: D) -> Result<Self, D::Error> {
        let mut incident = Value::deserialize(input)?;
        if let Some(Value::Array(steps)) = incident.get_mut("steps") {
            steps.retain(|step| !is_unknown::<Step>(step));
        }
        Incident::deserialize(&incident).map(|it| Self(Arc::new(it))).map_err(Error::custom)
    }
}

#[derive(Deserialize)]
pub(crate) struct IncidentsReply(#[serde(deserialize_with = "incidents")] pub(crate) Vec<Arc<Incident>>);

pub(super) fn incidents<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Arc<Incident>>, D::Error> {
    Ok(known_items(input)?.into_iter().map(|IncidentReply(incident)| incident).collect())
}

pub(super) fn write_events<S: Serializer>(events: &[Event], output: S) -> Result<S::Ok, S::Error> {
    output.collect_map([("events", events)])
}

/// Joins the two lists in which a sentinel of 0.4.0 sends its events.
pub(super) fn read_events<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<Event>, D::Error> {
    #[derive(Deserialize)]
    struct Keys {
        #[serde(deserialize_with = "known_items")]
        events: Vec<Event>,
        #[serde(default, deserialize_with = "known_items")]
        newer_events: Vec<Event>,
    }
    let Keys { mut events, newer_events } = Keys::deserialize(input)?;
    events.extend(newer_events);
    events.sort_by_key(|event| event.id);
    Ok(events)
}

pub(super) fn write_webhooks<S: Serializer>(
    webhooks: &[WebhookStatus],
    output: S,
) -> Result<S::Ok, S::Error> {
    output.collect_map([("webhooks", webhooks)])
}

/// A sentinel of 0.4.0 sends some dead letters separately, and a substitute with the same `id` in their place.
pub(super) fn read_webhooks<'de, D: Deserializer<'de>>(input: D) -> Result<Vec<WebhookStatus>, D::Error> {
    #[derive(Deserialize)]
    struct Letters(#[serde(deserialize_with = "known_items")] Vec<DeadLetterStatus>);
    #[derive(Deserialize)]
    struct Keys {
        webhooks: Vec<WebhookStatus>,
        #[serde(default)]
        newer_dead_letters: BTreeMap<String, Letters>,
    }
    let Keys { mut webhooks, mut newer_dead_letters } = Keys::deserialize(input)?;
    for webhook in &mut webhooks {
        if let Some(Letters(letters)) = newer_dead_letters.remove(&webhook.name) {
            for letter in letters {
                if let Some(substitute) = webhook.dead.iter_mut().find(|other| other.id == letter.id) {
                    *substitute = letter;
                }
            }
        }
    }
    Ok(webhooks)
}
