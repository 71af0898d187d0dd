//! Keeps the JSON replies of sentinels readable across versions. `docs/internals/formats.md` has the rules.
//!
//! The readers here are attached to fields that only replies have. The same types stay strict in the ledger,
//! where a skipped value would make sentinels diverge.

use super::cluster::status::MoveState;
use super::event::{Event, EventKind};
use super::incident::{Incident, Step};
use super::restore::{RestorePhase, RestoreStatus, Served};
use super::status::{DeadLetterStatus, Status, WebhookStatus};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Releases up to 0.2.0 reject a status with an unknown event kind, and all send the same request. The catalogue of
/// release 6960f0bb ends with `DurabilityRefusedEnd`. An earlier limit would keep more of the first release working,
/// but would hide `+degraded` and the cluster events from the scripts of the next two.
fn needs_newer_key(kind: EventKind) -> bool {
    kind > EventKind::DurabilityRefusedEnd
}

impl Status {
    /// The reply to a connection's first `SENTINEL STATUS`. Deserializing it gives this status again.
    pub fn into_reply(self) -> Vec<u8> {
        self.into_reply_after(u64::MAX)
    }

    /// The reply to a connection that has been sent the events up to `last_sent`.
    ///
    /// All later ones are in `events`, because `watch` of 0.2.0 reads only that key. An earlier `watch` rejects
    /// this one reply, reconnects and misses nothing. No event is in both lists, because 0.3.0 concatenates them.
    pub(crate) fn into_reply_after(mut self, last_sent: u64) -> Vec<u8> {
        #[derive(Serialize)]
        struct Reply {
            #[serde(flatten)]
            status: Status,
            #[serde(skip_serializing_if = "Vec::is_empty")]
            newer_events: Vec<Event>,
            #[serde(skip_serializing_if = "BTreeMap::is_empty")]
            newer_dead_letters: BTreeMap<String, Vec<DeadLetterStatus>>,
        }
        let newer_events = self
            .events
            .extract_if(.., |event| event.id <= last_sent && needs_newer_key(event.kind))
            .collect();
        let mut newer_dead_letters = BTreeMap::<_, Vec<_>>::new();
        for webhook in &mut self.webhooks {
            for letter in webhook.dead.iter_mut().filter(|letter| needs_newer_key(letter.kind)) {
                newer_dead_letters.entry(webhook.name.clone()).or_default().push(letter.clone());
                // Without a substitute, earlier releases would report that no delivery has failed.
                letter.why = format!("{}: {}", letter.kind.row().name, letter.why);
                letter.kind = EventKind::WebhookDropped;
            }
        }
        // All map keys in a status are strings or numbers, so serialization cannot fail.
        serde_json::to_vec(&Reply { status: self, newer_events, newer_dead_letters }).unwrap_or_default()
    }
}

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
        // Sentinels up to 0.3.0 send the stored verdict.
        Incident::deserialize(&incident).map(|it| Self(Arc::new(it).for_readers())).map_err(Error::custom)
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

/// Joins the lists that [`Status::into_reply`] has split.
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

/// Replaces the substitutes that [`Status::into_reply`] has put among the dead letters.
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
