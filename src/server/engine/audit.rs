//! Logs who sent an administrative command.

use crate::base::session::{Session, audit};
use crate::base::stdx::sha1;
use crate::server::{Action, Level, Server};

/// The subcommands of VEDETTE that a sentinel repeats until it sees their effect.
const REPEATED_ORDERS: [&str; 5] = ["fence", "follow", "promote", "setshared", "switch"];

/// A digest of the last logged request of each of [`REPEATED_ORDERS`].
#[derive(Default)]
pub(super) struct LoggedOrders([String; REPEATED_ORDERS.len()]);

impl LoggedOrders {
    fn is_repetition(&mut self, argv: &[&[u8]]) -> bool {
        let [command, verb, ..] = argv else { return false };
        let order = REPEATED_ORDERS.iter().position(|it| verb.eq_ignore_ascii_case(it.as_bytes()));
        order.filter(|_| command.eq_ignore_ascii_case(b"vedette")).is_some_and(|at| {
            let digest = sha1::hex(&argv.join(&b' '));
            std::mem::replace(&mut self.0[at], digest.clone()) == digest
        })
    }
}

impl Server {
    #[cold]
    pub(super) fn audit(&mut self, session: &Session, argv: &[&[u8]]) {
        // The server that received a replicated or replayed command has logged it.
        if session.id != 0
            && let Some(line) = audit::line(&session.user, &session.peer_text(), argv)
            && !self.logged_orders.is_repetition(argv)
        {
            // The new log level is already in force, and must not hide who set it.
            let sets_level = argv.iter().any(|word| word.eq_ignore_ascii_case(b"loglevel"));
            if !sets_level && matches!(self.cx.config.loglevel.as_str(), "warning" | "nothing") {
                return;
            }
            let level = if sets_level { Level::Warning } else { Level::Audit };
            // SHUTDOWN may have ordered the exit, after which no action is executed.
            let actions = &mut self.cx.actions;
            let exit = actions.iter().position(|action| matches!(action, Action::Exit { .. }));
            actions.insert(exit.unwrap_or(actions.len()), Action::Log { level, message: line });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unchanged_order_is_a_repetition() {
        let mut orders = LoggedOrders::default();
        for (request, expected) in [
            ("VEDETTE FENCE m 3", false),
            ("VEDETTE SETSHARED m a", false),
            ("VEDETTE FENCE m 3", true),
            ("VEDETTE SETSHARED m b", false),
            ("VEDETTE FENCE m 4", false),
            ("VEDETTE RELEASE m", false),
            ("VEDETTE RELEASE m", false),
            ("DEBUG FENCE", false),
            ("DEBUG FENCE", false),
        ] {
            let argv = Vec::from_iter(request.split(' ').map(str::as_bytes));
            assert_eq!(orders.is_repetition(&argv), expected, "{request}");
        }
    }
}
