//! Stores this archiver's policy, and applies the one that all archivers' policies give.
//!
//! A bucket charges for each listing, so they are read when the set of running archivers changes, and otherwise rarely.

use super::TICK;
use super::fleet::FleetView;
use super::shared::{ErrorSlot, Shared};
use crate::archive::io::store::Recipients;
use crate::archive::policy::{DIRECTORY, Policies, Policy, RENEW_MS};
use crate::io::net::clock;
use slog::{info, warn};
use std::io::Read;
use std::sync::Arc;
use std::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_millis(500);
/// The longest pause while a policy is missing or differs, or after a failure.
const UNSETTLED_PAUSE_MAX: Duration = Duration::from_secs(60);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(2);
const KEYS_BYTES_MAX: u64 = 1 << 20;

/// The options that belong to the archive.
#[derive(Clone)]
pub(super) struct Applied {
    /// The directory that these options were read for. While it is `None`, nothing may be stored or deleted.
    pub(super) installation: Option<String>,
    pub(super) retain: Duration,
    pub(super) recipients: Recipients,
    pub(super) differences: Vec<String>,
}

pub(super) fn run(shared: &Arc<Shared>) {
    let mut updater = Updater { shared, errors: ErrorSlot::new(shared), warning: None };
    let (mut last_view, mut pause, mut next_at) = (None, PAUSE_MIN, Instant::now());
    loop {
        std::thread::sleep(TICK);
        let Some(view) = shared.view.lock().clone() else { continue };
        if last_view.replace(view.clone()).as_ref() != Some(&view) {
            pause = PAUSE_MIN;
        } else if Instant::now() < next_at {
            continue;
        }
        let result = updater.update(&view);
        next_at = Instant::now()
            + match updater.errors.check(result) {
                Some(true) => Duration::from_millis(RENEW_MS),
                Some(false) => pause,
                None => pause.min(RETRY_DELAY_MAX),
            };
        pause = (pause * 2).min(UNSETTLED_PAUSE_MAX);
    }
}

pub(super) fn read(shared: &Shared, view: &FleetView, installation: &str) -> Result<Policies, String> {
    let (directory, mut stored) = (format!("{installation}/{DIRECTORY}/"), Vec::new());
    for object in shared.settings.store.list(&directory, None) {
        let name = object.map_err(|error| error.to_string())?.name;
        stored.extend(name.strip_prefix(&directory).and_then(Policy::parse));
    }
    let own = Policy { stored_ms: clock::now().wall.as_millis(), ..shared.own_policy.clone() };
    Ok(Policies::new(own, stored, view.running.clone(), shared.started_at.elapsed().as_millis() as u64))
}

struct Updater<'a> {
    shared: &'a Shared,
    errors: ErrorSlot,
    warning: Option<String>,
}

impl Updater<'_> {
    /// Returns whether only a change of the running archivers can change the result.
    fn update(&mut self, view: &FleetView) -> Result<bool, String> {
        let shared = self.shared;
        let installation = self.choose_installation(view)?;
        let policies = read(shared, view, &installation)?;
        let name = |policy: &Policy| format!("{installation}/{DIRECTORY}/{policy}");
        let recipients = match policies.keys_from() {
            Some(other) => self.read_keys(&name(other)).map_err(|error| {
                shared.applied.lock().installation = None;
                format!("the archive is encrypted, but its keys cannot be read ({error}); give --encrypt-to")
            })?,
            None => shared.settings.recipients.clone(),
        };
        let (retain, differences) = (Duration::from_millis(policies.retain_ms()), policies.differences());
        let applied = Applied {
            installation: Some(installation.clone()),
            retain,
            recipients,
            differences: differences.clone(),
        };
        let before = std::mem::replace(&mut *shared.applied.lock(), applied);
        for difference in differences.iter().filter(|it| !before.differences.contains(it)) {
            info!(shared.logger, "{difference}");
        }
        if policies.has_ended_encryption() && (before.installation.is_none() || !before.recipients.is_empty())
        {
            warn!(shared.logger, "the archive is no longer encrypted, because no archiver has --encrypt-to");
        }
        let store = &shared.settings.store;
        // An obsolete policy has no effect, so a bucket may refuse to delete it.
        let obsolete = Vec::from_iter(policies.obsolete().into_iter().map(name));
        if !obsolete.is_empty() {
            let _ = store.delete(&obsolete);
        }
        // A full disk must not keep a lowered --retain from applying.
        let keys = shared.settings.recipients.to_lines();
        let failure = policies.to_store().and_then(|own| store.put(&name(own), keys.into()).err());
        let warning =
            failure.map(|error| format!("cannot tell the other archivers this one's options: {error}"));
        if let (Some(warning), None) = (&warning, &self.warning) {
            warn!(shared.logger, "{warning}");
        }
        self.warning = warning;
        Ok(self.warning.is_none() && policies.is_complete() && differences.is_empty())
    }

    /// A group whose stock servers were replaced by bundled ones continues in its directory.
    fn choose_installation(&self, view: &FleetView) -> Result<String, String> {
        let known = self.shared.applied.lock().installation.clone();
        if let Some(known) = known.filter(|it| *it == view.installation || *it == view.stock_installation) {
            return Ok(known);
        }
        let Some((top, _)) = view.installation.split_once('/') else { return Ok(view.installation.clone()) };
        let stored = self.shared.settings.store.directories(top).map_err(|error| error.to_string())?;
        let exists = |directory: &str| stored.iter().any(|id| format!("{top}/{id}") == directory);
        let continues = exists(&view.stock_installation) && !exists(&view.installation);
        Ok(if continues { &view.stock_installation } else { &view.installation }.clone())
    }

    fn read_keys(&self, name: &str) -> Result<Recipients, String> {
        let download = self.shared.settings.store.get(name).map_err(|error| error.to_string())?;
        let (mut text, mut recipients) = (String::new(), Recipients::default());
        download
            .take(KEYS_BYTES_MAX)
            .read_to_string(&mut text)
            .map_err(|error| format!("{name}: {error}"))?;
        text.lines()
            .try_for_each(|key| recipients.add(key))
            .map_err(|problem| format!("{name}: {problem}"))?;
        if recipients.is_empty() { Err(format!("{name} is empty")) } else { Ok(recipients) }
    }
}
