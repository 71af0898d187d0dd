//! The command line. Options that the standard harness also has keep its names.

use crate::targets::Target;
use std::num::NonZeroUsize;

/// Runs Vedette's tests. Without names, `tests/run` runs all, and `cargo test` only `unit` and `quick`. With
/// `cargo test`, write the options after `--`.
#[derive(clap::Parser)]
#[command(bin_name = "tests/run", args_override_self = true)]
pub(crate) struct Options {
    /// Run only the tests whose full name contains one of these
    pub(crate) names: Vec<String>,
    /// Run only these test binaries
    #[arg(long, value_delimiter = ',', value_name = "TARGET")]
    pub(crate) only: Vec<Target>,
    /// Leave out the tests whose full name contains this
    #[arg(long, value_name = "NAME")]
    skip: Vec<String>,
    /// Match whole names
    #[arg(long)]
    exact: bool,
    /// Include the simulator's long sweeps, or in a plain `cargo test` its three slowest tests
    #[arg(long)]
    pub(crate) sweeps: bool,
    /// Run the tools that are marked #[ignore] instead of the tests
    #[arg(long)]
    pub(crate) ignored: bool,
    /// Print the names without running the tests
    #[arg(long)]
    pub(crate) list: bool,
    /// Install what the chosen tests lack; tests/run passes this
    #[arg(long)]
    pub(crate) install: bool,
    /// Build with the settings in this file; tests/run passes this
    #[arg(long, value_name = "FILE")]
    pub(crate) cargo_config: Option<String>,
    /// Fail if a test lacks a program or a right
    #[arg(long)]
    pub(crate) require_all: bool,
    /// Kill and fail a test that takes longer
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    pub(crate) deadline: u64,
    /// The number of tests that run at once [default: up to three per core]
    #[arg(long, value_name = "COUNT", env = "RUST_TEST_THREADS")]
    pub(crate) test_threads: Option<NonZeroUsize>,
    /// Show the output of tests while they run
    #[arg(long, aliases = ["no-capture", "show-output"])]
    pub(crate) nocapture: bool,
    /// Print the CPU time of each test binary, and of the most expensive tests
    #[arg(long)]
    pub(crate) costs: bool,
    /// Print no line for a test that passes
    #[arg(long, short)]
    pub(crate) quiet: bool,
    /// Accepted for tools that pass it; the output has no colour
    #[arg(long, hide = true)]
    color: Option<String>,
}

impl Options {
    /// Whether this is a plain `cargo test`, which must end soon on the unoptimized build and need no other program.
    pub(crate) fn is_first_tier(&self) -> bool {
        self.cargo_config.is_none() && self.names.is_empty() && self.only.is_empty()
    }

    pub(crate) fn selects(&self, test: &str) -> bool {
        let matches = |name: &String| if self.exact { test == name } else { test.contains(name) };
        (self.names.is_empty() || self.names.iter().any(matches)) && !self.skip.iter().any(matches)
    }
}
