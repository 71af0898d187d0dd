//! Takes a group through seeded file edits, ACL commands, rotations, reloads, restarts, failovers and new servers.
//! Each server has a Redis twin with the same files and commands, and after each step both must admit the same logins.
//!
//! The twins also get what sharing promises: a changed user reaches every server and outlasts its restarts, until a
//! later command or edit changes it. `VEDETTE_SEED` replays one run, and `VEDETTE_SEEDS` sets their number.

use super::flat;
use super::shared_users::{await_stored, query};
use crate::support::fleet::Fleet;
use crate::support::{DEADLINE, Process, Wire, eventually, eventually_with_logs};
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use vedette::base::stdx::Rng;

const STEPS: usize = 45;
const SERVERS: usize = 3;
/// The login of the sentinels, of replication and of this test. No step changes it.
const ADMIN_LINE: &str = "user admin on >admin-secret ~* &* +@all\n";
const AUTH: &str = "AUTH admin admin-secret";

/// Rules by user name, without `admin` and `default`.
type Lines = BTreeMap<String, String>;

struct Twin {
    process: Process,
    /// What the server's aclfile has.
    file: Lines,
    /// Each user's line when the server last read the file, or when the user last changed. Another line is an edit.
    known: Lines,
    /// The users that a SIGHUP has changed on this server alone.
    reloaded: BTreeSet<String>,
}

struct Run {
    fleet: Fleet,
    twins: Vec<Twin>,
    rng: Rng,
    secrets: tempfile::TempDir,
    password: String,
    /// The files' line for `default`. It may be missing, or have an earlier password.
    default_line: String,
    /// `None` for a deleted user.
    shared: BTreeMap<String, Option<String>>,
    logins: Vec<(String, String)>,
    steps: Vec<String>,
}

fn replace(path: &Path, text: &str) {
    let new = path.with_extension("next");
    fs::write(&new, text).unwrap();
    fs::rename(new, path).unwrap();
}

fn file_text(default_line: &str, lines: &Lines) -> String {
    let others = lines.iter().map(|(name, rules)| format!("user {name} {rules}\n"));
    format!("{ADMIN_LINE}{default_line}{}", String::from_iter(others))
}

fn default_line(password: &str) -> String {
    format!("user default on >{password} ~* &* +@all\n")
}

fn parse<'a>(lines: impl Iterator<Item = &'a str>) -> Lines {
    let users = lines.map(|line| line["user ".len()..].split_once(' ').unwrap());
    let others = users.filter(|(name, _)| !["admin", "default"].contains(name));
    // The rule `reset` adds this flag, which grants nothing.
    others.map(|(name, rules)| (name.to_owned(), rules.replace(" sanitize-payload", ""))).collect()
}

impl Twin {
    fn ask(&self, line: &str) -> vedette::base::resp::Reply {
        let mut wire = self.process.connect();
        assert!(wire.line(AUTH).is_ok());
        let reply = wire.line(line);
        assert_eq!(reply.error(), None, "{line}");
        reply
    }

    fn users(&self) -> Lines {
        let list = self.ask("ACL LIST");
        parse(list.as_array().unwrap().iter().map(|line| line.as_str().unwrap()))
    }

    /// Has the effect of a restart on the users. Returns the lines that were known before.
    fn load(&mut self, password: &str) -> Lines {
        fs::write(self.process.path("users.acl"), file_text(&default_line(password), &self.file)).unwrap();
        let mut wire = self.process.connect();
        assert!(wire.line(AUTH).is_ok());
        // Redis closes the connections of all users whose definitions it replaces.
        assert!(wire.try_ask(&["ACL", "LOAD"]).is_none_or(|reply| reply.is_ok()));
        std::mem::replace(&mut self.known, self.file.clone())
    }
}

fn differences(old: &Lines, new: &Lines) -> Vec<String> {
    let names = BTreeSet::from_iter(old.keys().chain(new.keys()));
    let changed = names.into_iter().filter(|name| old.get(*name) != new.get(*name));
    changed.cloned().collect()
}

