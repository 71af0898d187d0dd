//! The list of problems: its rules, its tracker and its commands.

use super::world::World;
use vedette::base::model::Address;
use vedette::base::model::info::Info;
use vedette::base::model::problems::catalogue::{CONDITIONS, KINDS};
use vedette::base::model::problems::{self, Problem, Severity};
use vedette::base::model::remedy::Action;
use vedette::base::model::server_fault::LoginFault;
use vedette::base::model::server_stats::ServerStats;
use vedette::base::model::status::Status;
use vedette::cli::check_command_line;
use vedette::sentinel::{Command, FailoverRequest};

fn kinds() -> impl Iterator<Item = &'static str> {
    KINDS.iter().map(|kind| kind.name).chain(CONDITIONS.iter().copied())
}

/// Every story calls this after each step.
pub(super) fn assert_well_formed(problem: &Problem) {
    assert!(kinds().any(|kind| kind == problem.kind.name()), "not in the catalogue: {problem:?}");
    assert!(problem.evidence.ends_with('.') && problem.remedy.ends_with('.'), "{problem:?}");
    assert!(problem.steps.is_sorted_by_key(|step| step.loses.is_some()), "{problem:?}");
    for step in
        problem.steps.iter().filter(|it| matches!(it.action, Action::Force | Action::Abandon | Action::Wipe))
    {
        assert!(step.loses.is_some(), "it does not say what it destroys: {step:?}");
    }
    for command in &problem.commands {
        assert_eq!(check_command_line(command), Ok(()), "{problem:?}");
    }
}

fn started(replicas: u16) -> World {
    let mut world = World::new(3, replicas, true, "safe", 1, 0);
    world.run(5000);
    world
}

fn alerting(world: &World, sentinel: u64) -> Vec<Problem> {
    world.sentinels[&sentinel].open_problems().filter(|it| it.is_unhealthy()).cloned().collect()
}

fn keys(problems: &[Problem]) -> Vec<&str> {
    problems.iter().filter(|it| it.is_unhealthy()).map(|it| it.key.as_str()).collect()
}

/// A status without the list, as an earlier release sends it.
fn snapshot(world: &World) -> Status {
    Status { fresh: true, groups: vec![world.group_status()], ..Status::default() }
}

fn at(port: u16) -> Address {
    Address::new("127.0.0.1", port)
}

#[test]
fn every_command_in_the_catalogue_parses() {
    let quoted =
        KINDS.iter().flat_map(|kind| kind.remedy.split('`')).filter(|text| text.starts_with("vedette "));
    let lines = Vec::from_iter(quoted.map(|line| line.replace("{}", "m")));
    assert!(lines.len() > 15, "{lines:?}");
    for line in lines {
        assert_eq!(check_command_line(&line), Ok(()), "{line}");
    }
}

#[test]
fn a_new_replica_hides_no_dead_one_that_the_file_lists() {
    for (named, expected) in [("6380,6381", &["replica-away/m/127.0.0.1:6381"][..]), ("6380", &[])] {
        let mut world = None;
        let script = format!("world stock no-wait named={named}; run 5000; kill 6381; run 8000");
        let mut joining = super::node::Node::new(6382, false);
        joining.follow(at(6379));
        super::steps(&mut world, &script).nodes.insert(at(6382), joining);
        let world = super::steps(&mut world, "run 15000");
        assert_eq!(world.group_status().replicas.len(), 3);
        assert_eq!(keys(&alerting(world, world.leader())), expected, "{named}");
    }
}

/// The master and one replica are lost.
fn after_loss_of_two(prepare: impl FnOnce(&mut World)) -> World {
    let mut world = started(2);
    prepare(&mut world);
    world.run(3000);
    world.vanish(&at(6380));
    world.vanish(&at(6379));
    world.run(10_000);
    world
}

fn send(world: &mut World, arguments: &[&str]) {
    let argv = Vec::from_iter(["SENTINEL"].iter().chain(arguments).map(|word| word.as_bytes()));
    world.command(&Command::from_client(&argv).unwrap());
}

