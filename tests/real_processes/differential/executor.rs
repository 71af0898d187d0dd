//! Runs command handlers directly on a keyspace, without a server.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};
use vedette::base::resp::{Protocol, Writer};
use vedette::base::stdx::Rng;
use vedette::base::stdx::time::{Instant, Now, Wall};
use vedette::data::commands::{self, CommandContext, CommandError, DataCommand, Effects, Propagate};
use vedette::data::store::{Keyspace, Value};

pub struct Executor {
    keyspace: Keyspace,
    rng: Rng,
    effects: Effects,
    db: usize,
    is_replica: bool,
    pub has_latest_forms: bool,
    /// Replaces the wall clock.
    pub frozen_ms: Option<u64>,
    by_name: BTreeMap<&'static str, DataCommand>,
    propagated: Vec<Vec<Vec<u8>>>,
}

pub fn wall_clock_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

impl Executor {
    pub fn new(seed: u64) -> Self {
        let rows = commands::families().iter().flat_map(|family| family.iter());
        Executor {
            keyspace: Keyspace::new(seed),
            rng: Rng::with_seed(seed),
            effects: Effects::default(),
            db: 0,
            is_replica: false,
            has_latest_forms: false,
            frozen_ms: None,
            by_name: rows.map(|row| (row.spec.name, *row)).collect(),
            propagated: Vec::new(),
        }
    }

    /// An executor for the commands that another one propagates.
    pub fn replica(seed: u64) -> Self {
        Executor { is_replica: true, ..Executor::new(seed) }
    }

    /// Runs one command and returns the encoded reply.
    pub fn execute(&mut self, argv: &[Vec<u8>], protocol: Protocol) -> Vec<u8> {
        let mut out = Vec::new();
        let mut reply = Writer::new(&mut out, protocol);
        reply.set_latest_forms(self.has_latest_forms);
        let now_ms = self.frozen_ms.unwrap_or_else(wall_clock_ms);
        let args: Vec<&[u8]> = argv.iter().map(Vec::as_slice).collect();
        let name = String::from_utf8_lossy(args[0]).to_ascii_lowercase();
        let Some(command) = self.by_name.get(name.as_str()) else {
            panic!("the generator asked for an unknown command {name}");
        };
        if !command.spec.arity.accepts(args.len()) {
            reply.error(&CommandError::Arity(name).to_string());
            return out;
        }
        self.effects.clear();
        let mut context = CommandContext {
            now: Now { mono: Instant::from_millis(now_ms), wall: Wall(now_ms) },
            keyspace: &mut self.keyspace,
            db: self.db,
            rng: &mut self.rng,
            effects: &mut self.effects,
            keep_expired: self.is_replica,
            obeys: self.is_replica,
            no_touch: false,
            string_bytes_max: 512 << 20,
            in_script: false,
        };
        if let Err(error) = (command.handler)(&mut context, &args, &mut reply) {
            reply.truncate(0);
            reply.error(&error.to_string());
            assert_eq!(self.effects.dirty, 0, "an error that changed data: {name}");
        }
        for (_, key) in self.effects.expired.drain(..) {
            self.propagated.push(vec![b"DEL".to_vec(), key.into()]);
        }
        for expired in self.effects.expired_fields.drain(..) {
            let names = expired.names.iter().map(|name| name.to_vec());
            self.propagated.push([b"HDEL".to_vec(), expired.key.into()].into_iter().chain(names).collect());
        }
        if self.effects.dirty > 0 {
            match std::mem::take(&mut self.effects.propagate) {
                Propagate::AsGiven => self.propagated.push(argv.to_vec()),
                Propagate::Nothing => {}
                Propagate::Rewritten(commands) => self.propagated.extend(commands),
            }
        }
        out
    }

    pub fn is_write(&self, argv: &[Vec<u8>]) -> bool {
        let name = String::from_utf8_lossy(&argv[0]).to_ascii_lowercase();
        self.by_name[name.as_str()].spec.has(vedette::base::resp::spec::WRITE)
    }

    /// Returns the commands propagated since the last call.
    pub fn take_propagated(&mut self) -> Vec<Vec<Vec<u8>>> {
        std::mem::take(&mut self.propagated)
    }

    /// Describes the first key of database 0 that differs on `replica`.
    pub fn difference_from(&self, replica: &Executor) -> Option<String> {
        let (here, there) = (self.dump(), replica.dump());
        let key = here.keys().chain(there.keys()).find(|key| here.get(*key) != there.get(*key))?;
        Some(format!("{} is {:?}, on a replica {:?}", key.escape_ascii(), here.get(key), there.get(key)))
    }

    /// Returns the contents of database 0 in a comparable form.
    pub fn dump(&self) -> BTreeMap<Vec<u8>, (String, Option<u64>)> {
        let shown = |value: &Value| match value {
            Value::Set(set) => format!("{:?}", set.iter().collect::<std::collections::BTreeSet<_>>()),
            Value::Hash(hash) => format!(
                "{:?}",
                hash.iter()
                    .map(|(f, v)| (f.to_vec(), (v.to_vec(), hash.expiry(&f))))
                    .collect::<BTreeMap<_, _>>()
            ),
            Value::Str(string) => string.to_vec().escape_ascii().to_string(),
            other => format!("{other:?}"),
        };
        let entries = self.keyspace.iter(0);
        entries.map(|e| (e.key().to_vec(), (shown(e.value()), e.expire_at_ms()))).collect()
    }
}