impl Run {
    fn start(seed: u64) -> Self {
        let (secrets, password) = (tempfile::tempdir().unwrap(), "first".to_owned());
        let (data, admin) = (secrets.path().join("data"), secrets.path().join("admin"));
        replace(&data, "first\n");
        replace(&admin, "admin-secret\n");
        let builder = Fleet::builder()
            .sentinels(1)
            .append_only()
            // With `auto`, a restarted group begins to share only while its servers have the same users.
            .directive("share-users", "yes")
            .directive("requirepass-file", data.to_str().unwrap())
            .directive("masteruser", "admin")
            .directive("masterauth", "admin-secret")
            .extra(format!("    auth-user: admin\n    auth-pass-file: {}\n", admin.display()));
        let mut fleet = builder.data_only();
        for server in &mut fleet.data {
            server.kill();
            fs::write(fleet.dir.path().join(&server.name).join("users.acl"), ADMIN_LINE).unwrap();
            server.add_arguments(&["--aclfile", "users.acl"]);
            server.start();
        }
        builder.add_sentinels(&mut fleet);
        fleet.await_ready(SERVERS - 1);
        let twin = |index| {
            let path = secrets.path().join(format!("twin-{index}.acl"));
            fs::write(&path, ADMIN_LINE).unwrap();
            let process = Process::redis(&["--aclfile", path.to_str().unwrap()]);
            std::os::unix::fs::symlink(path, process.path("users.acl")).unwrap();
            let mut twin =
                Twin { process, file: Lines::new(), known: Lines::new(), reloaded: BTreeSet::new() };
            twin.load(&password);
            twin
        };
        Run {
            twins: (0..SERVERS).map(twin).collect(),
            fleet,
            rng: Rng::with_seed(seed),
            secrets,
            logins: vec![("default".to_owned(), password.clone())],
            password,
            default_line: String::new(),
            shared: BTreeMap::new(),
            steps: vec![format!("seed {seed}")],
        }
    }

    fn home(&self, index: usize) -> PathBuf {
        self.fleet.dir.path().join(&self.fleet.data[index].name)
    }

    fn new_password(&mut self, user: &str) -> String {
        let password = format!("secret-{}", self.logins.len());
        self.logins.push((user.to_owned(), password.clone()));
        password
    }

    /// One of `names`, or a new one.
    fn pick(&mut self, names: Vec<String>) -> String {
        let choice = self.rng.usize(..names.len() * 3 + 1).checked_sub(1).map(|at| names[at / 3].clone());
        choice
            .filter(|_| names.len() >= 3 || self.rng.bool())
            .unwrap_or_else(|| format!("user-{}", self.steps.len()))
    }

    /// Gives these users of one twin to all.
    fn share(&mut self, source: &Lines, names: impl IntoIterator<Item = String>) {
        for name in names {
            let rules = source.get(&name).cloned();
            if self.shared.get(&name) == Some(&rules) {
                continue;
            }
            for twin in &mut self.twins {
                twin.reloaded.remove(&name);
                // A change supersedes an earlier edit, except that only a new user supersedes a removed line.
                match twin.file.get(&name) {
                    Some(line) => drop(twin.known.insert(name.clone(), line.clone())),
                    None if rules.is_none() || self.shared.get(&name) == Some(&None) => {
                        drop(twin.known.remove(&name))
                    }
                    None => {}
                }
            }
            self.shared.insert(name, rules);
        }
        for twin in &self.twins {
            for (name, rules) in &self.shared {
                match rules {
                    Some(rules) => twin.ask(&format!("ACL SETUSER {name} reset {rules}")),
                    None => twin.ask(&format!("ACL DELUSER {name}")),
                };
            }
        }
    }

    fn command(&mut self, index: usize, line: &str) {
        self.steps.push(format!("server {index}: {line}"));
        let mut reply = String::new();
        self.fleet.wait("the change is committed", DEADLINE, || {
            reply = query(self.fleet.data[index].port, &[AUTH, line]);
            !reply.starts_with("TRYAGAIN") && !reply.starts_with("LOADING")
        });
        assert!(reply == "OK" || reply.parse::<u32>().is_ok(), "{reply}\n{}", self.steps.join("\n"));
    }