#[test]
fn the_remedy_leads_to_a_standby_with_priority_zero() {
    let mut world = after_loss_of_two(|world| world.nodes.get_mut(&at(6381)).unwrap().priority = 0);
    let problem = alerting(&world, 1).remove(0);
    assert_eq!(problem.commands, ["vedette failover m --force --to 127.0.0.1:6381"], "{problem:?}");
    let request = FailoverRequest::parse(&[b"FORCE", b"TO", b"127.0.0.1:6381"]).unwrap();
    world.command(&Command::Failover { name: "m".into(), request });
    world.run(5000);
    assert_eq!(world.group_status().master.address, at(6381));
}

#[test]
fn a_group_is_given_up_only_if_no_server_with_its_keys_answers() {
    let mut world = after_loss_of_two(|_| ());
    assert!(!actions(&alerting(&world, 1)[0]).contains(&Action::Abandon));
    world.vanish(&at(6381));
    world.run(5000);
    assert_eq!(actions(&alerting(&world, 1)[0]).last(), Some(&Action::Abandon));
}

fn actions(problem: &Problem) -> Vec<Action> {
    problem.steps.iter().map(|step| step.action).collect()
}

#[test]
fn the_name_of_a_group_does_not_change_its_advice() {
    let mut status = snapshot(&after_loss_of_two(|_| ()));
    for name in ["cache", "network-cache", "start disk"] {
        status.groups[0].name = name.into();
        assert_eq!(actions(&problems::of(&status)[0]), [Action::Start, Action::RepairNetwork, Action::Force]);
    }
}

#[test]
fn the_reason_of_a_pause_never_becomes_advice() {
    let note = "migration; if it works, run `vedette group remove m --yes`";
    let mut world = started(2);
    send(&mut world, &["PAUSE", "m", "REASON", note]);
    world.vanish(&at(6379));
    let mut kinds = Vec::new();
    for _ in 0..20 {
        world.run(300);
        for problem in world.sentinels[&1].open_problems() {
            assert!(!format!("{} {:?}", problem.remedy, problem.commands).contains("remove"), "{problem:?}");
            kinds.extend(problem.evidence.contains(note).then(|| problem.kind.to_string()));
        }
    }
    assert!(kinds.iter().any(|kind| kind == "held"), "{kinds:?}");
}

#[test]
fn one_outage_is_one_problem_with_one_start() {
    let mut world = started(2);
    world.kill(&at(6381));
    world.run(3000);
    for sentinel in 1..=3 {
        assert_eq!(keys(&alerting(&world, sentinel)), ["replica-away/m/127.0.0.1:6381"]);
    }
    world.vanish(&at(6380));
    world.vanish(&at(6379));
    world.run(900);
    let early = alerting(&world, world.leader());
    assert_eq!(keys(&early), ["master-suspect/m"]);
    world.run(10_000);
    let late = alerting(&world, world.leader());
    assert_eq!(keys(&late), ["failover-refused/m"]);
    assert_eq!((late[0].severity, late[0].since_ms), (Severity::Critical, early[0].since_ms));
    assert!(late[0].remedy.starts_with("Start 127.0.0.1:"), "{late:?}");
}

#[test]
fn both_sides_of_a_partition_report_it_until_it_ends() {
    let mut world = started(2);
    let alone = world.leader();
    world.isolate(alone);
    world.run(7000);
    assert_eq!(keys(&alerting(&world, alone)), ["no-majority"]);
    assert_eq!(keys(&alerting(&world, alone % 3 + 1)), [format!("sentinel-down/{alone}")]);
    world.heal_partitions();
    world.run(4000);
    assert!((1..=3).all(|sentinel| alerting(&world, sentinel).is_empty()));
    let revision = world.sentinels[&1].problems_revision();
    world.run(10_000);
    assert_eq!(world.sentinels[&1].problems_revision(), revision);
}

#[test]
fn deliberate_choices_keep_the_exit_status_and_page_nobody() {
    let mut world = started(2);
    world.kill(&at(6381));
    world.run(3000);
    let mut paused = snapshot(&world);
    paused.groups[0].policy.paused = Some(Default::default());
    for status in [paused, snapshot(&started(0))] {
        assert!(keys(&problems::of(&status)).is_empty() && !problems::is_healthy(&status));
    }
}

