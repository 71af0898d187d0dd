//! Slack incoming webhooks, using Block Kit. The limits in characters are 150 for a header, 3000 for a
//! section's text and 2000 for a field (at most 10 per section). Notifications show `text`. `&`, `<` and `>`
//! are escaped and values are put in code spans or plain text, so they cannot become markup, links or mentions.

use super::AlertContext;
use super::render::{self, Tone, escape_markup, fit, plain};
use serde_json::{Value, json};

const HEADER: usize = 150;
/// The coloured mark and its space.
const MARK: usize = 3;
const FIELD: usize = 2000;
const FIELDS: usize = 10;
const SECTION: usize = 3000;
const TEXT: usize = 3000;

pub(super) fn body(context: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    let event = context.event;
    let headline = render::title(event, context.target);
    let mark = match render::tone(event) {
        Tone::Bad => "🔴",
        Tone::Good => "🟢",
        Tone::Plain => "🔵",
    };
    let fields: Vec<Value> = render::chat_facts(context)
        .iter()
        .take(FIELDS)
        .map(|(name, value)| {
            let value = fit(value, FIELD - 100, quoted);
            json!({ "type": "mrkdwn", "verbatim": true, "text": format!("*{}*\n`{value}`", fit(name, 64, quoted)) })
        })
        .collect();
    let mut blocks = vec![
        json!({ "type": "header", "text": {
            "type": "plain_text", "emoji": false, "text": fit(&format!("{mark} {headline}"), HEADER, plain),
        }}),
        json!({ "type": "section", "fields": fields }),
    ];
    match render::chat_text(context, HEADER - MARK) {
        Some(text) if event.kind.is_listed() => {
            let text = json!({ "type": "plain_text", "emoji": false, "text": fit(&text, SECTION, plain) });
            blocks.insert(1, json!({ "type": "section", "text": text }));
        }
        Some(text) => blocks.push(json!({ "type": "section", "text": {
            "type": "mrkdwn", "verbatim": true, "text": format!("`{}`", fit(&text, SECTION - 100, quoted)),
        }})),
        None => {}
    }
    let body = json!({ "text": fit(&headline, TEXT, escape_markup), "blocks": blocks });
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
