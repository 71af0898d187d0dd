//! The live view of a local cluster. It uses two lines per shard, because the tables of groups and processes
//! would not fit on a terminal.

use super::cluster::{headline, move_state, move_title, ranges, slot_bar};
use super::render::worst_first;
use super::screen::ProcessLine;
use crate::base::model::status::{GroupStatus, Status};
use crate::monitoring::status::durability;
use crate::monitoring::status::overview::GroupProblems;
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span};

const MOVES_SHOWN: usize = 3;

pub(super) fn lines(
    status: &Status,
    problems: &GroupProblems<'_>,
    processes: &[ProcessLine],
) -> Vec<Line<'static>> {
    let mut lines = Vec::new();
    let shards = || status.clusters.iter().flat_map(|cluster| &cluster.shards);
    for cluster in &status.clusters {
        let colour = if cluster.serving { Color::Green } else { Color::Red };
        lines.push(Line::styled(headline(cluster), Style::new().fg(colour)));
        let open = cluster.moves.iter().filter(|entry| entry.state.is_open());
        lines.extend(open.take(MOVES_SHOWN).map(|entry| {
            Line::styled(format!("{}: {}", move_title(entry), move_state(entry)), Color::Yellow)
        }));
    }
    for group in worst_first(status, problems) {
        let name = Span::styled(format!("{:<9}", group.name), Modifier::BOLD);
        lines.push(match shards().find(|shard| shard.name == group.name) {
            None => Line::from(vec![name, Span::styled("spare: not in a cluster", Modifier::DIM)]),
            Some(shard) => {
                let state = problems.state(&group.name);
                let colour = super::problems::colour(problems.severity(&group.name));
                let keys = shard.keys.map_or(String::new(), |keys| format!("{keys} keys  "));
                let bar = Span::styled(format!("{} {state}  ", slot_bar(&shard.slots)), colour);
                let is_async = group.durability.is_async();
                let mode = if is_async { String::new() } else { durability::mode(&group.durability) + "  " };
                Line::from(vec![name, bar, Span::raw(mode + &keys + &ranges(&shard.slots))])
            }
        });
        lines.push(servers(group, processes));
    }
    lines.push(Line::default());
    lines
}

/// `master 6379 pid 100  replicas 6380 pid 101  6381 down`
fn servers(group: &GroupStatus, processes: &[ProcessLine]) -> Line<'static> {
    let spans = group.servers().enumerate().map(|(index, server)| {
        let role = ["         master ", "replicas "].get(index).unwrap_or(&"");
        let address = server.address.to_string();
        let pid = processes.iter().find(|process| process.address == address).and_then(|process| process.pid);
        let state = pid.map_or("down".to_owned(), |pid| format!("pid {pid}"));
        let is_up = pid.is_some() && server.reachable && !server.sdown;
        let style = if is_up { Style::new() } else { Style::new().fg(Color::Red) };
        Span::styled(format!("{role}{} {state}  ", server.address.port), style)
    });
    Line::from(spans.collect::<Vec<_>>())
}
