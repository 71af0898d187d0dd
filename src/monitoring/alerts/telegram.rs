//! Telegram's `sendMessage`: HTML in which only `&`, `<` and `>` must be escaped; 4096 characters.

use super::AlertContext;
use super::render::{self, Tone, escape_markup, fit};
use serde_json::json;

const HEADLINE: usize = 400;
const VALUE: usize = 150;
const PAYLOAD: usize = 600;
/// A problem has few fields, and its text ends with the remedy.
const PROBLEM_TEXT: usize = 2000;

pub(super) fn body(context: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    let event = context.event;
    let chat = context.target.chat.as_deref().ok_or("it has no chat")?;
    let mark = match render::tone(event) {
        Tone::Bad => "🔴",
        Tone::Good => "🟢",
        Tone::Plain => "🔵",
    };
    // Outside code tags Telegram makes links of URLs and host names, and mentions of @names.
    let mut text = format!(
        "{mark} <code>{}</code>\n",
        fit(&render::title(event, context.target), HEADLINE, escape_markup)
    );
    if let Some(advice) = render::chat_text(context, HEADLINE).filter(|_| event.kind.is_listed()) {
        text.push_str(&format!("<code>{}</code>\n", fit(&advice, PROBLEM_TEXT, escape_markup)));
    }
    for (name, value) in render::chat_facts(context) {
        let (name, value) = (fit(&name, 40, escape_markup), fit(&value, VALUE, escape_markup));
        text.push_str(&format!("{name}: <code>{value}</code>\n"));
    }
    if !event.kind.is_listed() {
        text.push_str(&format!("<code>{}</code>", fit(&event.payload, PAYLOAD, escape_markup)));
    }
    let body = json!({
        "chat_id": chat,
        "parse_mode": "HTML",
        "text": text,
        "disable_notification": render::tone(event) == Tone::Plain,
        "link_preview_options": { "is_disabled": true },
    });
    Ok(body.to_string().into_bytes())
}
