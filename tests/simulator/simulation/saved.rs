//! A world in a file: a schedule, or the line `# world: KIND SEED` for a kind of world that has no schedules. Beside a
//! schedule, that line says which fixed seed of a sweep it came from.

use super::Outcome;
use super::kinds::{self, WorldKind};
use super::schedule::{self, Fault, Plan};
use super::seeds::FIXED_SEEDS_END;
use super::sweep::run_catching_panics;
use std::path::{Path, PathBuf};

pub struct SavedWorld {
    pub path: PathBuf,
    text: String,
    pub origin: Option<(WorldKind, u64)>,
    pub schedule: Option<(Plan, Vec<Fault>)>,
}

impl SavedWorld {
    pub fn read(path: &Path) -> Self {
        let text = std::fs::read_to_string(path).map_err(|error| error.to_string());
        text.and_then(|text| SavedWorld::parse(path, text))
            .unwrap_or_else(|reason| panic!("{}: {reason}", path.display()))
    }

    /// The `.schedule` files of a folder in the repository, by name.
    pub fn read_folder(folder: &str) -> Vec<Self> {
        let entries = std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder));
        let entries = entries.unwrap_or_else(|error| panic!("{folder}: {error}"));
        let mut paths = Vec::from_iter(entries.map(|entry| entry.expect("the folder can be read").path()));
        paths.retain(|path| path.extension().is_some_and(|extension| extension == "schedule"));
        paths.sort();
        paths.iter().map(|path| SavedWorld::read(path)).collect()
    }

    pub fn parse(path: &Path, text: String) -> Result<Self, String> {
        let has_plan = text.lines().any(|line| line.starts_with("plan "));
        let schedule = has_plan.then(|| schedule::read(&text)).transpose()?;
        let mut world = SavedWorld { path: path.to_owned(), text, origin: None, schedule };
        world.origin = world.field("world").map(parse_origin).transpose()?;
        if world.origin.is_none() && !has_plan {
            return Err("it has neither a `plan` line nor `# world: KIND SEED`".to_owned());
        }
        Ok(world)
    }

    /// The rest of the comment line `# NAME: `.
    pub fn field(&self, name: &str) -> Option<&str> {
        let prefix = format!("# {name}: ");
        self.text.lines().find_map(|line| line.strip_prefix(&prefix)).map(str::trim)
    }

    pub fn run(&self) -> Outcome {
        match (&self.schedule, self.origin) {
            (Some((plan, faults)), _) => run_catching_panics(plan, faults.clone()),
            (None, Some((kind, seed))) => kind.run(seed),
            (None, None) => unreachable!("`parse` requires one of them"),
        }
    }
}

fn parse_origin(text: &str) -> Result<(WorldKind, u64), String> {
    let parsed = text.split_once(' ').and_then(|(name, seed)| Some((name, seed.parse().ok()?)));
    let (name, seed) = parsed.ok_or_else(|| format!("`# world: {text}`: expected KIND SEED"))?;
    Ok((kinds::find(name)?, seed))
}

/// The text of a file for this seed.
pub fn write(kind: &WorldKind, seed: u64) -> String {
    let origin = format!("# world: {} {seed}\n", kind.name);
    match kind.schedule(seed).map(|(plan, faults)| schedule::write(&plan, &faults)) {
        Some(schedule) if seed >= FIXED_SEEDS_END => schedule,
        schedule => origin + &schedule.unwrap_or_default(),
    }
}