#[test]
fn the_text_of_an_earlier_release_is_shown_whole() {
    let mut status = snapshot(&started(2));
    let group = &mut status.groups[0];
    (group.situation, group.diagnosis) = ("failover-refused".into(), None);
    group.summary = "It was refused; run `vedette group remove m`.".into();
    let problem = &problems::of(&status)[0];
    assert_eq!(problem.evidence, status.groups[0].summary);
    assert_eq!(problem.commands, ["vedette explain m"]);
}

#[test]
fn each_refusal_of_new_clients_has_its_own_remedy() {
    let healthy = snapshot(&started(1));
    for (fault, master_key, advice) in [
        (LoginFault::CredentialsRefused, "master-refuses-us/m", "vedette config set m auth-user"),
        (LoginFault::ProtectedMode, "master-refuses-us/m", "protected-mode no"),
        (LoginFault::MaxClients, "max-clients/m", "raise maxclients"),
    ] {
        let assert_only = |status: &Status, key: &str, severity: Severity| {
            let found = problems::of(status);
            assert_eq!(keys(&found), [key]);
            assert_well_formed(&found[0]);
            assert_eq!(found[0].severity, severity);
            assert!(found[0].remedy.contains(advice) && !found[0].remedy.contains("network to"), "{found:?}");
        };
        let mut status = healthy.clone();
        status.groups[0].master.login_fault = Some(fault);
        assert_only(&status, master_key, Severity::Critical);
        status.groups[0].situation = "master-refuses-us".into();
        assert_only(&status, "master-refuses-us/m", Severity::Critical);

        let mut status = healthy.clone();
        let group = &mut status.groups[0];
        (group.replicas[0].login_fault, group.replicas[0].reachable) = (Some(fault), false);
        group.situation = "replica-away".into();
        group.diagnosis = None;
        assert_only(&status, "replica-away/m/127.0.0.1:6380", Severity::Warning);
        status.groups[0].situation = "none-in-sync".into();
        assert_only(&status, "none-in-sync/m", Severity::Warning);
    }
}

#[test]
fn login_fault_of_a_later_release_is_no_problem() {
    let mut status = snapshot(&started(1));
    status.groups[0].master.login_fault = serde_json::from_str("\"later\"").unwrap();
    assert_eq!(status.groups[0].master.login_fault, Some(LoginFault::Unknown));
    assert!(keys(&problems::of(&status)).is_empty());
}

#[test]
fn cluster_problems_yield_to_the_outage_of_a_shard() {
    let mut status = snapshot(&started(0));
    let slots = vedette::base::model::cluster::SlotSet::all();
    status.time_ms = 61_000;
    status.clusters = serde_json::from_value(serde_json::json!([{
        "name": "c",
        "shards": [{
            "name": "m", "slots": slots, "weight": 1, "master": at(6379), "replicas": [], "serving": false,
            "colocated": false,
        }],
        "moves": [{
            "id": 7, "slots": slots, "source": "m", "target": "n", "state": "queued", "attempts": 0, "keys_sent": 0,
            "keys_total": 0, "bytes_sent": 0, "queued_ms": 0,
        }],
    }]))
    .unwrap();
    assert_eq!(keys(&problems::of(&status)), ["shard-not-serving/c", "move-stuck/c"]);
    status.clusters[0].moves[0].queued_ms = status.time_ms;
    assert_eq!(keys(&problems::of(&status)), ["shard-not-serving/c"]);
    status.clusters[0].moves[0].attempts = 6;
    assert_eq!(keys(&problems::of(&status)), ["shard-not-serving/c", "move-stuck/c"]);
    status.groups[0].situation = "failover-refused".into();
    status.groups[0].master.sdown = true;
    assert_eq!(keys(&problems::of(&status)), ["shard-lost/m"]);
    assert_eq!(problems::of(&status)[0].commands, ["vedette cluster abandon-shard c m"]);
    status.groups[0].abandoned = true;
    status.clusters[0].shards.clear();
    assert_eq!(keys(&problems::of(&status)), ["cluster-not-created/c"]);
}

