//! Slack incoming webhooks, using Block Kit. The limits in characters are 150 for a header, 3000 for a
//! section's text and 2000 for a field (at most 10 per section). Notifications show `text`. `&`, `<` and `>`
//! are escaped and values are put in code spans, so they cannot become markup, links or mentions.

use super::AlertContext;
use super::render::facts;
use super::render::{self, Tone, escape_markup, fit, plain};
use serde_json::{Value, json};

const HEADER: usize = 150;
const FIELD: usize = 2000;
const FIELDS: usize = 10;
const SECTION: usize = 3000;
const TEXT: usize = 3000;

pub(super) fn body(context: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    let event = context.event;
    let headline = render::headline(event);
    let mark = match render::tone(event) {
        Tone::Bad => "🔴",
        Tone::Good => "🟢",
        Tone::Plain => "🔵",
    };
    let fields: Vec<Value> = facts(event, context.cluster)
        .iter()
        .take(FIELDS)
        .map(|(name, value)| {
            let value = fit(value, FIELD - 100, quoted);
            json!({ "type": "mrkdwn", "verbatim": true, "text": format!("*{}*\n`{value}`", fit(name, 64, quoted)) })
        })
        .collect();
    let body = json!({
        "text": fit(&headline, TEXT, escape_markup),
        "blocks": [
            { "type": "header", "text": {
                "type": "plain_text", "emoji": false, "text": fit(&format!("{mark} {headline}"), HEADER, plain),
            }},
            { "type": "section", "fields": fields },
            { "type": "section", "text": {
                "type": "mrkdwn", "verbatim": true,
                "text": format!("`{}`", fit(&format!("{} {}", event.kind.name(), event.payload), SECTION - 100, quoted)),
            }},
        ],
    });
    Ok(body.to_string().into_bytes())
}

/// Escapes text for a code span, which a backtick or line feed would end.
fn quoted(c: char, out: &mut String) {
    match c {
        '`' => out.push('\''),
        '\n' => out.push(' '),
        c => escape_markup(c, out),
    }
}
