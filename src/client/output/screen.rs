//! The live terminal view: problems, groups, sentinels, processes and events on one screen.
//!
//! [`draw`] depends only on a [`View`], so tests need no terminal. [`Screen`] owns the terminal and restores
//! it, even after a panic.

use super::{cluster, cluster_screen, events, problems, render, wrap};
use crate::base::model::durability_status::DurabilityStatus;
use crate::base::model::status::{GroupStatus, Status};
use crate::monitoring::status::durability;
use crate::monitoring::status::overview::GroupProblems;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyModifiers};
use ratatui::layout::{Constraint, Layout, Rect};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::Line;
use ratatui::widgets::{Paragraph, Row, Table};
use ratatui::{DefaultTerminal, Frame};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::collections::BTreeSet;
use std::io;
use std::time::Duration;

/// All data that the screen shows.
#[derive(Debug, Default)]
pub(crate) struct View {
    pub(crate) title: String,
    pub(crate) status: Option<Status>,
    /// Why `status` is missing or old.
    pub(crate) error: Option<String>,
    /// Processes of a local fleet; empty for a fleet that is only watched.
    pub(crate) processes: Vec<ProcessLine>,
    /// Show shards in place of the tables of groups and processes.
    pub(crate) as_cluster: bool,
    /// Process events and summary lines, oldest first, each with its Unix time in ms.
    pub(crate) notes: Vec<(u64, String)>,
    /// Whether the raw events of `status` are shown between the notes, and the internals of replication.
    pub(crate) raw_events: bool,
    /// Footer text: key bindings and commands to try.
    pub(crate) hint: String,
}

#[derive(Clone, Debug)]
pub(crate) struct ProcessLine {
    pub(crate) name: String,
    pub(crate) address: String,
    /// `None` while the process is not running.
    pub(crate) pid: Option<u32>,
    pub(crate) restarts: u32,
    pub(crate) state: String,
}

pub(crate) struct Screen {
    /// `None` only during drop.
    terminal: Option<DefaultTerminal>,
}

impl Screen {
    pub(crate) fn open() -> io::Result<Self> {
        Ok(Screen { terminal: Some(ratatui::try_init()?) })
    }

    pub(crate) fn draw(&mut self, view: &View) -> io::Result<()> {
        let Some(terminal) = &mut self.terminal else { return Ok(()) };
        terminal.draw(|frame| draw(frame, view)).map(|_| ())
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        let _ = ratatui::try_restore();
        // ratatui's own drop would panic if the terminal was closed.
        if let Some(mut terminal) = self.terminal.take()
            && terminal.show_cursor().is_err()
        {
            std::mem::forget(terminal);
        }
    }
}

/// Waits up to `wait` for a key. Returns true for `q`, Escape, Ctrl-C or a closed terminal. Other input ends
/// the wait early.
pub(crate) fn quit_requested(wait: Duration) -> io::Result<bool> {
    // On a closed terminal, `event::poll` would never return.
    let screen = io::stdout();
    let now = Timespec { tv_sec: 0, tv_nsec: 0 };
    if matches!(poll(&mut [PollFd::new(&screen, PollFlags::empty())], Some(&now)), Ok(1..)) {
        return Ok(true);
    }
    if !event::poll(wait)? {
        return Ok(false);
    }
    Ok(match event::read()? {
        Event::Key(key) => {
            matches!(key.code, KeyCode::Char('q') | KeyCode::Esc)
                || (key.code == KeyCode::Char('c') && key.modifiers.contains(KeyModifiers::CONTROL))
        }
        _ => false,
    })
}

