//! `vedette explain`: what would happen if the master were lost now.

use crate::base::model::explain::{CandidateExplanation, Explanation};
use crate::base::model::problems;
use crate::base::model::status::Status;
use crate::client::dataset::Selection;
use crate::client::output::{render, wrap};
use crate::client::sentinel::client::Client;
use crate::client::{Failure, SentinelOptions};
use crate::io::process::clock;
use crate::monitoring::status::overview::GroupProblems;

pub(in crate::cli) fn fetch_explanation(client: &mut Client, name: &str) -> Result<Explanation, Failure> {
    client.call_json(&["SENTINEL", "EXPLAIN", name], "an explanation")
}

pub(in crate::cli) fn run(options: &SentinelOptions, name: Option<&str>, json: bool) -> Result<(), Failure> {
    let mut client = Client::connect(options)?;
    let status = client.status_if_permitted()?;
    let selection = Selection::find(status.as_ref(), name, None)?;
    let explanations = selection.groups.iter().map(|group| fetch_explanation(&mut client, group));
    let explanations = explanations.collect::<Result<Vec<_>, _>>()?;
    let now_ms = clock::now().wall.as_millis();
    let texts =
        Vec::from_iter(explanations.iter().map(|explanation| text(explanation, status.as_ref(), now_ms)));
    selection.print(json, &explanations, &wrap::to_terminal(texts.join("\n")))
}

/// The group's most severe problem, as `vedette status` names it.
fn problem(explanation: &Explanation, status: Option<&Status>) -> String {
    let kind = match status {
        _ if !explanation.fresh => "no-majority".to_owned(),
        Some(status) => {
            GroupProblems::new(status, &problems::of(status)).state(&explanation.group).to_owned()
        }
        None => explanation.situation.clone(),
    };
    if kind == "ok" { "no problem".to_owned() } else { format!("problem {kind}") }
}

/// The start of the sentence that names the successor.
fn premise(explanation: &Explanation, status: Option<&Status>) -> &'static str {
    match status.and_then(|status| status.groups.iter().find(|group| group.name == explanation.group)) {
        Some(group) if group.master.sdown || !group.master.reachable => "The master is down, and",
        Some(_) => "If the master failed now,",
        None => "With the master down,",
    }
}

/// `status` is `None` if the user may not read it.
fn text(explanation: &Explanation, status: Option<&Status>, now_ms: u64) -> String {
    let premise = premise(explanation, status);
    let mut text = format!(
        "{}: master {}, {} (seen by sentinel {}, {})\n",
        explanation.group,
        explanation.master,
        problem(explanation, status),
        explanation.node,
        explanation.view
    );
    text.extend(explanation.slow_master.iter().map(|evidence| format!("Warning: {evidence}.\n")));
    let durability = &explanation.durability;
    text.extend(render::durability_lines(durability, now_ms).iter().map(|line| format!("{line}\n")));
    let loss = explanation.expected_loss();
    match &explanation.successor {
        Some(successor) => {
            let blockers: Vec<&str> =
                explanation.blockers.iter().map(|blocker| blocker.what.as_str()).collect();
            text.push_str(&match blockers.is_empty() {
                true => format!("{premise} {successor} would be promoted.\n"),
                false => format!(
                    "{premise} the failover would be blocked ({}). Otherwise {successor} would be promoted.\n",
                    blockers.join(", ")
                ),
            });
            text.push_str(&format!("  expected loss   {loss}\n"));
            if let Some(ms) = explanation.estimated_ms {
                text.push_str(&format!(
                    "  estimated time  {ms} ms after a crash, {} ms if it stops responding\n",
                    explanation.estimated_silent_ms.unwrap_or(ms)
                ));
            }
            if let Some(preferred) = &explanation.handover_to {
                text.push_str(&format!(
                    "  afterwards      switchover to the preferred replica {preferred}\n"
                ));
            }
        }
        None => text.push_str(&format!("{premise} no replica would be promoted.\n")),
    }
    for blocker in &explanation.blockers {
        text.push_str(&format!("  blocked by      {}: {}\n", blocker.what, blocker.reason));
    }
    let mut table = render::table(&["", "replica", "offset", "behind", "priority", "zone", "why"]);
    for candidate in &explanation.candidates {
        table.add_row(row(candidate));
    }
    for line in table.lines() {
        text.push_str(&format!(" {}\n", line.trim_end()));
    }
    text
}

fn row(candidate: &CandidateExplanation) -> [String; 7] {
    let number =
        |value: Option<u64>, unit: &str| value.map_or(String::new(), |value| format!("{value}{unit}"));
    [
        if candidate.chosen { "->" } else { "" }.to_owned(),
        candidate.address.to_string(),
        number(candidate.offset, ""),
        number(candidate.behind_bytes, " B"),
        candidate.priority.map_or(String::new(), |priority| priority.to_string()),
        candidate.zone.clone().unwrap_or_default(),
        candidate.reasons.join("; "),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::model::Address;
    use crate::base::model::explain::Blocker;

    #[test]
    fn text_shows_successor_and_reasons() {
        let candidate = |port: u16, chosen: bool, why: &str| CandidateExplanation {
            address: Address::new("10.0.0.1", port),
            chosen,
            eligible: chosen,
            offset: Some(90),
            behind_bytes: Some(10),
            priority: Some(100),
            zone: None,
            in_sync_set: true,
            reasons: vec![why.to_owned()],
        };
        let explanation = Explanation {
            group: "m".into(),
            node: 2,
            view: "a follower's own view".into(),
            situation: "ok".into(),
            successor: Some(Address::new("10.0.0.1", 2)),
            loss_bytes: Some(10),
            loss_seconds: Some(0.5),
            estimated_ms: Some(600),
            estimated_silent_ms: Some(5300),
            candidates: vec![candidate(2, true, "the most data"), candidate(3, false, "priority 0")],
            blockers: vec![Blocker { what: "pause".into(), reason: "in maintenance by ops".into() }],
            ..Explanation::default()
        };
        let mut synchronous = Explanation { blockers: Vec::new(), ..explanation.clone() };
        synchronous.durability = crate::monitoring::status::sample::synchronous().groups.remove(0).durability;
        let protected = text(&synchronous, None, 0);
        assert!(protected.contains("Durability: sync,"), "{protected}");
        assert!(protected.contains("expected loss   none\n"), "{protected}");

        let text = text(&explanation, None, 0);
        assert!(!text.contains("Durability"), "{text}");
        for part in [
            "would be blocked (pause). Otherwise 10.0.0.1:2 would be promoted",
            "about 10 bytes of writes (the last 0.5 s)",
            "priority 0",
            "in maintenance by ops",
            "600 ms",
        ] {
            assert!(text.contains(part), "{part}: {text}");
        }
    }

    #[test]
    fn text_names_the_problem_and_a_master_that_is_down() {
        let mut status = render::tests::healthy();
        let explanation = Explanation { group: "mymaster".into(), fresh: true, ..Explanation::default() };
        let up = text(&explanation, Some(&status), 0);
        assert!(up.contains(", no problem (") && up.contains("If the master failed now, no replica"), "{up}");

        status.groups[0].situation = "master-down".into();
        status.groups[0].master.sdown = true;
        let down = text(&explanation, Some(&status), 0);
        assert!(down.contains(", problem master-down ("), "{down}");
        assert!(down.contains("The master is down, and no replica"), "{down}");
    }
}