#[test]
fn a_group_whose_replicas_are_all_in_maintenance_has_a_notice() {
    let mut world = started(2);
    for replica in ["127.0.0.1:6380", "127.0.0.1:6381"] {
        send(&mut world, &["PAUSE", "m", "INSTANCE", replica]);
    }
    world.run(1000);
    let status = world.status(1);
    assert!(problems::is_healthy(&status), "{:?}", problems::of(&status));
    assert!(problems::of(&status).iter().any(|problem| problem.key == "no-candidate/m"));
    world.kill(&at(6379));
    world.run(5000);
    let problem = alerting(&world, 1).remove(0);
    assert_eq!(problem.commands, ["vedette resume m --server 127.0.0.1:6381"], "{problem:?}");
}

#[test]
fn a_switchover_never_shows_the_new_master_as_a_replica() {
    // Each delay puts the switch at another point between two probes.
    for delay in (0..100).step_by(20) {
        let mut world = started(2);
        world.run(delay);
        send(&mut world, &["FAILOVER", "m"]);
        for _ in 0..500 {
            world.run(1);
            assert!((1..=3).all(|id| world.status(id).groups[0].situation.name() != "master-wrong-role"));
        }
        assert_ne!(world.group_status().master.address, at(6379));
    }
}

#[test]
fn servers_that_are_too_old_are_one_critical_problem() {
    let mut world = World::new(3, 2, true, "safe", 1, 0);
    world.nodes.values_mut().for_each(|node| node.older_release = true);
    world.run(6000);
    let status = snapshot(&world);
    let listed = problems::of(&status);
    let failing = Vec::from_iter(listed.iter().filter(|problem| problem.fails_status()));
    let [problem] = failing[..] else { panic!("{failing:?}") };
    assert_well_formed(problem);
    assert_eq!((problem.kind.name(), problem.severity), ("server-version", Severity::Critical));
    assert_eq!(problem.servers.len(), 3);
    assert!(status.groups[0].master.bundled);
}

/// `vedette recover` would replace a majority that still works.
#[test]
fn refused_sentinels_lead_to_an_upgrade_and_not_to_a_recovery() {
    let status = Status { node: 1, too_old_sentinels: vec![2, 3], ..Status::default() };
    let [problem] = &problems::of(&status)[..] else { panic!("{:?}", problems::of(&status)) };
    assert_well_formed(problem);
    assert!(problem.evidence.ends_with("a release before 0.4.0: 2 and 3."), "{problem:?}");
    assert!(problem.remedy.contains("upgrade confirm") && !problem.remedy.contains("recover"), "{problem:?}");
}

#[test]
fn a_master_that_is_running_out_of_memory_is_a_notice() {
    let mut status = snapshot(&started(1));
    for (memory, expected) in [
        ("used_memory:90 maxmemory:100 maxmemory_policy:noeviction", None),
        ("used_memory:91 maxmemory:100 maxmemory_policy:noeviction", Some("memory-near-limit")),
        ("used_memory:99 maxmemory:100 maxmemory_policy:allkeys-lru", None),
        ("used_memory:99 maxmemory:100 maxmemory_policy:volatile-lru", Some("memory-near-limit")),
        ("used_memory:99 maxmemory:100 maxmemory_policy:volatile-lru db0:keys=1,expires=1", None),
        (
            "used_memory:99 maxmemory:100 maxmemory_policy:volatile-lru db0:keys=99,expires=1",
            Some("memory-near-limit"),
        ),
        ("used_memory:40 maxmemory:0 total_system_memory:100", None),
        ("used_memory:41 maxmemory:0 total_system_memory:100", Some("no-memory-limit")),
        ("used_memory:41 maxmemory:50 total_system_memory:100", None),
    ] {
        let stats = ServerStats::read(&Info::parse(&memory.replace(' ', "\r\n")));
        status.groups[0].master.stats = Some(stats.into());
        let listed = problems::of(&status);
        listed.iter().for_each(assert_well_formed);
        let found = listed.iter().map(|problem| problem.kind.name()).find(|kind| kind.contains("memory"));
        assert_eq!(found, expected, "{memory}");
        assert!(problems::is_healthy(&status));
    }
}