pub(crate) fn draw(frame: &mut Frame, view: &View) {
    let Rect { width, height, .. } = frame.area();
    let open = view.status.as_ref().map(crate::base::model::problems::of).unwrap_or_default();
    let by_group = view.status.as_ref().map(|status| GroupProblems::new(status, &open)).unwrap_or_default();
    let now_ms = view.status.as_ref().map_or(0, |status| status.time_ms);
    // A local fleet needs room for its processes too.
    let problem_rows = height / if view.processes.is_empty() { 2 } else { 4 };
    let problem_lines = problems::screen_lines(&open, now_ms, width.into(), problem_rows.into());
    let cluster_lines = match &view.status {
        None => Vec::new(),
        Some(status) if view.as_cluster => cluster_screen::lines(status, &by_group, &view.processes),
        Some(status) => status.clusters.iter().map(|entry| Line::raw(cluster::headline(entry))).collect(),
    };
    let groups = view
        .status
        .as_ref()
        .filter(|_| !view.as_cluster)
        .map_or_else(Vec::new, |status| render::worst_first(status, &by_group));
    let group_rows: usize = groups.iter().map(|group| usize::from(rows_of(group))).sum();
    let process_rows =
        if view.processes.is_empty() || view.as_cluster { 0 } else { view.processes.len() + 2 };
    let hint = if view.hint.is_empty() { "q quits" } else { &view.hint };
    let hint_lines = Vec::from_iter(hint.lines().flat_map(|text| wrapped(text, width, dim())));
    let title_lines = title_lines(view, width);
    // Each part takes its rows before the next, so that a large fleet cannot displace the problems.
    let mut rows_left = height;
    let wanted = [
        title_lines.len().max(2),
        hint_lines.len(),
        problem_lines.len(),
        cluster_lines.len(),
        group_rows,
        process_rows,
    ];
    let [title, footer, listed, clusters, body, processes] = wanted.map(|rows| {
        let rows = u16::try_from(rows).unwrap_or(u16::MAX).min(rows_left);
        rows_left -= rows;
        Constraint::Length(rows)
    });
    let [title, listed, clusters, body, processes, history, footer] =
        Layout::vertical([title, listed, clusters, body, processes, Constraint::Fill(1), footer])
            .areas(frame.area());

    frame.render_widget(Paragraph::new(title_lines), title);
    frame.render_widget(Paragraph::new(problem_lines), listed);
    frame.render_widget(Paragraph::new(cluster_lines), clusters);
    if !view.as_cluster {
        draw_groups(frame, body, &groups, &by_group, view.raw_events);
        draw_processes(frame, processes, &view.processes);
    }
    draw_events(frame, history, view);
    frame.render_widget(Paragraph::new(hint_lines), footer);
}

fn wrapped(text: &str, width: u16, style: Style) -> Vec<Line<'static>> {
    wrap::line(text, width.into()).into_iter().map(|row| Line::styled(row, style)).collect()
}

fn title_lines(view: &View, width: u16) -> Vec<Line<'static>> {
    let mut lines =
        wrapped(&format!("vedette {}", view.title), width, Style::new().add_modifier(Modifier::BOLD));
    if let Some(error) = &view.error {
        lines.extend(wrapped(error, width, Style::new().fg(Color::Red)));
    }
    if let Some(status) = &view.status {
        let sentinels = render::sentinels(status);
        let versions: BTreeSet<_> = sentinels.keys().filter_map(|id| status.sentinel_version(*id)).collect();
        let (versions, sentinels) = (Vec::from_iter(versions), Vec::from_iter(sentinels.into_values()));
        lines.extend(wrapped(
            &format!("sentinels {}  {}", versions.join(", "), sentinels.join(", ")),
            width,
            dim(),
        ));
    }
    lines
}

/// A title, a header, the servers and a blank line. A synchronous group has a line for its durability too.
fn rows_of(group: &GroupStatus) -> u16 {
    3 + 1 + group.replicas.len() as u16 + u16::from(!group.durability.is_async())
}

fn durability_line(status: &DurabilityStatus) -> Line<'static> {
    let latency = status.commit_latency.map(|latency| format!("  commit {}", durability::latency(latency)));
    let (mode, policy) = (durability::mode(status), status.when_degraded);
    Line::styled(format!("durability {mode}  when-degraded {policy}{}", latency.unwrap_or_default()), dim())
}

