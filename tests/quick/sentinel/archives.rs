//! The health of archives and the roles of archivers, in virtual time.

use super::problems::assert_well_formed;
use super::world::World;
use vedette::base::config::webhook::WebhookConfig;
use vedette::base::model::problems::{self, Problem};
use vedette::monitoring::status::{prometheus, status_page};
use vedette::sentinel::Command;

const HEALTHY: &str = "a ACTIVE LAG 800";

fn fleet() -> World {
    let mut world = World::new(3, 2, true, "safe\nexpect-archives: [m]", 1, 0);
    world.add_webhook(&WebhookConfig {
        format: "pagerduty".into(),
        ..WebhookConfig::new("pagerduty", "http://127.0.0.1:1/")
    });
    world.restart_fleet(&[1, 2, 3]);
    world.run(20_000);
    world
}

fn ask(world: &mut World, line: &str) -> String {
    let words = Vec::from_iter(["SENTINEL", "ARCHIVE"].into_iter().chain(line.split(' ')).map(str::as_bytes));
    world.transcript.clear();
    world.command(&Command::from_client(&words).unwrap());
    world.run(100);
    world.transcript.iter().find_map(|line| line.split_once("answer ")).unwrap().1.to_owned()
}

fn report(world: &mut World, line: &str) -> String {
    ask(world, &format!("REPORT m s3://b/p {line}"))
}

fn repeat(world: &mut World, seconds: u64, line: &str) {
    for _ in 0..seconds {
        report(world, line);
        world.run(900);
    }
}

#[track_caller]
fn assert_listed(world: &World, expected: &[&str]) -> Vec<Problem> {
    let mut listed = Vec::new();
    for id in world.sentinels.keys() {
        listed = world.status(*id).problems;
        listed.retain(|problem| problem.kind.name().starts_with("archive-") && problem.fails_status());
        assert_eq!(
            Vec::from_iter(listed.iter().map(|problem| problem.kind.name())),
            expected,
            "sentinel {id}"
        );
    }
    listed
}

fn pages(world: &World) -> Vec<&str> {
    let bodies = world.webhooks.received.get("pagerduty").into_iter().flatten();
    let bodies = bodies.filter(|body| body["dedup_key"].as_str().unwrap().contains("archive-"));
    let mut actions = Vec::from_iter(bodies.map(|body| body["event_action"].as_str().unwrap()));
    // A new leader sends the open alerts again.
    actions.dedup();
    actions
}

#[test]
fn an_archive_is_unhealthy_until_it_has_stored_something() {
    let mut world = fleet();
    assert!(assert_listed(&world, &["archive-missing"])[0].silenced);
    world.run(50_000);
    assert_eq!(pages(&world), ["trigger"]);
    repeat(&mut world, 20, "a ACTIVE");
    assert!(assert_listed(&world, &["archive-starting"])[0].silenced);
    world.step_clock(15 * 60_000);
    assert!(assert_listed(&world, &["archive-starting"])[0].is_unhealthy());
    repeat(&mut world, 2, HEALTHY);
    assert!(problems::is_healthy(&world.status(2)));
}

