//! Fuzzes every parser with the files in `corpus/<target>` and seeded mutations of them. Inputs that caused a
//! failure stay in the corpus.
//!
//! Checks for panics, excess memory, empty errors and target-specific properties. `VEDETTE_FUZZ_SECONDS=600
//! tests/run fuzz::` runs each target longer.

mod archive;
mod archive_commands;
mod archive_timeline;
mod attached_links;
mod backups;
mod certificates;
mod cluster_commands;
mod cluster_nodes;
mod long_text;
mod messages;
mod mutate;
mod proxy;
mod restore;
mod server_stats;
mod shared_records;
mod shared_state;
mod shared_users;
mod slot_map;
mod slot_moves;
mod state_records;
mod supervision;
mod targets;
mod unit_files;
mod user_lists;
mod variables;
mod verify;

use crate::support::peak;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use vedette::base::stdx::Rng;

type Verdict = Result<(), String>;

struct Target {
    name: &'static str,
    /// Mutations per corpus file in a normal run.
    mutations: u64,
    memory_max: u64,
    /// Checks one input, using the RNG for any random choices.
    judge: fn(&[u8], &mut Rng) -> Verdict,
}

fn folder(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/quick/fuzz/corpus").join(name)
}

fn corpus(name: &str) -> Vec<(String, Vec<u8>)> {
    let files =
        std::fs::read_dir(folder(name)).unwrap_or_else(|error| panic!("no corpus of {name}: {error}"));
    let mut files: Vec<PathBuf> = files.map(|entry| entry.unwrap().path()).collect();
    files.sort();
    assert!(!files.is_empty(), "the corpus of {name} is empty");
    let read = |path: PathBuf| {
        (path.file_name().unwrap().to_string_lossy().into_owned(), std::fs::read(&path).unwrap())
    };
    files.into_iter().map(read).collect()
}

impl Target {
    fn run(&self) {
        let files = corpus(self.name);
        for (name, bytes) in &files {
            self.check(name, 0, bytes);
        }
        let long = std::env::var("VEDETTE_FUZZ_SECONDS").ok().and_then(|seconds| seconds.parse().ok());
        let until = long.map(|seconds| Instant::now() + Duration::from_secs(seconds));
        let mut seed = 1;
        while until.map_or(seed <= self.mutations, |until| Instant::now() < until) {
            for (name, bytes) in &files {
                let mut rng = Rng::with_seed(seed);
                let other = &files[rng.usize(..files.len())].1;
                self.check(name, seed, &mutate::mutate(&mut rng, bytes, other));
            }
            seed += 1;
        }
    }

    fn check(&self, file: &str, seed: u64, input: &[u8]) {
        let mut rng = Rng::with_seed(seed);
        let run_check = || catch_unwind(AssertUnwindSafe(|| (self.judge)(input, &mut rng)));
        let (verdict, held) = peak::of(run_check);
        let failure = match verdict {
            Err(_) => "it panicked".to_owned(),
            Ok(Err(what)) => what,
            Ok(Ok(())) if held > self.memory_max => format!("it held {held} bytes"),
            Ok(Ok(())) => return,
        };
        let kept = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("fuzz-{}-{file}-{seed}", self.name));
        std::fs::write(&kept, input).unwrap();
        panic!(
            "{} of {file} with seed {seed}: {failure}; fix the bug and move {} into {}",
            self.name,
            kept.display(),
            folder(self.name).display()
        );
    }
}
