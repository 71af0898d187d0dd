//! `vedette config get`: prints replicated settings in a form for scripts.

use super::change::{FLEET_KEYS, canonical_key};
use super::data;
use crate::base::config::server::directives;
use crate::base::model::settings::{Scope, Values, displayed};
use crate::client::dataset::resolve_name;
use crate::client::fleet::{FleetClient, list};
use crate::client::{Failure, print_result};
use crate::deploy::comparison::Comparison;

/// Prints the value of one key, or a line `KEY VALUE` for each. A single word may be the name or the key.
pub(super) fn run(
    session: &mut FleetClient,
    name: Option<&str>,
    key: Option<&str>,
    json: bool,
) -> Result<(), Failure> {
    let status = session.status()?;
    let (name, key) = match (name, key) {
        (Some(word), None) if data::is_key_and_no_name(&status, word) => (None, Some(word)),
        given => given,
    };
    let key = key.map(|key| match directives::find(key) {
        Some(row) if data::is_data_key(key) => row.name.to_owned(),
        _ => canonical_key(key),
    });
    let name = match (name, key.as_deref()) {
        (None, Some(key)) if FLEET_KEYS.contains(&key) => "",
        _ => resolve_name(&status, name)?,
    };

    let replicated = Comparison::fetch(session.target())?.settings.replicated;
    let scopes = [Scope::Fleet, Scope::Group, Scope::Cluster].into_iter();
    let own = scopes.filter_map(|scope| replicated.of(scope, name)).flatten();
    let mut values: Values = own.map(|(key, value)| (key.clone(), displayed(key, value))).collect();
    let (shared, _) = data::show(session, Some(name))?;
    values.extend(shared.into_iter().flat_map(|state| state.settings));

    let text: String = match &key {
        None => values.iter().map(|(key, value)| format!("{key} {value}\n")).collect(),
        Some(key) => {
            let value = values.get(key).ok_or_else(|| missing(name, key, &values))?.clone();
            values.retain(|other, _| other == key);
            value + "\n"
        }
    };
    print_result(json, &serde_json::json!({ "name": name, "values": values }), text)
}

fn missing(name: &str, key: &str, values: &Values) -> Failure {
    if data::is_data_key(key) {
        return Failure::new(format!(
            "{name} has no shared {key}, so each server uses its own; CONFIG GET {key} on a server shows it"
        ));
    }
    let known = list(values.keys().map(String::as_str));
    Failure::usage(format!("{name} has no replicated setting {key} (its settings: {known})"))
}
