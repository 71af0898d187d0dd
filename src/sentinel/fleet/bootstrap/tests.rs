//! Simulated bootstrap with lost messages, crashes and more sentinels than expected.

use super::*;
use crate::base::stdx::Rng;

struct Node {
    core: Bootstrap,
    disk: BootstrapState,
    founded: bool,
    up: bool,
    message: String,
}

struct World {
    now: Instant,
    nodes: Vec<Node>,
    expect: usize,
    /// Message loss in percent.
    lost: u32,
    rng: Rng,
}

fn address(at: usize) -> Address {
    Address::new("10.0.0.1", 26379 + at as u16)
}

fn groups() -> Vec<String> {
    vec!["mymaster".to_owned()]
}

impl World {
    fn new(count: usize, expect: usize, seed: u64) -> Self {
        let mut world =
            World { now: Instant::ZERO, nodes: Vec::new(), expect, lost: 0, rng: Rng::with_seed(seed) };
        (0..count).for_each(|_| world.join());
        world
    }

    fn join(&mut self) {
        let at = self.nodes.len();
        let run_id = format!("{:08x}{at}", self.rng.u32(..));
        let disk = BootstrapState { run_id, ..BootstrapState::default() };
        let core = Bootstrap::new(address(at), self.expect, groups(), disk.clone(), self.now);
        self.nodes.push(Node { core, disk, founded: false, up: true, message: String::new() });
    }

    fn restart(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.core = Bootstrap::new(address(at), self.expect, groups(), node.disk.clone(), self.now);
        node.up = true;
    }

    /// A bootstrapped sentinel's listener returns the same statement.
    fn statement(&self, of: usize) -> Statement {
        self.nodes[of].core.statement()
    }

    fn input(&mut self, at: usize, input: Input) {
        let mut due = vec![input];
        while let Some(input) = due.pop() {
            let mut actions = Vec::new();
            self.nodes[at].core.handle(self.now, input, &mut actions);
            for action in actions {
                match action {
                    Action::Keep(kept) => self.nodes[at].disk = kept,
                    Action::Log(said) => self.nodes[at].message = said,
                    Action::Founded => self.nodes[at].founded = true,
                    Action::Ask(address) => {
                        let other = usize::from(address.port - 26379);
                        let lost = self.rng.u32(..100) < self.lost;
                        let silent = lost || !self.nodes.get(other).is_some_and(|node| node.up);
                        let answer = if silent { Err("no answer".into()) } else { Ok(self.statement(other)) };
                        due.push(Input::Answered { address, answer });
                    }
                }
            }
        }
    }

    fn step(&mut self) {
        self.now = self.now + Duration::from_millis(100);
        let count = self.nodes.len();
        for at in (0..count).filter(|at| self.nodes[*at].up).collect::<Vec<_>>() {
            for other in 0..count {
                if self.nodes[other].up && self.rng.u32(..100) >= self.lost {
                    self.input(at, Input::Hello { address: address(other) });
                }
            }
            self.input(at, Input::Tick);
        }
        self.check();
    }

    fn steps(&mut self, count: usize) {
        (0..count).for_each(|_| self.step());
    }

    /// Asserts that no two fleets share a member and that every fleet has the expected size.
    fn check(&self) {
        for node in self.nodes.iter().filter(|node| node.disk.founded) {
            assert_eq!(node.disk.promised.len(), self.expect);
            let (own, voters) = node.disk.voters().unwrap();
            for member in &node.disk.promised {
                let other = self.nodes.iter().find(|other| other.disk.run_id == member.run_id).unwrap();
                assert_eq!(other.disk.promised, node.disk.promised, "a founder of two fleets");
                if let Some((id, same)) = other.disk.voters() {
                    assert!(same == voters && (id == own) == (other.disk.run_id == node.disk.run_id));
                }
            }
        }
    }

    fn founded(&self) -> usize {
        self.nodes.iter().filter(|node| node.founded).count()
    }
}

#[test]
fn three_sentinels_bootstrap_one_fleet() {
    let mut world = World::new(3, 3, 1);
    world.steps(30);
    assert_eq!(world.founded(), 3);
    let mut ids: Vec<NodeId> = world.nodes.iter().map(|node| node.disk.voters().unwrap().0).collect();
    ids.sort_unstable();
    assert_eq!(ids, [1, 2, 3]);
}

