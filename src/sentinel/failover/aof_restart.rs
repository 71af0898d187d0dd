//! Recognizes a stock master that has restarted from its append-only file and can keep its role.
//!
//! If it starts as a master, it takes writes before any sentinel sees it, so replacing it loses acknowledged writes for
//! certain. If it starts as a replica, it has the writes that lagging or absent replicas lack.
//!
//! The file has no replication ID to compare. If it is no shorter than at the last INFO, it can lack only the writes of
//! the last moments before an unclean exit. Those are given up, unless clients use `WAIT`, which may have confirmed them.
//!
//! Its replicas need a full sync. If it fails again before that, `successor::best_before_restart` chooses among them.

use super::loss;
use crate::base::model::RunId;
use crate::base::stdx::time::{Duration, Instant};
use crate::sentinel::monitor::info::InstanceInfo;
use crate::sentinel::monitor::instances::Instance;
use crate::sentinel::rule::GroupView;

/// A master that loads for longer is replaced, because clients would wait longer for it than for a failover.
const LOAD_WAIT: Duration = Duration::from_secs(1);
/// In multiples of down-after: for how long a master can keep its role again although no replica has resynced.
const RESYNC_WAIT_FACTOR: u64 = 3;

/// The committed master, when it last worked and `WAIT` was known to be unused.
#[derive(Debug)]
struct Sample {
    run_id: RunId,
    aof_bytes: u64,
    at: Instant,
}

/// The process that has taken its place.
#[derive(Debug)]
struct Restart {
    run_id: RunId,
    seen_at: Instant,
    /// `None` while it loads. It is decided once, because new writes lengthen the file.
    has_whole_file: Option<bool>,
}

/// What `decide` needs to know of a stock master's append-only file.
#[derive(Clone, Debug, Default)]
pub(super) struct AofState {
    /// The process that has loaded the whole file and is master.
    pub has_whole_file: Option<RunId>,
    /// The same, but it has started as a replica, and so has taken no write since.
    pub frozen_with_whole_file: Option<RunId>,
    /// It is loading, and may keep its role if it finishes soon.
    pub is_loading: bool,
    /// It could keep its role if it returned now, or once it has loaded its file.
    pub could_keep_role: bool,
    /// It could keep its role, and may have returned unnoticed since the attempt began.
    pub may_be_back: bool,
    /// The committed process kept its role in this way.
    pub was_kept: bool,
}

#[derive(Debug, Default)]
pub(crate) struct AofRestart {
    sample: Option<Sample>,
    restart: Option<Restart>,
    /// The last process that kept its role.
    kept: Option<RunId>,
}

impl AofRestart {
    /// `is_wait_unused`: `None` without a current reading.
    pub(crate) fn observe(&mut self, view: &GroupView, is_wait_unused: Option<bool>) {
        let committed = view.group.run_id.as_ref();
        if is_wait_unused == Some(false) || !can_fail_over_before_resync(view) {
            *self = Self::default();
            return;
        }
        if self.sample.as_ref().is_some_and(|it| Some(&it.run_id) != committed) {
            let kept = self.restart.take().filter(|it| it.has_whole_file == Some(true));
            *self = Self { kept: kept.map(|it| it.run_id), ..Self::default() };
        }
        let Some(info) = view.master_info() else { return };
        let Some(run_id) = &info.run_id else { return };
        if Some(run_id) != committed {
            self.observe_restart(view, run_id, info);
        } else if info.stock_aof_bytes.is_none() || self.is_resync_overdue(view) {
            self.sample = None;
        } else if is_wait_unused == Some(true) && view.master_matches_ledger() {
            self.sample = info.stock_aof_bytes.map(|aof_bytes| Sample {
                run_id: run_id.clone(),
                aof_bytes,
                at: view.now,
            });
        }
    }