    fn edit_files(&mut self) {
        let name = self.pick(self.twins[0].file.keys().cloned().collect());
        let rules = (self.rng.u32(..3) > 0).then(|| format!("on >{} ~* +ping", self.new_password(&name)));
        match self.rng.u32(..4) {
            0 => self.default_line.clear(),
            1 => self.default_line = default_line(&self.password),
            _ => {}
        }
        self.steps.push(format!("all files: {name} becomes {rules:?}, with {:?}", self.default_line));
        for index in 0..SERVERS {
            let file = &mut self.twins[index].file;
            file.remove(&name);
            file.extend(rules.clone().map(|rules| (name.clone(), rules)));
            let text = file_text(&self.default_line, file);
            replace(&self.home(index).join("users.acl"), &text);
        }
    }

    fn set_user(&mut self, index: usize) {
        let name = self.pick(self.twins[index].users().into_keys().collect());
        let rules = match self.rng.u32(..4) {
            0 => "off".to_owned(),
            1 => format!("on >{}", self.new_password(&name)),
            _ => format!("on resetpass >{}", self.new_password(&name)),
        };
        let line = format!("ACL SETUSER {name} {rules}");
        self.command(index, &line);
        self.twins[index].ask(&line);
        // A command is a change even if its result is the same.
        self.shared.remove(&name);
        self.share(&self.twins[index].users(), [name]);
    }

    fn delete_user(&mut self, index: usize) {
        let name = self.pick(self.twins[index].users().into_keys().collect());
        self.command(index, &format!("ACL DELUSER {name}"));
        self.share(&Lines::new(), [name]);
    }

    fn load(&mut self, index: usize) {
        self.command(index, "ACL LOAD");
        let twin = &mut self.twins[index];
        let before = twin.users();
        twin.load(&self.password);
        let (after, reloaded) = (twin.users(), std::mem::take(&mut twin.reloaded));
        self.share(&after, differences(&before, &after).into_iter().chain(reloaded));
    }

    fn save(&mut self) {
        for index in 0..SERVERS {
            self.command(index, "ACL SAVE");
            let text = fs::read_to_string(self.home(index).join("users.acl")).unwrap();
            let twin = &mut self.twins[index];
            twin.file = parse(text.lines());
            twin.known = twin.file.clone();
        }
        self.default_line = default_line(&self.password);
        // The servers store the saved lines in the background. A later revision shows when they have.
        let name = format!("nobody-{}", self.steps.len());
        self.command(0, &format!("ACL DELUSER {name}"));
        self.share(&Lines::new(), [name]);
    }

    fn rotate(&mut self) {
        self.password = self.new_password("default");
        self.steps.push(format!("requirepass-file: {}", self.password));
        replace(&self.secrets.path().join("data"), &format!("{}\n", self.password));
        for twin in &self.twins {
            twin.ask(&format!("ACL SETUSER default resetpass >{}", self.password));
        }
    }

    /// After a restart or SIGHUP. Returns the users that have changed on this server alone.
    fn take_edits(&mut self, index: usize) -> Vec<String> {
        let twin = &mut self.twins[index];
        let (before, known) = (twin.users(), twin.load(&self.password));
        let (after, mut edits) = (twin.users(), differences(&known, &twin.file));
        edits.retain(|name| self.shared.contains_key(name));
        self.share(&after, edits);
        differences(&before, &after).into_iter().filter(|name| !self.shared.contains_key(name)).collect()
    }

    fn reload(&mut self, index: usize) {
        self.steps.push(format!("server {index}: SIGHUP"));
        let server = &self.fleet.data[index];
        let count = || server.log().matches("loaded the users from aclfile").count();
        let before = count();
        server.signal(Signal::HUP);
        eventually("the file is reloaded", || count() > before);
        let changed = self.take_edits(index);
        self.twins[index].reloaded.extend(changed);
    }

