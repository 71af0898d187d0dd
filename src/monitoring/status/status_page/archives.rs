//! The cards of archives and backups. Their errors and gaps are in the list of problems.

use crate::base::model::archive_status::{ArchiveState, ArchiveStatus};
use crate::base::model::status::Status;
use crate::monitoring::status::overview;
use crate::monitoring::status::view::{Element, el};

const SHOWN_MAX: usize = 5;

pub(super) fn card(status: &Status) -> Option<Element> {
    let mut archives = Vec::from_iter(&status.archives);
    archives.sort_by_key(|archive| archive.state == ArchiveState::Ok);
    let hidden = archives.len().saturating_sub(SHOWN_MAX);
    let more =
        (hidden > 0).then(|| el("p", "dim").text(format!("{hidden} more; see vedette status --verbose")));
    let rows = el("ul", "rows").children(archives.iter().copied().take(SHOWN_MAX).map(row));
    let card = el("section", "card").child(el("h3", "").text("Archives")).child(rows).children(more);
    (!archives.is_empty()).then_some(card)
}

pub(super) fn backups_card(status: &Status) -> Option<Element> {
    let lines = overview::backups(status, SHOWN_MAX).map(|line| el("p", "dim payload").text(line));
    let card = el("section", "card").child(el("h3", "").text("Last backups")).children(lines);
    (!status.backups.is_empty()).then_some(card)
}

fn row(archive: &ArchiveStatus) -> Element {
    let (dot, tag) =
        if archive.state == ArchiveState::Ok { ("dot ok", "tag") } else { ("dot warn", "tag warn") };
    let title = el("div", "line")
        .child(el("strong", "").text(&*archive.name))
        .child(el("span", tag).text(archive.state.name()));
    el("li", dot)
        .child(title)
        .child(el("div", "dim payload mono").text(&*archive.destination))
        .child(el("div", "dim payload").text(overview::archive_progress(archive)))
}
