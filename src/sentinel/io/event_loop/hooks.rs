//! Connects the core to the script and hook runner. The runner's reports reach the core in the next loop
//! iteration, never while actions are being executed.

use crate::base::model::event::Event;
use crate::base::stdx::time::{Duration, Now};
use crate::io::process::clock;
use crate::sentinel::Input;
use crate::sentinel::hooks::queue::{Done, Input as QueueInput, ScriptTimers};
use crate::sentinel::io::delivery::hook_runner::{HookEvent, Report};
use crate::sentinel::io::{Fatal, Shell};

impl Shell {
    fn script_timers(&self) -> ScriptTimers {
        let fleet = &self.core.ledger().fleet;
        ScriptTimers {
            script_max_runtime: Duration::from_millis(fleet.script_max_runtime_ms),
            script_retry_delay: Duration::from_millis(fleet.script_retry_delay_ms),
        }
    }

    fn hook_input(&mut self, now: Now, input: QueueInput) {
        let timers = self.script_timers();
        let reports = self.hooks.handle(now.mono, timers, input);
        self.hook_reports.extend(reports);
    }

    pub(crate) fn queue_hooks(&mut self, event: &Event) {
        let jobs = self.core.hook_jobs(event);
        self.hook_input(clock::now(), QueueInput::Event { event: event.clone(), hook_jobs: jobs });
    }

    pub(crate) fn set_hook_ownership(&mut self, now: Now, done: Option<Done>) {
        self.hook_input(now, done.map_or(QueueInput::Disown, |done| QueueInput::Own { done }));
    }

    pub(crate) fn handle_hook_event(&mut self, event: HookEvent) -> Result<(), Fatal> {
        let now = clock::now();
        self.cache.invalidate();
        match event {
            HookEvent::Started { job, pid } => self.hook_input(now, QueueInput::Started { job, pid }),
            HookEvent::Ended { job, ending } => self.hook_input(now, QueueInput::Ended { job, ending }),
            HookEvent::Answered { group, epoch, verdict } => {
                self.input(now, Input::HookAnswered { group, epoch, verdict })?;
            }
        }
        Ok(())
    }

    /// Runs due retries and passes pending reports to the core.
    pub(crate) fn poll_hooks(&mut self, now: Now) -> Result<(), Fatal> {
        if self.hooks.next_wakeup().is_some_and(|at| at <= now.mono) {
            self.hook_input(now, QueueInput::Tick);
        }
        for report in std::mem::take(&mut self.hook_reports) {
            let input = match report {
                Report::Progress(done) => Input::HookProgress(done),
                Report::Emit { kind, payload } => Input::HookJobEvent { kind, payload },
            };
            self.input(now, input)?;
        }
        Ok(())
    }
}