    /// A restart of the master is a failover. Only a replica is replaced.
    fn restart(&mut self, index: usize, is_replaced: bool) -> bool {
        let port = self.fleet.data[index].port;
        let is_master = self.fleet.master() == Some(port);
        let is_new = is_replaced && !is_master;
        self.steps.push(format!("server {index}: restart; master: {is_master}, new: {is_new}"));
        if !self.shared.is_empty() {
            await_stored(&self.fleet, index, &[AUTH]);
        }
        self.fleet.data[index].kill();
        if is_master {
            self.fleet.await_switch(port, DEADLINE);
        }
        if is_new {
            let (home, file) = (self.home(index), fs::read(self.home(index).join("users.acl")).unwrap());
            fs::remove_dir_all(&home).unwrap();
            fs::create_dir(&home).unwrap();
            fs::write(home.join("users.acl"), file).unwrap();
            self.twins[index].load(&self.password);
        }
        self.fleet.data[index].start();
        self.take_edits(index);
        self.twins[index].reloaded.clear();
        is_new
    }

    fn await_group(&self) {
        self.fleet.wait("all servers have their roles", DEADLINE, || {
            let roles = self.fleet.data.iter().map(|server| query(server.port, &[AUTH, "INFO replication"]));
            let is_ready = |info: &String| {
                info.contains("vedette_vouched:yes") && info.contains("vedette_role:master")
                    || info.contains("vedette_role:replica") && info.contains("master_link_status:up")
            };
            roles.filter(is_ready).count() == SERVERS && self.fleet.group_status().failover.is_none()
        });
        self.fleet.await_ready(SERVERS - 1);
    }

    /// The users, and the logins that work. `None` if the connection closed.
    fn admitted(&self, port: u16) -> Option<Vec<String>> {
        let mut wire = Wire::with_timeout(port, DEADLINE)?;
        let is_open = !flat(&wire.try_ask(&["ACL", "WHOAMI"])?).starts_with("NOAUTH");
        let mut admitted = Vec::from_iter(is_open.then(|| "no password".to_owned()));
        for (user, password) in &self.logins {
            admitted.extend(
                wire.try_ask(&["AUTH", user, password])?.is_ok().then(|| format!("{user} {password}")),
            );
        }
        wire.try_ask(&Vec::from_iter(AUTH.split(' ')))?;
        admitted.push(flat(&wire.try_ask(&["ACL", "USERS"])?));
        Some(admitted)
    }

    /// The server that has taken the step must agree at once, and the others soon.
    fn compare(&self, at_once: Option<usize>) {
        for index in at_once.into_iter().chain(0..SERVERS) {
            let expected = self.admitted(self.twins[index].process.port).unwrap();
            let admitted = || self.admitted(self.fleet.data[index].port);
            let report = || {
                let (steps, logs) = (self.steps.join("\n"), self.fleet.logs());
                format!("{logs}\n{steps}\nserver {index}: {:?}\nRedis: {expected:?}", admitted())
            };
            eventually_with_logs("the server admits what Redis admits", report, || {
                let Some(admitted) = admitted() else { return false };
                assert!(at_once != Some(index) || admitted == expected, "{}", report());
                admitted == expected
            });
        }
    }

    fn step(&mut self) {
        let index = self.rng.usize(..SERVERS);
        let (mut at_once, choice) = (Some(index), self.rng.u32(..20));
        match choice {
            0..6 => self.edit_files(),
            6..9 => self.set_user(index),
            9 => self.delete_user(index),
            10..12 => self.load(index),
            12 => self.save(),
            13 => {
                self.rotate();
                at_once = None;
            }
            14..16 => self.reload(index),
            _ => at_once = at_once.filter(|_| !self.restart(index, choice == 19)),
        }
        self.compare(at_once);
        self.await_group();
    }
}

#[test]
fn every_server_admits_the_logins_that_redis_admits() {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    for seed in number("VEDETTE_SEED").map_or(0..number("VEDETTE_SEEDS").unwrap_or(2), |seed| seed..seed + 1)
    {
        let mut run = Run::start(seed);
        (0..STEPS).for_each(|_| run.step());
        assert!(run.shared.len() >= 2, "the run has shared too few users:\n{}", run.steps.join("\n"));
    }
}