    fn observe_restart(&mut self, view: &GroupView, run_id: &RunId, info: &InstanceInfo) {
        let Some(sample) = &self.sample else { return };
        self.restart.take_if(|restart| restart.run_id != *run_id);
        // In a longer absence, the host may have lost power, or the files may have been replaced by larger ones.
        if self.restart.is_none() && view.now.since(sample.at) <= view.group.settings.down_after() {
            self.restart = Some(Restart { run_id: run_id.clone(), seen_at: view.now, has_whole_file: None });
        }
        if let Some(restart) = self.restart.as_mut().filter(|_| !info.loading) {
            // A previous replication ID comes from a snapshot, whose offset the usual selection compares.
            let has_loaded_file = info.keys > 0 && info.began_empty.is_none() && info.history2.is_none();
            let is_whole = has_loaded_file && info.stock_aof_bytes >= Some(sample.aof_bytes);
            restart.has_whole_file.get_or_insert_with(|| is_whole && !may_be_other_master(view, sample.at));
        }
    }

    fn restart_of(&self, info: Option<&InstanceInfo>) -> Option<&Restart> {
        let info = info.filter(|info| info.is_master() || info.is_frozen())?;
        self.restart.as_ref().filter(|restart| Some(&restart.run_id) == info.run_id.as_ref())
    }

    fn with_whole_file(&self, info: Option<&InstanceInfo>) -> Option<RunId> {
        self.restart_of(info).filter(|it| it.has_whole_file == Some(true)).map(|it| it.run_id.clone())
    }

    pub(crate) fn keeps_role(&self, view: &GroupView) -> bool {
        self.with_whole_file(view.master_info().filter(|info| info.is_master())).is_some()
    }

    pub(super) fn state(&self, view: &GroupView, attempt_began: Option<Instant>) -> AofState {
        AofState {
            has_whole_file: self.with_whole_file(view.master_info().filter(|info| info.is_master())),
            frozen_with_whole_file: self.with_whole_file(view.master_info().filter(|info| info.is_frozen())),
            is_loading: self.is_awaited(view),
            could_keep_role: self.could_keep_role(view),
            may_be_back: attempt_began.is_some_and(|began| self.may_be_back(view, began)),
            was_kept: self.was_kept(view),
        }
    }

    fn was_kept(&self, view: &GroupView) -> bool {
        self.kept.is_some() && self.kept == view.group.run_id
    }

    /// A master in a crash loop must be replaced before the former sync sets expire.
    fn is_resync_overdue(&self, view: &GroupView) -> bool {
        let limit_ms = view.group.settings.down_after_ms.saturating_mul(RESYNC_WAIT_FACTOR);
        let waited_ms =
            view.group.former_sets.as_ref().map(|former| view.wall_ms.saturating_sub(former.since_ms));
        self.was_kept(view) && waited_ms > Some(limit_ms)
    }

    fn is_awaited(&self, view: &GroupView) -> bool {
        // After the load, it has no current INFO until its clients show that no other fleet uses it.
        let master = view.master().filter(|master| master.ownership.foreign().is_none());
        // A server that starts as a replica takes no write, so replacing it loses none.
        self.restart_of(master.and_then(Instance::possibly_foreign_info).filter(|info| info.is_master()))
            .is_some_and(|it| it.has_whole_file.is_none() && view.now.since(it.seen_at) < LOAD_WAIT)
    }

    /// The master has not refused a connection since `began`, or its new process is not identified yet.
    fn may_be_back(&self, view: &GroupView, began: Instant) -> bool {
        let is_unread = |master: &Instance| match master.up() {
            true => master.current_info().is_none() && master.ownership.foreign().is_none(),
            false => master.link_since < began,
        };
        self.has_recent_sample(view) && view.master().is_some_and(is_unread)
    }

    fn could_keep_role(&self, view: &GroupView) -> bool {
        if self.restart.is_none() {
            return self.has_recent_sample(view);
        }
        self.restart_of(view.master().and_then(Instance::possibly_foreign_info))
            .is_some_and(|it| it.has_whole_file.is_none())
    }