#[test]
fn two_of_three_wait_for_the_third() {
    let mut world = World::new(2, 3, 2);
    world.steps(300);
    assert_eq!(world.founded(), 0);
    assert!(world.nodes[0].message.starts_with("2 of 3 sentinels are here"), "{}", world.nodes[0].message);
    world.join();
    world.steps(30);
    assert_eq!(world.founded(), 3);
}

#[test]
fn too_many_sentinels_block_bootstrap() {
    let mut world = World::new(4, 3, 3);
    world.steps(100);
    assert_eq!(world.founded(), 0);
    assert!(
        world.nodes[0].message.contains("4 sentinels are here and 3 are expected"),
        "{}",
        world.nodes[0].message
    );
    world.nodes[1].up = false;
    world.steps(400);
    assert_eq!(world.founded(), 3);
}

#[test]
fn late_sentinel_gets_join_instructions() {
    let mut world = World::new(3, 3, 4);
    world.steps(30);
    world.join();
    world.steps(50);
    assert_eq!(world.founded(), 3);
    assert!(
        world.nodes[3].message.contains("vedette peer add 4 10.0.0.1:26382"),
        "{}",
        world.nodes[3].message
    );
}

#[test]
fn mismatched_peers_are_reported_and_not_counted() {
    let mut world = World::new(2, 3, 5);
    let disk = world.nodes[1].disk.clone();
    world.nodes[1].core = Bootstrap::new(address(1), 5, groups(), disk.clone(), world.now);
    world.steps(20);
    assert!(
        world.nodes[0].message.contains("expects 5 sentinels and this one 3"),
        "{}",
        world.nodes[0].message
    );
    world.nodes[1].core = Bootstrap::new(address(1), 3, vec!["other".to_owned()], disk, world.now);
    world.steps(20);
    assert!(
        world.nodes[0].message.contains("watches other and this one mymaster"),
        "{}",
        world.nodes[0].message
    );
    assert_eq!(world.founded(), 0);
}

#[test]
fn promise_survives_restart_and_waits_for_missing_peer() {
    // Only some seeds stop a sentinel after a peer has promised and before its own promise, so try many.
    let mut waited = 0;
    for seed in 0..80 {
        let mut world = World::new(3, 3, seed);
        world.lost = 40;
        for _ in 0..200 {
            world.step();
            if world.nodes.iter().any(|node| !node.disk.promised.is_empty()) {
                break;
            }
        }
        let Some(late) = world.nodes.iter().position(|node| node.disk.promised.is_empty()) else { continue };
        world.nodes[late].up = false;
        for at in (0..3).filter(|at| *at != late) {
            world.restart(at);
        }
        world.steps(100);
        assert_eq!(world.founded(), 0, "without the third");
        let said: Vec<&String> = world.nodes.iter().map(|node| &node.message).collect();
        assert!(said.iter().any(|said| said.contains("waiting for the same promise")), "{said:?}");
        world.restart(late);
        world.lost = 0;
        world.steps(50);
        assert_eq!(world.founded(), 3);
        waited += 1;
    }
    assert!(waited > 5, "only {waited} seeds came to the point");
}

#[test]
fn random_faults_never_put_a_sentinel_in_two_fleets() {
    for seed in 0..150 {
        let mut world = World::new(3, 3, seed);
        world.lost = world.rng.u32(..70);
        for _ in 0..80 {
            let at = world.rng.usize(..world.nodes.len());
            match world.rng.u32(..20) {
                0 if world.nodes.len() < 7 => world.join(),
                1 | 2 => world.nodes[at].up = false,
                3..=6 if !world.nodes[at].founded => world.restart(at),
                3..=6 => world.nodes[at].up = true,
                _ => {}
            }
            world.step();
        }
    }
}

#[test]
fn a_hostile_statement_is_refused() {
    let world = World::new(1, 3, 9);
    let good = world.statement(0);
    assert_eq!(Statement::decode(&good.encode()), Ok(good.clone()));
    let mut unsorted = good.clone();
    let one = |run_id: &str| BootstrapPeer { run_id: run_id.into(), address: address(1) };
    unsorted.stage = Stage::Promised { set: vec![one("b"), one("a")] };
    let mut strange = good.clone();
    strange.who.run_id = "a\nb".into();
    let mut newer = good;
    newer.version = 2;
    for bad in [unsorted.encode(), strange.encode(), newer.encode(), b"{}".to_vec(), Vec::new()] {
        assert!(Statement::decode(&bad).is_err());
    }
}
