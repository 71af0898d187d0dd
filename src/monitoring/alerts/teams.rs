//! Microsoft Teams Workflows webhooks: one adaptive card (1.4), at most 28 KB. All text uses text runs,
//! because a text block would interpret Markdown in untrusted names.

use super::AlertContext;
use super::render::{self, Tone, fit, plain};
use serde_json::{Value, json};

const HEADLINE: usize = 300;
const TEXT: usize = 2000;
const VALUE: usize = 1000;

pub(super) fn body(context: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    let event = context.event;
    let headline = fit(&render::title(event, context.target), HEADLINE, plain);
    let (style, color) = match render::tone(event) {
        Tone::Bad => ("attention", "Attention"),
        Tone::Good => ("good", "Good"),
        Tone::Plain => ("emphasis", "Default"),
    };
    let mut items: Vec<Value> = vec![json!({
        "type": "Container", "style": style, "bleed": true, "items": [{
            "type": "RichTextBlock",
            "inlines": [{ "type": "TextRun", "text": headline, "weight": "Bolder", "size": "Medium", "color": color }],
        }],
    })];
    if let Some(text) = render::chat_text(context, HEADLINE).filter(|_| event.kind.is_listed()) {
        let run = json!({ "type": "TextRun", "text": fit(&text, TEXT, plain) });
        items.push(json!({ "type": "RichTextBlock", "inlines": [run] }));
    }
    items.extend(render::chat_facts(context).iter().map(|(name, value)| {
        json!({ "type": "RichTextBlock", "spacing": "Small", "inlines": [
            { "type": "TextRun", "text": format!("{}: ", fit(name, 64, plain)), "isSubtle": true },
            { "type": "TextRun", "text": fit(value, VALUE, plain), "fontType": "Monospace" },
        ]})
    }));
    let body = json!({
        "type": "message",
        "summary": headline,
        "attachments": [{
            "contentType": "application/vnd.microsoft.card.adaptive",
            "contentUrl": null,
            "content": {
                "$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
                "type": "AdaptiveCard",
                "version": "1.4",
                "msteams": { "width": "Full" },
                "fallbackText": headline,
                "body": items,
            },
        }],
    });
    Ok(body.to_string().into_bytes())
}
