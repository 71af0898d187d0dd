//! Connects the core to the script and hook runner. The runner's reports reach the core in the next loop
//! iteration, never while actions are being executed.

use super::{Fatal, Shell};
use crate::daemon::clock;
use crate::daemon::errand_runner::{News, Report};
use crate::model::event::Event;
use crate::sentinel::Input;
use crate::sentinel::errands::{Done, Input as Errand, Pace};
use crate::stdx::time::{Duration, Now};

impl Shell {
    fn pace(&self) -> Pace {
        let fleet = &self.core.ledger().fleet;
        Pace {
            script_max_runtime: Duration::from_millis(fleet.script_max_runtime_ms),
            script_retry_delay: Duration::from_millis(fleet.script_retry_delay_ms),
        }
    }

    fn errand(&mut self, now: Now, input: Errand) {
        let pace = self.pace();
        let reports = self.errands.handle(now.mono, pace, input);
        self.errand_reports.extend(reports);
    }

    pub(super) fn run_errands(&mut self, event: &Event) {
        let errands = self.core.errands(event);
        self.errand(clock::now(), Errand::Event { event: event.clone(), errands });
    }

    pub(super) fn own_errands(&mut self, now: Now, done: Option<Done>) {
        self.errand(now, done.map_or(Errand::Disown, |done| Errand::Own { done }));
    }

    pub(super) fn errand_news(&mut self, news: News) -> Result<(), Fatal> {
        let now = clock::now();
        self.cache.forget();
        match news {
            News::Started { job, pid } => self.errand(now, Errand::Started { job, pid }),
            News::Ended { job, ending } => self.errand(now, Errand::Ended { job, ending }),
            News::Answered { group, epoch, verdict } => {
                self.input(now, Input::HookAnswered { group, epoch, verdict })?;
            }
        }
        Ok(())
    }

    /// Runs due retries and passes pending reports to the core.
    pub(super) fn tend_errands(&mut self, now: Now) -> Result<(), Fatal> {
        if self.errands.next_wakeup().is_some_and(|at| at <= now.mono) {
            self.errand(now, Errand::Tick);
        }
        for report in std::mem::take(&mut self.errand_reports) {
            let input = match report {
                Report::Progress(done) => Input::ErrandsProgress(done),
                Report::Told { kind, payload } => Input::ErrandTold { kind, payload },
            };
            self.input(now, input)?;
        }
        Ok(())
    }
}
