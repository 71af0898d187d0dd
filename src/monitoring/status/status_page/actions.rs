//! Operator actions on the status page. Buttons name the action and a dialog collects its parameters. The
//! script reads the group's name from the page's text, so untrusted input never becomes markup.

use crate::base::model::policy::Guard;
use crate::base::model::status::GroupStatus;
use crate::monitoring::status::view::{Element, el};

/// The user viewing the page and the actions available.
#[derive(Clone, Debug, Default)]
pub struct Viewer {
    /// Whether any configured user may perform actions.
    pub can_act: bool,
    /// The logged-in user, if that user may perform actions.
    pub user: Option<String>,
}

pub(super) fn button(action: &'static str, label: &str) -> Element {
    el("button", "").attr("type", "button").attr("data-act", action).text(label)
}

/// The buttons for the actions that apply to this group now.
pub(super) fn bar(group: &GroupStatus) -> Option<Element> {
    let mut buttons = Vec::new();
    if !group.replicas.is_empty() && group.failover.is_none() {
        buttons.push(button("switchover", "Switch over"));
    }
    if group.policy.paused.is_some() {
        buttons.push(button("resume", "End maintenance"));
    } else {
        buttons.push(button("pause", "Maintenance"));
    }
    if group.policy.flapping || group.policy.held.as_ref().is_some_and(|hold| hold.guard != Guard::Pause) {
        buttons.push(button("acknowledge", "Acknowledge"));
    }
    (!buttons.is_empty()).then(|| el("div", "actions").children(buttons))
}

/// Takes the place of the buttons if no user may act.
pub(super) fn hint() -> Element {
    let text = "This page is read-only. To switch over or begin maintenance here, give a user in `http-users` of \
                sentinel.yaml the right `may: act`.";
    super::problems::with_code(el("p", "hint dim"), text)
}
