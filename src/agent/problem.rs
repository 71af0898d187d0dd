//! Errors on the agent's links, and how they are logged.

use super::{Action, Agent, Whom};

/// What is wrong with the other end.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    pub text: String,
    /// The peer is reachable but rejects this agent's configuration.
    pub refuses: bool,
    /// The peer accepted the connection and closed it. An exiting process does that once; one that requires
    /// TLS does it every time.
    pub hangs_up: bool,
}

/// This many consecutive closed connections count as a rejection.
const HANG_UPS_MAX: u32 = 3;

/// Prefixes of transient errors.
const PASSING: [&str; 3] = ["NOQUORUM", "LOADING", "BUSY"];

impl Trouble {
    pub(super) fn silence() -> Trouble {
        Trouble { text: "it does not answer".into(), refuses: false, hangs_up: false }
    }

    pub(super) fn answered(error: &str) -> Trouble {
        let refuses = !PASSING.iter().any(|word| error.starts_with(word));
        Trouble { text: error.to_owned(), refuses, hangs_up: false }
    }
}

impl Agent {
    /// True if no lease was ever granted and every sentinel that replied rejects the agent. If none replies,
    /// this host may be partitioned, which is not a misconfiguration.
    pub(super) fn is_set_up_wrongly(&self) -> bool {
        let answers = |refused: bool| self.sentinels.iter().any(|line| line.refused == Some(refused));
        !self.ever_vouched && answers(true) && !answers(false)
    }

    /// Records a link error. Logs only errors that need an operator, because sentinel outages are routine.
    pub(super) fn suffer(&mut self, whom: Whom, trouble: Trouble, actions: &mut Vec<Action>) {
        let Trouble { text, refuses, hangs_up } = trouble.clone();
        let line = self.line(whom);
        line.hang_ups = if hangs_up { line.hang_ups + 1 } else { 0 };
        let refuses = refuses || line.hang_ups >= HANG_UPS_MAX;
        line.trouble = Some(trouble);
        if refuses {
            line.refused = Some(true);
        }
        match whom {
            Whom::Server => {
                let text = format!("the server at {} cannot be reached: {text}", self.plan.server);
                self.tell_once(whom, text, actions);
            }
            Whom::Sentinel(index) if refuses => {
                let text = format!("the sentinel at {} refuses: {text}", self.plan.sentinels[index]);
                self.tell_once(whom, text, actions);
            }
            Whom::Sentinel(_) => {}
        }
    }

    pub(super) fn tell_once(&mut self, whom: Whom, text: String, actions: &mut Vec<Action>) {
        let told = &mut self.line(whom).told;
        if told.as_ref() != Some(&text) {
            *told = Some(text.clone());
            actions.push(Action::Tell { warning: true, text });
        }
    }

    /// ` (10.0.0.1:26379: ...; ...)`, or nothing.
    pub(super) fn reasons(&self) -> String {
        let lines = self.plan.sentinels.iter().zip(&self.sentinels);
        let known = lines.filter_map(|(at, line)| Some(format!("{at}: {}", line.trouble.as_ref()?.text)));
        match known.collect::<Vec<_>>().join("; ") {
            text if text.is_empty() => text,
            text => format!(" ({text})"),
        }
    }
}
