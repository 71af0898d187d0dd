//! Microsoft Teams Workflows webhooks: one adaptive card (1.4), at most 28 KB. All text uses text runs,
//! because a text block would interpret Markdown in untrusted names.

use super::AlertContext;
use super::render::facts;
use super::render::{self, Tone, fit, plain};
use serde_json::{Value, json};

const HEADLINE: usize = 300;
const VALUE: usize = 1000;

pub(super) fn body(context: &AlertContext<'_>) -> Result<Vec<u8>, String> {
    let event = context.event;
    let headline = fit(&render::headline(event), HEADLINE, plain);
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
    items.extend(facts(event, context.cluster).iter().map(|(name, value)| {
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
