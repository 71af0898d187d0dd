//! Discord webhooks: one embed per message. The limits in characters are 256 for the title, 4096 for the
//! description, 256 per field name and 1024 per field value (at most 25 fields), and 6000 in total. Values
//! are put in code spans because Discord turns bare URLs into links. Mentions are disabled.

use super::AlertContext;
use super::render::facts;
use super::render::{self, Tone, fit, plain};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use serde_json::{Value, json};

const TITLE: usize = 256;
const DESCRIPTION: usize = 1500;
const FIELD_NAME: usize = 64;
/// With at most 18 fields, this keeps the embed below 6000 characters.
const FIELD_VALUE: usize = 150;

pub(super) fn body(context: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    let event = context.event;
    let color = match render::tone(event) {
        Tone::Bad => 0x00d9_2d20,
        Tone::Good => 0x0007_9455,
        Tone::Plain => 0x0015_70ef,
    };
    let fields: Vec<Value> = facts(event, context.cluster)
        .iter()
        .map(|(name, value)| {
            json!({ "name": fit(name, FIELD_NAME, escape_markdown), "value": code(value, FIELD_VALUE), "inline": true })
        })
        .collect();
    let payload = format!("{} {}", event.kind.name(), event.payload);
    let headline = render::headline(event);
    let title = if headline.contains("://") {
        code(&headline, TITLE)
    } else {
        fit(&headline, TITLE, escape_markdown)
    };
    let body = json!({
        "username": "Vedette",
        "allowed_mentions": { "parse": [] },
        "embeds": [{
            "title": title,
            "description": code(&payload, DESCRIPTION),
            "color": color,
            "timestamp": rfc3339(Wall(event.at_ms)),
            "fields": fields,
            "footer": { "text": fit(&context.id(), 100, plain) },
        }],
    });
    Ok(body.to_string().into_bytes())
}

/// A backtick or a line feed would end the code quotes, and no escape works inside them.
fn code(text: &str, limit: usize) -> String {
    let inside = |c: char, out: &mut String| match c {
        '`' => out.push('\''),
        '\n' => out.push(' '),
        c => out.push(c),
    };
    format!("`{}`", fit(text, limit - 2, inside))
}

/// Escapes characters that can start Markdown, a mention or a link.
fn escape_markdown(c: char, out: &mut String) {
    if "\\*_~`|>#[]<@".contains(c) {
        out.push('\\');
    }
    out.push(c);
}
