//! Telegram's `sendMessage`: HTML in which only `&`, `<` and `>` must be escaped; 4096 characters.

use super::AlertContext;
use super::render::facts;
use super::render::{self, Tone, escape_markup, fit};
use serde_json::json;

const HEADLINE: usize = 400;
const VALUE: usize = 150;
const PAYLOAD: usize = 600;
/// A problem has few other fields, and its payload ends with the remedy.
const PROBLEM_PAYLOAD: usize = 1600;

pub(super) fn body(context: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    let event = context.event;
    let chat = context.target.chat.as_deref().ok_or("it has no chat")?;
    let mark = match render::tone(event) {
        Tone::Bad => "🔴",
        Tone::Good => "🟢",
        Tone::Plain => "🔵",
    };
    // Outside code tags Telegram makes links of URLs and host names, and mentions of @names.
    let mut text =
        format!("{mark} <code>{}</code>\n", fit(&render::headline(event), HEADLINE, escape_markup));
    for (name, value) in facts(event, context.cluster) {
        let (name, value) = (fit(&name, 40, escape_markup), fit(&value, VALUE, escape_markup));
        text.push_str(&format!("{name}: <code>{value}</code>\n"));
    }
    let limit = if event.kind.is_listed() { PROBLEM_PAYLOAD } else { PAYLOAD };
    text.push_str(&format!("<code>{}</code>", fit(&event.payload, limit, escape_markup)));
    let body = json!({
        "chat_id": chat,
        "parse_mode": "HTML",
        "text": text,
        "disable_notification": render::tone(event) == Tone::Plain,
        "link_preview_options": { "is_disabled": true },
    });
    Ok(body.to_string().into_bytes())
}
