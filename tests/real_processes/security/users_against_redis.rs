//! Takes a group through seeded ACL commands, rotations, reloads, restarts, failovers, new servers and restores, and
//! through files that are edited, late, reverted and generated again. Each server has a Redis twin with the same files
//! and commands, and after each step both must admit the same logins.
//!
//! The twins also get what sharing promises: no shared user and no setting changes, except by a command that says so,
//! or by files that all agree. A second test checks the same for migrations and their rollbacks. `VEDETTE_SEED` replays
//! one run, and `VEDETTE_SEEDS` sets their number.

use super::flat;
use super::shared_users::{await_stored, query};
use crate::support::fleet::{Data, Fleet, GROUP, PATIENT_RAFT};
use crate::support::{DEADLINE, Process, Wire, eventually, eventually_with_logs, vedette};
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use vedette::base::stdx::Rng;

const STEPS: usize = 45;
const SWITCHES: usize = 4;
const DEFAULT_HZ: u32 = 10;
const SERVERS: usize = 3;
/// The login of the sentinels, of replication and of this test. No step changes it.
const ADMIN_LINE: &str = "user admin on >admin-secret ~* &* +@all\n";
const AUTH: &str = "AUTH admin admin-secret";

/// Rules by user name, without `admin` and `default`.
type Lines = BTreeMap<String, String>;
/// `None` for a deleted user.
type Shared = BTreeMap<String, Option<String>>;