#[test]
fn reports_show_the_age_everywhere_without_log_entries() {
    let mut world = fleet();
    repeat(&mut world, 5, HEALTHY);
    let applied = world.status(1).raft_applied;
    repeat(&mut world, 30, HEALTHY);
    for id in 1..=3 {
        let status = world.status(id);
        assert_eq!(status.raft_applied, applied);
        assert!(matches!(status.archives[0].age_ms, Some(1700..=1800)), "{:?}", status.archives);
        let metrics = prometheus::text(&status, &Default::default(), &[]).unwrap();
        assert!(
            metrics.contains(r#"vedette_archive_age_seconds{destination="s3://b/p",name="m"} 1."#),
            "{metrics}"
        );
        assert!(status_page::html(&status, &Default::default()).contains(" old, archiver a"));
    }
}

#[test]
fn each_problem_pages_once_and_survives_restarts() {
    for (kind, line) in [
        ("archive-late", Some("a ACTIVE LAG 90000")),
        ("archive-failing", Some("a ACTIVE LAG 800 ERROR denied")),
        ("archive-stopped", None),
    ] {
        let mut world = fleet();
        let pass = |world: &mut World, seconds| match line {
            Some(line) => repeat(world, seconds, line),
            None => world.run(seconds * 1000),
        };
        repeat(&mut world, 2, HEALTHY);
        pass(&mut world, 40);
        assert_listed(&world, &[kind]);
        world.restart_fleet(&[1, 2, 3]);
        pass(&mut world, 2);
        for _ in 0..25 {
            pass(&mut world, 1);
            assert_listed(&world, &[kind]).iter().for_each(assert_well_formed);
        }
        assert_eq!(pages(&world), ["trigger"], "{kind}");
        repeat(&mut world, 10, HEALTHY);
        assert_listed(&world, &[]);
        assert_eq!(pages(&world), ["trigger", "resolve"], "{kind}");
    }
}

#[test]
fn an_election_does_not_restart_the_timeout() {
    let mut world = fleet();
    repeat(&mut world, 2, HEALTHY);
    world.run(10_000);
    world.stop_leader();
    world.run(6000);
    assert_listed(&world, &["archive-stopped"]);
}

#[test]
fn a_restart_or_pause_of_the_sentinels_raises_no_problem() {
    let mut world = fleet();
    repeat(&mut world, 2, HEALTHY);
    world.sleep(60_000);
    world.run(5000);
    assert_listed(&world, &[]);
    world.restart_fleet(&[1, 2, 3]);
    world.run(5000);
    assert_listed(&world, &[]);
}

#[test]
fn a_gap_is_listed_for_a_day_although_the_next_archiver_does_not_know_it() {
    let mut world = fleet();
    let now = world.status(1).time_ms;
    repeat(&mut world, 2, &format!("{HEALTHY} GAP {} {now}", now - 9000));
    world.restart_fleet(&[1, 2, 3]);
    repeat(&mut world, 20, "b ACTIVE LAG 0");
    assert_listed(&world, &["archive-gap"]).iter().for_each(assert_well_formed);
    let has_gap =
        |world: &World| world.status(1).problems.iter().any(|problem| problem.kind.name() == "archive-gap");
    world.step_clock(300_000);
    assert_listed(&world, &[]);
    assert!(has_gap(&world), "the warning becomes a notice");
    world.step_clock(86_400_000);
    assert!(!has_gap(&world));
}

#[test]
fn a_standby_takes_over_from_a_silent_stopped_or_failing_archiver() {
    let world = &mut fleet();
    assert_eq!(report(world, "b STANDBY"), "+ACTIVE");
    assert_eq!(report(world, "a STANDBY"), "+STANDBY");
    assert_eq!(report(world, "c STANDBY HOST elsewhere"), "+ACTIVE");
    world.run(3000);
    assert_eq!(report(world, "a STANDBY"), "+ACTIVE");
    report(world, "a STOPPED");
    assert_eq!(report(world, "b STANDBY"), "+ACTIVE");
    let failing = "b ACTIVE LAG 9000 ERROR timeout";
    repeat(world, 3, failing);
    assert_eq!(report(world, "a STANDBY"), "+STANDBY");
    repeat(world, 9, failing);
    assert_eq!(report(world, "a STANDBY"), "+ACTIVE");
    assert_eq!(report(world, failing), "+ACTIVE", "it keeps its buffer until the other one has caught up");
    assert_eq!(report(world, HEALTHY), "+ACTIVE");
    assert_eq!(report(world, failing), "+STANDBY");
}

#[test]
fn a_restarted_archiver_leaves_the_takeover_to_a_standby_that_kept_running() {
    for (is_standby_running, reply) in [(true, "+STANDBY"), (false, "+ACTIVE")] {
        let world = &mut fleet();
        for _ in 0..6 {
            assert_eq!(report(world, HEALTHY), "+ACTIVE");
            repeat(world, 1, "b STANDBY");
        }
        report(world, HEALTHY);
        report(world, "b STANDBY");
        assert_eq!(report(world, "restarted STANDBY"), "+STANDBY");
        world.run(1500);
        if is_standby_running {
            assert_eq!(report(world, "b STANDBY"), "+STANDBY");
        }
        world.run(1500);
        assert_eq!(report(world, "restarted STANDBY"), reply);
        assert_eq!(report(world, "b STANDBY") == "+ACTIVE", is_standby_running);
    }
}

#[test]
fn an_archiver_that_was_cut_off_leaves_the_work_to_the_one_that_took_over() {
    let world = &mut fleet();
    for _ in 0..6 {
        assert_eq!(report(world, HEALTHY), "+ACTIVE");
        repeat(world, 1, "b STANDBY");
    }
    repeat(world, 3, "b STANDBY");
    assert_eq!(report(world, "b ACTIVE LAG 800"), "+ACTIVE");
    assert_eq!(report(world, HEALTHY), "+STANDBY");
    assert_eq!(report(world, "b ACTIVE LAG 800"), "+ACTIVE");
}

#[test]
fn a_failure_that_follows_a_takeover_counts_at_once() {
    let world = &mut fleet();
    repeat(world, 12, "a ACTIVE LAG 9000 ERROR unreplayable");
    assert_listed(world, &["archive-failing"]);
    report(world, "a STOPPED");
    repeat(world, 2, "b ACTIVE LAG 800 ERROR unreplayable");
    assert_listed(world, &["archive-failing"]);
}

#[test]
fn differing_options_are_a_notice() {
    let world = &mut fleet();
    report(world, &format!("{HEALTHY} NOTICE differs"));
    report(world, "b STANDBY NOTICE minutes NOTICE differs");
    world.run(1000);
    assert_listed(world, &[]);
    let notice = world.status(3).problems.into_iter().find(|it| it.kind.name() == "archive-options").unwrap();
    assert_well_formed(&notice);
    assert!(notice.evidence.ends_with(": differs; minutes."), "{notice:?}");
}

#[test]
fn an_archive_ends_with_forget_or_with_its_group() {
    let world = &mut fleet();
    assert!(ask(world, "REPORT other s3://b/p a ACTIVE").starts_with("-ERR No such"));
    ask(world, "REPORT m file:///old a ACTIVE LAG 0");
    repeat(world, 2, HEALTHY);
    assert_eq!(world.status(3).archives.len(), 2);
    assert_eq!(ask(world, "FORGET m file:///old/"), "+OK");
    repeat(world, 20, HEALTHY);
    assert_eq!(world.status(3).archives.len(), 1);
    assert!(ask(world, "FORGET m file:///old").contains("no such archive"));
    world.command(&Command::Remove { name: "m".into() });
    world.run(2000);
    assert!(world.status(3).archives.is_empty());
}

#[test]
fn a_sentinel_that_cannot_relay_refuses_reports() {
    let world = &mut fleet();
    world.isolate(1);
    world.run(8000);
    assert!(report(world, HEALTHY).starts_with("-NOQUORUM"));
}
