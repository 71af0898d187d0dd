//! `SENTINEL WEBHOOKS TEST|ENABLE|REPLAY name [FROM id]`: operator actions on a webhook. `SENTINEL STATUS`
//! reports webhook state.

use super::family::Call;
use super::{Outcome, quoted};
use crate::base::model::message::Message;
use crate::sentinel::fleet::command::{self, Command};

const USAGE: &str = "ERR expected SENTINEL WEBHOOKS TEST name, ENABLE name, or REPLAY name [FROM event-id]";

pub(super) fn webhooks(call: &mut Call<'_, '_>) -> Outcome {
    let args: Option<Vec<&str>> = call.argv[2..].iter().map(|word| std::str::from_utf8(word).ok()).collect();
    let Some(Command::Webhook { name, request }) = args.and_then(|args| command::webhook(&args)) else {
        return call.error(USAGE);
    };
    if !call.facts.webhooks.contains(&name) {
        let known =
            if call.facts.webhooks.is_empty() { "none".to_owned() } else { call.facts.webhooks.join(", ") };
        let name = quoted(name.as_bytes());
        return call.error(&Message::NoSuchWebhook { name: &name, known: &known }.to_string());
    }
    Outcome::Submit { command: Command::Webhook { name, request }, count: None }
}