struct Twin {
    process: Process,
    /// What the server's aclfile has.
    file: Lines,
    /// What it had when the server last read it.
    loaded: Lines,
    /// Each shared user's line when the user last changed. Another line is an edit.
    known: Lines,
    /// The users of the edits that the server has loaded.
    edits: Shared,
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
    shared: Shared,
    /// The deleted users that no file has defined at some time. Their tombstones may be gone, and a line for one is
    /// then that server's own user, as in Redis.
    forgotten: BTreeSet<String>,
    earlier_files: Vec<Lines>,
    /// The group's setting.
    hz: Option<u32>,
    /// What the backup file has.
    backup: Option<(Shared, Option<u32>)>,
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

/// Whether `vedette` has succeeded, and all that it has printed.
fn operate(fleet: &Fleet, args: &[&str]) -> (bool, String) {
    let mut command = Command::new(vedette());
    command.args(args).args(["--sentinel", &format!("127.0.0.1:{}", fleet.sentinels[0].port)]);
    let output = command.current_dir(fleet.dir.path()).env("VEDETTE_CLI_CONFIG", "").output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn seeds(count: u64) -> std::ops::Range<u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    number("VEDETTE_SEED").map_or(0..number("VEDETTE_SEEDS").unwrap_or(count), |seed| seed..seed + 1)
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

    /// Has the effect of a restart on the users.
    fn load(&mut self, password: &str) {
        fs::write(self.process.path("users.acl"), file_text(&default_line(password), &self.file)).unwrap();
        let mut wire = self.process.connect();
        assert!(wire.line(AUTH).is_ok());
        // Redis closes the connections of all users whose definitions it replaces.
        assert!(wire.try_ask(&["ACL", "LOAD"]).is_none_or(|reply| reply.is_ok()));
        self.loaded = self.file.clone();
    }

    /// No line of the file counts as an edit.
    fn accept_file(&mut self) {
        (self.loaded, self.known) = (self.file.clone(), self.file.clone());
        self.edits.clear();
    }

    fn accept_line(&mut self, name: &str) {
        self.edits.remove(name);
        self.known.remove(name);
        self.known.extend(self.file.get(name).map(|line| (name.to_owned(), line.clone())));
    }

    /// The user of an edit that is loaded and still in the file.
    fn edit(&self, name: &str) -> Option<&Option<String>> {
        self.edits.get(name).filter(|_| self.loaded.get(name) == self.file.get(name))
    }
}

fn differences(old: &Lines, new: &Lines) -> Vec<String> {
    let names = BTreeSet::from_iter(old.keys().chain(new.keys()));
    let changed = names.into_iter().filter(|name| old.get(*name) != new.get(*name));
    changed.cloned().collect()
}

fn defined(users: &Shared) -> Lines {
    users.iter().filter_map(|(name, rules)| Some((name.clone(), rules.clone()?))).collect()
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
            let (file, loaded, known, edits, reloaded) = Default::default();
            let mut twin = Twin { process, file, loaded, known, edits, reloaded };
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
            shared: Shared::new(),
            forgotten: BTreeSet::new(),
            earlier_files: vec![Lines::new()],
            hz: None,
            backup: None,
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

    /// Gives these users to all twins. That supersedes every earlier edit of them.
    fn share(&mut self, source: &Lines, names: impl IntoIterator<Item = String>) {
        for name in names {
            let rules = source.get(&name).cloned();
            if self.shared.get(&name) == Some(&rules) {
                continue;
            }
            for twin in &mut self.twins {
                twin.reloaded.remove(&name);
                twin.accept_line(&name);
            }
            self.forgotten.remove(&name);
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

    /// Shares the edits that one server has loaded and every file has. Returns whether there are any.
    fn share_agreed_edits(&mut self) -> bool {
        let agreed = self.shared.keys().filter_map(|name| {
            let (first, user) = self.twins.iter().find_map(|twin| Some((twin, twin.edit(name)?)))?;
            let agrees = |twin: &Twin| {
                let line = twin.file.get(name);
                line != twin.known.get(name)
                    && (line == first.file.get(name) || twin.edit(name) == Some(user))
            };
            self.twins.iter().all(agrees).then(|| (name.clone(), user.clone()))
        });
        let agreed = Shared::from_iter(agreed);
        self.steps.extend(agreed.keys().map(|name| format!("all files agree on {name}")));
        self.share(&defined(&agreed), agreed.keys().cloned());
        !agreed.is_empty()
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
        let late = Some(self.rng.usize(..SERVERS * 3)).filter(|index| *index < SERVERS);
        let default = &self.default_line;
        self.steps.push(format!("all files except {late:?}: {name} becomes {rules:?}, with {default:?}"));
        for index in (0..SERVERS).filter(|index| Some(*index) != late) {
            let mut file = self.twins[index].file.clone();
            file.remove(&name);
            file.extend(rules.clone().map(|rules| (name.clone(), rules)));
            self.write_file(index, file);
        }
    }

    fn write_file(&mut self, index: usize, mut file: Lines) {
        file.retain(|name, _| !self.forgotten.contains(name));
        replace(&self.home(index).join("users.acl"), &file_text(&self.default_line, &file));
        self.earlier_files.push(file.clone());
        self.twins[index].file = file;
    }

    /// One server gets a version that is late, reverted, or generated again without the saved users.
    fn replace_file(&mut self, index: usize) {
        let file = match self.rng.u32(..3) {
            0 => self.twins[(index + 1) % SERVERS].file.clone(),
            _ => self.earlier_files[self.rng.usize(..self.earlier_files.len())].clone(),
        };
        self.steps.push(format!("server {index}: the file becomes {file:?}"));
        self.write_file(index, file);
        // Otherwise the next step could begin before the leader has compared the files.
        if self.share_agreed_edits() {
            self.compare(None);
        }
    }

    fn operate(&mut self, line: &str) {
        self.steps.push(format!("vedette {line}"));
        let password = self.secrets.path().join("admin");
        let login = ["--server-user", "admin", "--server-password-file", password.to_str().unwrap()];
        let (is_ok, output) = operate(&self.fleet, &Vec::from_iter(line.split(' ').chain(login)));
        assert!(is_ok, "{output}\n{}", self.steps.join("\n"));
    }

    fn change_setting(&mut self) {
        self.hz = self.hz.is_none().then(|| self.rng.u32(20..100));
        let line = match self.hz {
            Some(hz) => format!("SENTINEL SHARED SET {GROUP} hz {hz}"),
            None => format!("SENTINEL SHARED UNSET {GROUP} hz"),
        };
        self.fleet.sentinel_command(self.fleet.sentinels[0].port, &Vec::from_iter(line.split(' ')));
        self.steps.push(line);
    }

    /// Makes a backup, or restores the last one.
    fn back_up_or_restore(&mut self) {
        let Some((users, hz)) = self.backup.take() else {
            let _ = fs::remove_file(self.fleet.dir.path().join("backup.rdb"));
            self.operate("backup -o backup.rdb");
            self.backup = Some((self.shared.clone(), self.hz));
            return;
        };
        let flag = ["", "", " --restore-users", " --restore-settings"][self.rng.usize(..4)];
        self.operate(&format!("restore {GROUP} backup.rdb --yes --no-save{flag}"));
        if flag == " --restore-users" {
            let users = defined(&users);
            self.share(&users, users.keys().cloned());
        } else if flag == " --restore-settings" {
            self.hz = hz.or(self.hz);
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
        twin.accept_file();
        let (after, reloaded) = (twin.users(), std::mem::take(&mut twin.reloaded));
        self.share(&after, differences(&before, &after).into_iter().chain(reloaded));
    }

    fn save(&mut self) {
        for index in 0..SERVERS {
            self.command(index, "ACL SAVE");
            let text = fs::read_to_string(self.home(index).join("users.acl")).unwrap();
            let twin = &mut self.twins[index];
            twin.file = parse(text.lines());
            twin.accept_file();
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
        let before = twin.users();
        twin.load(&self.password);
        let after = twin.users();
        for (name, shared) in &self.shared {
            if twin.file.get(name) == twin.known.get(name) || after.get(name) == shared.as_ref() {
                twin.accept_line(name);
            } else {
                twin.edits.insert(name.clone(), after.get(name).cloned());
            }
        }
        self.share(&Lines::new(), []);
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
            self.twins[index].accept_file();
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
        let list = wire.try_ask(&["ACL", "LIST"])?;
        admitted.push(format!("{:?}", parse(list.as_array()?.iter().map(|line| line.as_str().unwrap()))));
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
            let hz = format!("hz {} ", self.hz.unwrap_or(DEFAULT_HZ));
            eventually_with_logs("the server has the group's setting", report, || {
                query(self.fleet.data[index].port, &[AUTH, "CONFIG GET hz"]) == hz
            });
        }
    }

    fn step(&mut self) {
        let index = self.rng.usize(..SERVERS);
        let (mut at_once, choice) = (Some(index), self.rng.u32(..28));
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
            16..18 => {
                self.replace_file(index);
                self.reload(index);
            }
            18..20 => {
                self.replace_file(index);
                self.restart(index, false);
            }
            20 => self.change_setting(),
            21..24 => {
                self.back_up_or_restore();
                at_once = None;
            }
            _ => at_once = at_once.filter(|_| !self.restart(index, choice == 27)),
        }
        if self.share_agreed_edits() {
            at_once = None;
        }
        let is_in_no_file = |name: &String| self.twins.iter().all(|twin| !twin.file.contains_key(name));
        let deleted = self.shared.iter().filter(|(name, rules)| rules.is_none() && is_in_no_file(name));
        self.forgotten.extend(deleted.map(|(name, _)| name.clone()));
        self.compare(at_once);
        self.await_group();
    }
}

#[test]
fn every_server_admits_the_logins_that_redis_admits() {
    for seed in seeds(2) {
        let mut run = Run::start(seed);
        (0..STEPS).for_each(|_| run.step());
        assert!(run.shared.len() >= 2, "the run has shared too few users:\n{}", run.steps.join("\n"));
    }
}

/// Sends an ACL command to each server of one kind.
fn change_users(ports: &[u16], line: &str) {
    for &port in ports {
        let mut reply = String::new();
        eventually("the change is decided", || {
            reply = query(port, &[line]);
            !reply.starts_with("TRYAGAIN")
        });
        assert!(reply == "OK" || reply.parse::<u32>().is_ok(), "{line}: {reply}");
    }
}

#[test]
fn no_migration_or_rollback_changes_a_login_silently() {
    for seed in seeds(1) {
        let mut rng = Rng::with_seed(seed);
        let fleet = Fleet::builder().data(Data::Stock).nodes(1).sentinels(1).extra(PATIENT_RAFT).start();
        fleet.write(fleet.data[0].port, &["CONFIG", "SET", "repl-diskless-sync-delay", "0"]);
        let new = [(); 2].map(|()| Process::vedette(&["--require-supervision", "yes"]));
        let servers = format!("{},{}", new[0].address(), new[1].address());
        let (mut serving, mut other) = (vec![fleet.data[0].port], vec![new[0].port, new[1].port]);
        let master_users = || {
            let mut master = None;
            eventually("there is a master", || {
                master = fleet.master();
                master.is_some()
            });
            let list = Wire::connect(master.unwrap()).line("ACL LIST");
            parse(list.as_array().unwrap().iter().map(|line| line.as_str().unwrap()))
        };
        for round in 0..SWITCHES {
            let command = match round % 2 {
                0 => ["migrate", GROUP, "--servers", &servers].to_vec(),
                _ => ["migrate", "rollback", GROUP].to_vec(),
            };
            // The first migration gives both kinds of servers the users that later rounds change.
            let name = format!("user-{round}");
            let line = match rng.u32(..4) {
                _ if round == 0 => {
                    let add = |number| format!("ACL SETUSER user-{number} on >first");
                    (1..SWITCHES).for_each(|number| change_users(&serving, &add(number)));
                    None
                }
                0 => Some(format!("ACL DELUSER {name}")),
                1 => Some(format!("ACL SETUSER {name} off")),
                2 => Some(format!("ACL SETUSER {name} resetpass >second")),
                _ => Some(format!("ACL SETUSER {name}-new on >first")),
            };
            line.iter().for_each(|line| change_users(&serving, line));
            let before = master_users();
            let (has_switched, output) = operate(&fleet, &command);
            let context = format!("seed {seed}, {line:?}, {command:?}: {output}");
            assert!(output.contains(if round == 0 { "user-1" } else { &name }), "{context}");
            if !has_switched {
                assert_eq!(master_users(), before, "{context}");
            }

            // A server that is not attached yet keeps ACL changes to itself.
            let lines = (1..SWITCHES).map(|number| format!("ACL SETUSER user-{number} on >first"));
            line.map_or_else(|| lines.collect(), |line| vec![line])
                .iter()
                .for_each(|it| change_users(&other, it));
            if !has_switched {
                // A busy machine can make a switchover give up.
                fleet.wait("the switchover succeeds", DEADLINE, || {
                    let (has_switched, output) = operate(&fleet, &command);
                    assert!(!output.contains("user-"), "{context}\n{output}");
                    has_switched
                });
            }
            std::mem::swap(&mut serving, &mut other);
            eventually("the other kind serves", || {
                fleet.master().is_some_and(|port| serving.contains(&port))
            });
            assert_eq!(master_users(), before, "{context}");
        }
    }
}