/// Draws as many groups as fit.
fn draw_groups(
    frame: &mut Frame,
    mut free: Rect,
    groups: &[&GroupStatus],
    by_group: &GroupProblems<'_>,
    verbose: bool,
) {
    for group in groups {
        if free.is_empty() {
            break;
        }
        let [area, below] =
            Layout::vertical([Constraint::Length(rows_of(group)), Constraint::Fill(1)]).areas(free);
        free = below;
        let colour = problems::colour(by_group.severity(&group.name));
        let columns = render::instance_columns(group, verbose);
        let header = Row::new(columns.clone()).style(dim());
        let cells: Vec<Vec<String>> =
            group.servers().map(|instance| render::instance_row(group, instance, verbose)).collect();
        let widths = widths(&columns, &cells, area.width);
        let rows = group.servers().zip(cells).map(|(instance, cells)| {
            let style =
                match (instance.sdown || !instance.reachable, instance.address == group.master.address) {
                    (true, _) => Style::new().fg(Color::Red),
                    (false, true) => Style::new().add_modifier(Modifier::BOLD),
                    (false, false) => Style::new(),
                };
            Row::new(cells).style(style)
        });
        let title = Line::styled(render::headline(group, by_group, verbose), Style::new().fg(colour));
        let mut lines = vec![title];
        lines.extend((!group.durability.is_async()).then(|| durability_line(&group.durability)));
        let [top, table] =
            Layout::vertical([Constraint::Length(lines.len() as u16), Constraint::Fill(1)]).areas(area);
        frame.render_widget(Paragraph::new(lines), top);
        frame.render_widget(Table::new(rows, widths).header(header), table);
    }
}

fn draw_processes(frame: &mut Frame, area: Rect, processes: &[ProcessLine]) {
    if processes.is_empty() {
        return;
    }
    let rows = processes.iter().map(|process| {
        let pid = process.pid.map_or("-".to_owned(), |pid| pid.to_string());
        let style = if process.pid.is_some() { Style::new() } else { Style::new().fg(Color::Red) };
        let restarts = if process.restarts == 0 { String::new() } else { process.restarts.to_string() };
        Row::new([process.name.clone(), process.address.clone(), pid, restarts, process.state.clone()])
            .style(style)
    });
    let widths = [12, 22, 10, 9, 30].map(Constraint::Length);
    let header = Row::new(["process", "address", "pid", "restarts", "state"]).style(dim());
    frame.render_widget(Table::new(rows, widths).header(header), area);
}

/// Draws the newest events and notes that fit.
fn draw_events(frame: &mut Frame, area: Rect, view: &View) {
    let mut lines: Vec<(u64, Line)> = Vec::new();
    if let Some(status) = view.status.as_ref().filter(|_| view.raw_events) {
        lines.extend(status.events.iter().map(|event| {
            let style = if events::is_warning(event) { Style::new().fg(Color::Yellow) } else { Style::new() };
            (event.at_ms, Line::styled(events::line(event), style))
        }));
    }
    for (at_ms, note) in &view.notes {
        let rows = wrap::line(&format!("{}  {note}", events::clock(*at_ms)), area.width.into());
        lines.extend(rows.into_iter().map(|row| (*at_ms, Line::styled(row, Style::new().fg(Color::Cyan)))));
    }
    // The sort is stable, so events of the same millisecond keep their order.
    lines.sort_by_key(|(at_ms, _)| *at_ms);
    let skip = lines.len().saturating_sub(usize::from(area.height));
    let shown: Vec<Line> = lines.split_off(skip).into_iter().map(|(_, line)| line).collect();
    frame.render_widget(Paragraph::new(shown), area);
}

/// Sizes each column to its content, so that no address is truncated while space is unused. If the columns do
/// not fit, the last ones shrink.
fn widths(header: &[&str], rows: &[Vec<String>], room: u16) -> Vec<Constraint> {
    let mut widths = Vec::from_iter((0..header.len()).map(|column| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        cells.chain([header[column].len()]).max().unwrap_or(0)
    }));
    let mut excess =
        (widths.iter().sum::<usize>() + header.len().saturating_sub(1)).saturating_sub(room.into());
    for width in widths.iter_mut().rev() {
        let cut = excess.min(*width);
        (*width, excess) = (*width - cut, excess - cut);
    }
    widths.into_iter().map(|width| Constraint::Length(u16::try_from(width).unwrap_or(u16::MAX))).collect()
}