    fn has_recent_sample(&self, view: &GroupView) -> bool {
        self.sample.as_ref().is_some_and(|it| view.now.since(it.at) <= view.group.settings.down_after())
    }
}

/// Whether the master could be replaced if it kept its role and failed again at once.
fn can_fail_over_before_resync(view: &GroupView) -> bool {
    !view.group.has_recovered_sync_set() && !loss::has_limit(view.group)
}

/// Whether the stock master of another group has just left its address, and so may be the one that answers here.
fn may_be_other_master(view: &GroupView, since: Instant) -> bool {
    view.registry.iter().any(|(_, other)| {
        let has_just_left = match other.up() {
            true => other.link_since > since,
            false => view.now.since(other.valid_at) <= view.group.settings.down_after(),
        };
        other.group != view.group.name
            && other.last_known_info.as_ref().is_some_and(|last| last.bundled.is_none() && last.is_master())
            && has_just_left
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sentinel::rule::fixture::{FROZEN, Fixture, MASTER};

    const LOADING: &str = "role:master\nloading:1";
    const EMPTY: &str = "role:master\naof_enabled:1\naof_current_size:900";

    fn master(aof_bytes: u64) -> String {
        format!("role:master\naof_enabled:1\naof_current_size:{aof_bytes}\ndb0:keys=3")
    }

    fn new_fixture() -> Fixture {
        let mut fixture = Fixture::new();
        fixture.group().settings.down_after_ms = 5000;
        fixture
    }

    /// The old process had a file of 500 bytes, and each INFO of the new one arrives after its delay in ms.
    /// Returns whether the master keeps its role, and whether it is awaited.
    fn judge(mut fixture: Fixture, is_wait_unused: Option<bool>, infos: &[(u64, &str)]) -> (bool, bool) {
        let mut watch = AofRestart::default();
        fixture.show(MASTER, &master(500));
        fixture.with_view(|view| watch.observe(view, is_wait_unused));
        for (delay_ms, info) in infos {
            fixture.now = fixture.now + Duration::from_millis(*delay_ms);
            fixture.show_process(MASTER, "b", info);
            fixture.with_view(|view| watch.observe(view, None));
        }
        fixture.with_view(|view| (watch.keeps_role(view), watch.is_awaited(view)))
    }

    #[test]
    fn master_keeps_its_role_only_with_the_whole_file_and_without_wait() {
        let (kept, awaited, compared) = ((true, false), (false, true), (false, false));
        let (whole, short) = (&*master(500), &*master(499));
        let replica = format!("{FROZEN}\naof_enabled:1\naof_current_size:500\ndb0:keys=3");
        let from_snapshot = format!("{whole}\nmaster_replid2:{}", "a".repeat(40));
        let rows: &[(&[(u64, &str)], _)] = &[
            (&[(100, whole)], kept),
            (&[(100, LOADING)], awaited),
            (&[(100, LOADING), (500, whole)], kept),
            (&[(100, LOADING), (1000, LOADING)], compared),
            (&[(100, short)], compared),
            (&[(100, short), (100, whole)], compared),
            (&[(5001, whole)], compared),
            (&[(100, EMPTY)], compared),
            (&[(100, "role:master\naof_enabled:0\ndb0:keys=3")], compared),
            (&[(100, replica.as_str())], compared),
            (&[(100, from_snapshot.as_str())], compared),
        ];
        for (infos, expected) in rows {
            let with = |is_wait_unused| judge(new_fixture(), is_wait_unused, infos);
            assert_eq!(with(Some(true)), *expected, "{infos:?}");
            assert_eq!([with(Some(false)), with(None)], [compared; 2], "{infos:?}");
        }
    }

    #[test]
    fn loaded_master_is_awaited_until_it_is_identified() {
        let (mut fixture, mut watch) = (new_fixture(), AofRestart::default());
        let mut observe = |fixture: &Fixture| {
            fixture.with_view(|view| {
                watch.observe(view, Some(true));
                (watch.keeps_role(view), watch.is_awaited(view))
            })
        };
        fixture.show(MASTER, &master(500));
        observe(&fixture);
        fixture.show_process(MASTER, "b", LOADING);
        observe(&fixture);
        fixture.show_process(MASTER, "b", &master(500));
        fixture.await_identification(MASTER);
        assert_eq!(observe(&fixture), (false, true));
        fixture.show_process(MASTER, "b", &master(500));
        assert_eq!(observe(&fixture), (true, false));
    }

    #[test]
    fn loading_server_could_keep_its_role_unless_it_follows_another() {
        let following = "role:slave\nmaster_host:h\nmaster_port:2\nloading:1".to_owned();
        for (info, expected) in
            [(LOADING.to_owned(), true), (format!("{FROZEN}\nloading:1"), true), (following, false)]
        {
            let (mut fixture, mut watch) = (new_fixture(), AofRestart::default());
            fixture.show(MASTER, &master(500));
            fixture.with_view(|view| watch.observe(view, Some(true)));
            assert!(fixture.with_view(|view| watch.could_keep_role(view)));
            fixture.show_process(MASTER, "b", &info);
            fixture.with_view(|view| watch.observe(view, None));
            assert_eq!(fixture.with_view(|view| watch.could_keep_role(view)), expected, "{info}");
        }
    }

    fn keeps_role(fixture: Fixture) -> bool {
        judge(fixture, Some(true), &[(100, &master(500))]).0
    }

    #[test]
    fn master_is_replaced_if_a_second_failure_would_get_no_failover() {
        assert!(keeps_role(new_fixture()));
        let mut limited = new_fixture();
        limited.group().settings.policy.max_loss_seconds = Some(10);
        assert!(!keeps_role(limited));
    }

    #[test]
    fn crashed_master_is_dialed_once_more_after_the_failover_has_begun() {
        let (mut fixture, mut watch) = (new_fixture(), AofRestart::default());
        fixture.show(MASTER, &master(500));
        fixture.with_view(|view| watch.observe(view, Some(true)));
        fixture.disconnect(MASTER);
        let refused_at = fixture.now;
        fixture.now = refused_at + Duration::from_millis(50);
        assert!(fixture.with_view(|view| watch.may_be_back(view, view.now)));
        assert!(!fixture.with_view(|view| watch.may_be_back(view, refused_at)));
        assert!(!fixture.with_view(|view| AofRestart::default().may_be_back(view, view.now)));
    }

    #[test]
    fn file_that_awaits_a_rewrite_may_be_stale() {
        for state in ["aof_rewrite_in_progress:1", "aof_rewrite_scheduled:1", "aof_last_bgrewrite_status:err"]
        {
            let (mut fixture, mut watch) = (new_fixture(), AofRestart::default());
            fixture.show(MASTER, &master(500));
            fixture.with_view(|view| watch.observe(view, Some(true)));
            fixture.show(MASTER, &format!("{}\n{state}", master(500)));
            fixture.with_view(|view| watch.observe(view, None));
            fixture.show_process(MASTER, "b", &master(500));
            fixture.with_view(|view| watch.observe(view, None));
            assert!(!fixture.with_view(|view| watch.keeps_role(view)), "{state}");
        }
    }

    #[test]
    fn only_a_master_that_has_just_died_may_have_taken_the_address() {
        for (dead_for_ms, expected) in [(0, false), (5000, true)] {
            let mut fixture = new_fixture();
            fixture.add_dead_master_of_other_group(9);
            fixture.now = fixture.now + Duration::from_millis(dead_for_ms);
            assert_eq!(keeps_role(fixture), expected, "{dead_for_ms}");
        }
    }
}
