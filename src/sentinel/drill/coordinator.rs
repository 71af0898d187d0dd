//! Drill lifecycle. The leader proposes drills, starts scheduled ones and closes abandoned ones. The sentinel
//! that ran a drill resubmits its scorecard until it is committed.

use super::interlocks::DrillRequest;
use super::preflight::{PREFLIGHT_TTL, Preflight};
use super::schedule::due;
use super::{Drill, DrillCommand, DrillCoordinator, DrillDecision, DrillView, LIMIT_MS, Plan};
use crate::base::config::drills::DrillConfig;
use crate::base::model::drill::Scorecard;
use crate::base::model::message::Message;
use crate::base::stdx::time::{Duration, Instant, Now};
use crate::sentinel::Action;
use crate::sentinel::fleet::view::NodeView;
use crate::sentinel::ledger::Ledger;
use crate::sentinel::ledger::decision::Decision;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);

impl DrillCoordinator {
    pub(crate) fn new(now: Instant) -> Self {
        DrillCoordinator { next_check: now, card: None, preflight: Preflight::default() }
    }

    /// Returns the decisions to commit for a drill command, or the error reply.
    pub(crate) fn decide(
        &self,
        now: Now,
        view: &DrillView<'_>,
        command: &DrillCommand,
    ) -> Result<Vec<Decision>, String> {
        match command {
            DrillCommand::Start { group, scenario, slo_gap_ms, cool_down_s, go_back, dry_run } => {
                let cool_down = Duration::from_secs(*cool_down_s);
                let blockers =
                    self.blockers(now, view, DrillRequest { group, scenario: *scenario, cool_down });
                if !blockers.is_empty() {
                    return Err(Message::DrillUnsafe { reasons: &blockers.join("; ") }.to_string());
                }
                if *dry_run {
                    return Ok(Vec::new());
                }
                let plan = Plan {
                    name: String::new(),
                    group: group.clone(),
                    scenario: *scenario,
                    slo_gap_ms: *slo_gap_ms,
                    go_back: *go_back,
                    by: view.node.config.id,
                    run_id: view.node.local.identity().run_id.clone(),
                };
                Ok(vec![Decision::Drill(DrillDecision::Begin { plan, due_ms: None })])
            }
            DrillCommand::Abort => match &view.node.ledger.drills.running {
                None => Err("ERR no drill is running".to_owned()),
                Some(running) => Ok(vec![Decision::Drill(DrillDecision::Abort {
                    id: running.id,
                    reason: "aborted by an operator".to_owned(),
                })]),
            },
            DrillCommand::End { card } => match &view.node.ledger.drills.running {
                Some(running) if running.id == card.id => {
                    Ok(vec![Decision::Drill(DrillDecision::End { card: card.clone() })])
                }
                _ => Ok(Vec::new()),
            },
        }
    }

    /// Keeps the scorecard from the daemon until it is committed.
    pub(crate) fn drill_ended(&mut self, card: Box<Scorecard>) {
        self.card = Some(card);
        self.next_check = Instant::ZERO;
    }

    /// Whether a check is to run now. If so, schedules the next one.
    pub(crate) fn begin_check(&mut self, now: Instant) -> bool {
        if now < self.next_check {
            return false;
        }
        self.next_check = now + CHECK_INTERVAL;
        true
    }

    /// Takes the scorecard to submit. One that is not for the running drill is dropped.
    pub(crate) fn take_scorecard(&mut self, ledger: &Ledger) -> Option<Box<Scorecard>> {
        self.card
            .take()
            .filter(|card| ledger.drills.running.as_ref().is_some_and(|running| running.id == card.id))
    }

    /// Keeps a submitted scorecard for the next check, unless the drill has ended in the log.
    pub(crate) fn keep_scorecard(&mut self, card: Box<Scorecard>, ledger: &Ledger) {
        if ledger.drills.running.is_some() {
            self.card = Some(card);
        }
    }