fn dim() -> Style {
    Style::new().add_modifier(Modifier::DIM)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    fn render_to_string(view: &View, width: u16, height: u16) -> String {
        let mut terminal = Terminal::new(TestBackend::new(width, height)).unwrap();
        terminal.draw(|frame| draw(frame, view)).unwrap();
        terminal.backend().to_string()
    }

    fn fleet() -> View {
        View {
            title: "fleet in /tmp/x".into(),
            status: Some(render::tests::healthy()),
            error: None,
            processes: vec![ProcessLine {
                name: "server-1".into(),
                address: "127.0.0.1:6379".into(),
                pid: None,
                restarts: 2,
                state: "restarts in 1 s".into(),
            }],
            notes: vec![(1_700_000_000_042, "server-1 was killed (SIGKILL)".into())],
            as_cluster: false,
            raw_events: false,
            hint: "q stops".into(),
        }
    }

    #[test]
    fn screen_shows_master_processes_and_notes() {
        let text = render_to_string(&fleet(), 110, 24);
        for expected in
            ["mymaster  ok", "127.0.0.1:6380", "server-1", "restarts in 1 s", "was killed (SIGKILL)"]
        {
            assert!(text.contains(expected), "{expected} is missing in:\n{text}");
        }
        let master = text.lines().find(|line| line.contains("master  127")).unwrap_or_default();
        assert!(master.contains(":6380"), "the master is not on its row:\n{text}");
    }

    #[test]
    fn problem_and_its_group_are_visible_among_a_thousand_groups() {
        let mut status = render::tests::healthy();
        status.groups = vec![status.groups[0].clone(); 1000];
        status.groups[999].name = "last".into();
        status.groups[999].situation = "master-down".into();
        let text = render_to_string(&View { status: Some(status), ..View::default() }, 80, 24);
        let parts =
            ["CRITICAL  master-down  last", "Remedy: ", "last  master-down", "mymaster  ok", "q quits"];
        assert!(parts.map(|part| text.find(part).expect(&text)).is_sorted(), "{text}");
    }

    #[test]
    fn addresses_fit_in_80_columns() {
        let mut view = fleet();
        view.status.as_mut().unwrap().groups[0].replicas[0].link_up = Some(false);
        let text = render_to_string(&view, 80, 24);
        for expected in ["127.0.0.1:6379", "127.0.0.1:6381", "up, not streaming", "sentinels", "q stops"] {
            assert!(text.contains(expected), "{expected} is missing in:\n{text}");
        }
    }

    #[test]
    fn long_title_and_commands_are_not_cut() {
        let title = format!("fleet in /{}/end  http://127.0.0.1:26380/", "long".repeat(22));
        let hint = format!("/{}/vedette failover mymaster -s 127.0.0.1:31379", "long".repeat(12));
        let text = render_to_string(&View { title, hint, ..fleet() }, 80, 30);
        for expected in ["/end", "http://127.0.0.1:26380/", "127.0.0.1:26579", "127.0.0.1:31379"] {
            assert!(text.contains(expected), "{expected} is missing in:\n{text}");
        }
    }

    #[test]
    fn narrow_terminal_shows_full_addresses() {
        let text = render_to_string(&fleet(), 50, 24);
        for address in ["127.0.0.1:6379", "127.0.0.1:6380", "127.0.0.1:6381"] {
            assert!(text.contains(address), "{address} is missing in:\n{text}");
        }
    }

    #[test]
    fn the_smallest_terminal_does_not_panic() {
        for (width, height) in [(1, 1), (5, 3), (40, 6), (200, 60)] {
            render_to_string(&fleet(), width, height);
            render_to_string(&View::default(), width, height);
        }
    }
}
