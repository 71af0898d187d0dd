//! Discord webhooks: one embed per message. The limits in characters are 256 for the title, 4096 for the
//! description, 256 per field name and 1024 per field value (at most 25 fields), and 6000 in total. Values
//! are put in code spans because Discord turns bare URLs into links. Mentions are disabled.

use super::AlertContext;
use super::render::{self, Tone, fit, plain};
use crate::base::stdx::calendar::rfc3339;
use crate::base::stdx::time::Wall;
use serde_json::{Value, json};

const TITLE: usize = 256;
const DESCRIPTION: usize = 1500;
/// A problem has few fields, and its description ends with the remedy.
const PROBLEM_DESCRIPTION: usize = 2000;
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
    let fields: Vec<Value> = render::chat_facts(context)
        .iter()
        .map(|(name, value)| {
            json!({ "name": fit(name, FIELD_NAME, escape_markdown), "value": code(value, FIELD_VALUE), "inline": true })
        })
        .collect();
    // Escapes lengthen the title.
    let text = render::chat_text(context, TITLE - 16);
    let limit = if event.kind.is_listed() { PROBLEM_DESCRIPTION } else { DESCRIPTION };
    let headline = render::title(event, context.target);
    let title = if headline.contains("://") {
        code(&headline, TITLE)
    } else {
        fit(&headline, TITLE, escape_markdown)
    };
    let mut body = json!({
        "username": "Vedette",
        "allowed_mentions": { "parse": [] },
        "embeds": [{
            "title": title,
            "color": color,
            "timestamp": rfc3339(Wall(event.at_ms)),
            "fields": fields,
            "footer": { "text": fit(&context.id(), 100, plain) },
        }],
    });
    if let Some(text) = text {
        body["embeds"][0]["description"] = code(&text, limit).into();
    }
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