    /// As leader: the decision that closes an abandoned drill, or that starts or skips a due one. Only one
    /// schedule is handled per check, so that the next one is evaluated with this decision in the log.
    pub(crate) fn next_decision(
        &mut self,
        now: Now,
        view: &DrillView<'_>,
        actions: &mut Vec<Action>,
    ) -> Option<DrillDecision> {
        let (ledger, now_ms) = (view.node.ledger, now.wall.as_millis());
        if let Some(running) = &ledger.drills.running {
            let reason = orphan_reason(ledger, running, now_ms)?;
            return Some(DrillDecision::End { card: Box::new(abandoned_scorecard(running, now_ms, reason)) });
        }
        let mut schedules = view.node.config.drills.iter();
        let (drill, due_ms) =
            schedules.find_map(|drill| Some((drill, due(drill, &ledger.drills, now_ms)?)))?;
        let decision = self.decide_due(now, view, drill, due_ms);
        let begins = matches!(decision, DrillDecision::Begin { .. });
        if begins && self.preflight.result(now.mono, &drill.group).is_none() {
            // The preflight result triggers an earlier check.
            self.next_check = now.mono + PREFLIGHT_TTL;
            actions.push(Action::CheckPreflight { group: drill.group.clone() });
            return None;
        }
        Some(decision)
    }

    fn decide_due(&self, now: Now, view: &DrillView<'_>, drill: &DrillConfig, due_ms: u64) -> DrillDecision {
        let skip = |reason: String| DrillDecision::Skip {
            name: drill.name.clone(),
            group: drill.group.clone(),
            due_ms,
            reason,
        };
        // Validation rejects scenarios that cannot run on a live fleet.
        let Some(scenario) = drill.scenario() else { return skip("no such scenario".to_owned()) };
        let cool_down = Duration::from_secs(drill.cool_down_seconds);
        let mut blockers =
            self.blockers(now, view, DrillRequest { group: &drill.group, scenario, cool_down });
        if !drill.window_allows(now.wall.as_millis()) {
            blockers.push(format!("outside its window {}", drill.window.as_deref().unwrap_or("")));
        }
        if !blockers.is_empty() {
            return skip(blockers.join("; "));
        }
        let plan = Plan {
            name: drill.name.clone(),
            group: drill.group.clone(),
            scenario,
            slo_gap_ms: drill.slo_gap_ms,
            go_back: drill.return_master,
            by: view.node.config.id,
            run_id: view.node.local.identity().run_id.clone(),
        };
        DrillDecision::Begin { plan, due_ms: Some(due_ms) }
    }
}

/// Starts or aborts the local drill when the decision for it is applied.
pub(crate) fn on_applied(
    node: &NodeView<'_>,
    decision: &Decision,
    replayed: bool,
    actions: &mut Vec<Action>,
) {
    let Decision::Drill(decision) = decision else { return };
    let Some(running) = &node.ledger.drills.running else { return };
    let ours = running.plan.by == node.config.id && running.plan.run_id == node.local.identity().run_id;
    if !ours || replayed {
        return;
    }
    match decision {
        // Start only if this decision began the running drill. A `Begin` is ignored while another drill is
        // running.
        DrillDecision::Begin { plan, .. } if *plan == running.plan => {
            actions.push(Action::Drill(Box::new(running.clone())));
        }
        DrillDecision::Abort { id, reason } if *id == running.id => {
            actions.push(Action::DrillAbort { id: *id, reason: reason.clone() });
        }
        _ => {}
    }
}

/// Returns the reason if the scorecard of this drill will never be submitted.
fn orphan_reason(ledger: &Ledger, running: &Drill, now_ms: u64) -> Option<&'static str> {
    let current_run_id = ledger.voters.get(&running.plan.by).map(|voter| voter.run_id.as_str());
    if current_run_id != Some(running.plan.run_id.as_str()) {
        return Some("the sentinel that ran the drill has restarted");
    }
    (now_ms.saturating_sub(running.started_ms) > LIMIT_MS).then_some("it took longer than 15 minutes")
}

/// The scorecard for an abandoned drill.
fn abandoned_scorecard(drill: &Drill, now_ms: u64, reason: &str) -> Scorecard {
    Scorecard {
        name: drill.plan.name.clone(),
        live: true,
        started_ms: drill.started_ms,
        ended_ms: now_ms,
        slo_gap_ms: drill.plan.slo_gap_ms,
        old_master: Some(drill.master.clone()),
        ..Scorecard::aborted(&drill.plan.group, drill.plan.scenario, drill.id, reason)
    }
}
