//! The drills that this sentinel runs. Each gets a preflight check before it is proposed and starts once it
//! is committed. The result is reported to the core.

use crate::base::config::Secret;
use crate::base::model::Address;
use crate::ops::drill::run::{self, DrillPlan, DrillTarget};
use crate::sentinel::drill::Drill;
use crate::sentinel::io::security::secrets::Secrets;
use crate::sentinel::io::security::transport::TlsContext;
use crate::sentinel::{Input, Sentinel};
use slog::{Logger, info};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{mpsc, watch};

pub(crate) struct DrillRunner {
    sentinel_pass: Option<Secret>,
    tls: TlsContext,
    logger: Logger,
    abort: Option<(u64, watch::Sender<Option<String>>)>,
    results: mpsc::UnboundedReceiver<Input>,
    sender: mpsc::UnboundedSender<Input>,
}

impl DrillRunner {
    pub(crate) fn new(secrets: &Secrets, tls: TlsContext, logger: Logger) -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut runner =
            DrillRunner { sentinel_pass: None, tls, logger, abort: None, results: receiver, sender };
        runner.renew(secrets);
        runner
    }

    /// Applies reloaded secrets.
    pub(crate) fn renew(&mut self, secrets: &Secrets) {
        self.sentinel_pass = secrets.sentinel_pass.clone().or_else(|| secrets.requirepass.clone());
    }

    /// Checks that the sentinels accept the canary's commands, and that a bundled master accepts a fault.
    pub(crate) fn preflight_check(&self, group: String, core: &Sentinel) {
        let (drill_target, sender) = (self.target(&group, core), self.sender.clone());
        let bundled = core.ledger().group(&group).filter(|group| group.bundled);
        let master = bundled.map(|group| (group.master.clone(), group.epoch));
        tokio::spawn(async move {
            let of_master = async {
                let (address, epoch) = master?;
                run::fault_refusal(&drill_target, &address, epoch).await
            };
            let (of_sentinels, of_master) =
                tokio::join!(run::preflight_check(drill_target.clone()), of_master);
            let error = of_sentinels.or(of_master);
            // The receiver is dropped only when the process exits.
            let _ = sender.send(Input::PreflightChecked { group, error });
        });
    }

    pub(super) fn target(&self, group: &str, core: &Sentinel) -> DrillTarget {
        // This sentinel goes first, because it answers even when the others are slow.
        let mut sentinels = vec![core.address().clone()];
        let others = core.ledger().voters.values().filter_map(|voter| voter.address.clone());
        sentinels.extend(others.filter(|address| address != core.address()).collect::<Vec<Address>>());
        DrillTarget {
            group: group.to_owned(),
            sentinels,
            sentinel_auth: core.sentinel_auth(self.sentinel_pass.as_ref().map(Secret::expose)),
            data_auth: core.auth_of(group),
            sentinel_route: self.tls.route_to_peers(),
            data_route: self.tls.route(group),
        }
    }

    pub(crate) fn start(&mut self, drill: &Drill, core: &Sentinel) {
        let drill_target = self.target(&drill.plan.group, core);
        let plan = DrillPlan {
            id: drill.id,
            name: drill.plan.name.clone(),
            scenario: drill.plan.scenario,
            live: true,
            slo_gap_ms: drill.plan.slo_gap_ms,
            pace: Duration::ZERO,
            go_back: drill.plan.go_back,
        };
        let (abort, abort_reason) = watch::channel(None);
        self.abort = Some((drill.id, abort));
        let (progress, mut lines) = mpsc::unbounded_channel::<run::Progress>();
        let (logger, id) = (self.logger.clone(), drill.id);
        tokio::spawn(async move {
            while let Some(line) = lines.recv().await {
                info!(logger, "drill: {}", line.text; "drill" => id);
            }
        });
        let sender = self.sender.clone();
        tokio::spawn(async move {
            let card = Box::new(run::run_live(drill_target, plan, progress, abort_reason).await);
            // The receiver is dropped only when the process exits.
            let _ = sender.send(Input::DrillEnded { card });
        });
    }

    pub(crate) fn abort(&mut self, id: u64, reason: String) {
        if let Some((running, abort)) = &self.abort
            && *running == id
        {
            abort.send_replace(Some(reason));
        }
    }

    /// Polls for the next preflight or drill result for the core.
    pub(crate) fn poll_result(&mut self, context: &mut Context<'_>) -> Poll<Option<Input>> {
        self.results.poll_recv(context)
    }
}
