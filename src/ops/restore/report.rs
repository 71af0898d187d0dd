//! The plan and the result of a restore, as text and as JSON.

use super::Job;
use super::check::Target;
use super::method::Method;
use super::origin::Verified;
use super::shared::Changes;
use crate::base::model::Address;
use crate::base::model::cluster::SlotSet;
use crate::base::stdx::text::one_line;
use crate::client::output::summary::counted;
use crate::ops::backup::report::BackupReport;
use serde::Serialize;

#[derive(Serialize)]
pub(super) struct RestoreReport {
    pub(super) name: String,
    dry_run: bool,
    atomic: bool,
    #[serde(rename = "match")]
    pattern: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    db: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    slots: Option<SlotSet>,
    /// Describes the keys of a partial restore.
    #[serde(skip)]
    selection: Option<String>,
    backup: BackupReport,
    /// The moment that is restored from an archive.
    #[serde(skip_serializing_if = "Option::is_none")]
    time_ms: Option<u64>,
    #[serde(skip)]
    headline: String,
    /// Keys that were, or would be, restored.
    pub(super) keys: u64,
    pub(super) expired_keys: u64,
    function_libraries: usize,
    /// Users and settings that were, or would be, restored.
    pub(super) shared: Changes,
    pub(super) shards: Vec<ShardReport>,
    pub(super) warnings: Vec<String>,
}

#[derive(Serialize)]
pub(super) struct ShardReport {
    pub(super) name: String,
    pub(super) master: Address,
    keys_before: u64,
    pub(super) keys: u64,
    /// The next two are `None` in a dry run.
    pub(super) keys_after: Option<u64>,
    pub(super) confirmed_by_replicas: Option<usize>,
}

fn keys(count: u64) -> String {
    counted(count as usize, "key")
}

impl RestoreReport {
    /// Fails if a partial restore selects nothing or an empty archived moment would delete all keys, which is probably a
    /// mistake.
    pub(super) fn new(job: &mut Job, verified: &Verified, target: &Target) -> Result<Self, String> {
        let replay_warnings = job.moment.as_ref().map(|it| it.replay_warnings().to_vec()).unwrap_or_default();
        // A skipped command may be the reason for the errors below.
        job.show_warnings(&replay_warnings);
        let (options, requirements) = (&job.options, &verified.requirements);
        let pattern = options.pattern.as_ref().map(|pattern| pattern.to_string_lossy().into_owned());
        let (keys, expired) = (requirements.keys_in(&SlotSet::all()), requirements.expired_keys);
        let selection = (!job.replaces_all()).then(|| {
            let db = options.db.map(|db| format!(" in database {db}")).unwrap_or_default();
            let slots =
                options.slots.as_ref().map(|slots| format!(" in the slots {slots}")).unwrap_or_default();
            format!("'{}'{db}{slots}", one_line(pattern.as_deref().unwrap_or("*")))
        });
        if let Some(selection) = selection.as_ref().filter(|_| keys == 0) {
            let detail =
                if expired > 0 { format!(", except {expired} that have expired") } else { String::new() };
            return Err(format!("no key in the backup matches {selection}{detail}"));
        }
        let backup = BackupReport::new(&options.file, &verified.contents, requirements.shared.record(), &[]);
        let mut warnings = [&backup.warnings[..], &job.method.warnings, &target.warnings].concat();
        if let Some(moment) = job.moment.as_ref().filter(|_| keys == 0 && !options.moment.allow_empty) {
            let finding = "the archive has no keys at that moment";
            let remedy = format!("`{}` shows earlier moments for --at", super::origin::list_command(options));
            if target.keys.iter().any(|&count| count > 0) {
                let hints =
                    String::from_iter(moment.warnings().iter().map(|warning| format!("\n  - {warning}")));
                return Err(format!(
                    "{finding}, so the restore would only delete the keys of {}:{hints}\n  - {remedy}\n  - to \
                     restore the empty state, give --allow-empty",
                    target.dataset.name
                ));
            }
            warnings.push(format!("{finding}; {remedy}"));
        }
        let headline = match &job.moment {
            Some(moment) => {
                warnings.extend_from_slice(moment.warnings());
                format!("The archive has {}.\n", one_line(&moment.describe()))
            }
            None => format!("The backup is valid: {}.\n", backup.summary()),
        };
        warnings.extend(requirements.skipped_modules.warning());
        warnings.extend(replay_warnings);
        warnings.extend_from_slice(job.shared.warnings());
        for name in requirements.conflicting_libraries.iter().filter(|_| job.replaces_all()) {
            warnings.push(format!(
                "the function library '{name}' differs between the shards of the backup; the first one is restored"
            ));
        }
        let shards =
            target.dataset.shards.iter().zip(&target.keys).map(|(shard, &keys_before)| ShardReport {
                name: shard.group.name.clone(),
                master: shard.group.master.address.clone(),
                keys_before,
                keys: requirements.keys_in(&shard.slots),
                keys_after: None,
                confirmed_by_replicas: None,
            });
        Ok(RestoreReport {
            name: target.dataset.name.clone(),
            dry_run: options.dry_run,
            atomic: job.method.is_atomic,
            pattern,
            db: options.db,
            slots: options.slots.clone(),
            selection,
            backup,
            time_ms: job.moment.as_ref().map(|moment| moment.unix_ms()),
            headline,
            keys,
            expired_keys: expired,
            function_libraries: if job.replaces_all() { requirements.library_count() } else { 0 },
            shared: job.shared.changes().clone(),
            shards: shards.collect(),
            warnings,
        })
    }

    pub(super) fn describe_plan(&self, method: &Method) -> String {
        let mut text = self.headline.clone();
        if self.expired_keys > 0 {
            text += &format!("Left out because of expiry: {}.\n", keys(self.expired_keys));
        }
        let name = &self.name;
        text += &match &self.selection {
            Some(selection) => format!(
                "The restore replaces the keys of {name} that are in the backup and match {selection}. Other keys stay.\n"
            ),
            None => format!("The restore DELETES ALL keys and functions of {name}.\n"),
        };
        text += match (method.is_atomic, method.saves) {
            _ if self.selection.is_some() => {
                "Keys are written one by one. A failure can leave a part of them restored, and it is safe to repeat \
                 the restore.\n"
            }
            (true, _) => "Clients see the old data until all servers switch to the restored data.\n",
            (false, true) => "Clients see partial data until it ends. A failure is rolled back.\n",
            (false, false) => "Clients see partial data until it ends. A failure CANNOT be rolled back.\n",
        };
        for ShardReport { name, master, keys_before, keys: restored, .. } in &self.shards {
            text += &format!("  {name} ({master}): has {}, gets {}\n", keys(*keys_before), keys(*restored));
        }
        text + &self.shared.describe_plan()
    }

    pub(super) fn describe_result(&self) -> String {
        let replicas = self.shards.iter().filter_map(|shard| shard.confirmed_by_replicas).sum();
        let libraries = match self.function_libraries {
            0 => String::new(),
            1 => " and 1 function library".to_owned(),
            count => format!(" and {count} function libraries"),
        };
        let (restored, replicas) = (keys(self.keys), counted(replicas, "replica"));
        let shared = self.shared.describe_result();
        format!("Restored {restored}{libraries} into {}, confirmed by {replicas}.\n{shared}", self.name)
    }
}
