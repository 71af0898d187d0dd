//! The card of proxies. Their errors are in the list of problems.

use crate::base::model::proxy_status::ProxyStatus;
use crate::base::model::status::Status;
use crate::monitoring::status::overview;
use crate::monitoring::status::view::{Element, el};

const SHOWN_MAX: usize = 8;

pub(super) fn card(status: &Status) -> Option<Element> {
    let hidden = status.proxies.len().saturating_sub(SHOWN_MAX);
    let more =
        (hidden > 0).then(|| el("p", "dim").text(format!("{hidden} more; see vedette status --verbose")));
    let rows = el("ul", "rows").children(status.proxies.iter().take(SHOWN_MAX).map(row));
    let card = el("section", "card").child(el("h3", "").text("Proxies")).child(rows).children(more);
    (!status.proxies.is_empty()).then_some(card)
}

fn row(proxy: &ProxyStatus) -> Element {
    let (dot, tag) = if proxy.is_ok() { ("dot ok", "tag") } else { ("dot warn", "tag warn") };
    let title = el("div", "line")
        .child(el("strong", "").text(&*proxy.name))
        .child(el("span", tag).text(proxy.state()));
    el("li", dot)
        .child(title)
        .child(el("div", "dim payload mono").text(proxy.id()))
        .child(el("div", "dim payload").text(overview::proxy_details(proxy)))
}
