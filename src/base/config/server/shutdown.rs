//! Shutdown settings: how long to wait for replicas, and the SHUTDOWN options applied on SIGINT and SIGTERM.

use super::directives::{Directive, live};
use super::values::number;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShutdownConfig {
    /// How long to wait for replicas; 0: do not wait.
    pub timeout_s: u64,
    pub on_interrupt: ShutdownOptions,
    pub on_terminate: ShutdownOptions,
}

impl Default for ShutdownConfig {
    fn default() -> Self {
        ShutdownConfig {
            timeout_s: 10,
            on_interrupt: ShutdownOptions::default(),
            on_terminate: ShutdownOptions::default(),
        }
    }
}

const SIGNAL_OPTIONS: [&str; 7] = ["default", "save", "nosave", "now", "force", "safe", "failover"];

/// The options of the SHUTDOWN command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShutdownOptions {
    /// `None`: save only if save points are configured.
    pub save: Option<bool>,
    /// Do not wait for replicas.
    pub now: bool,
    /// Exit even if saving fails.
    pub force: bool,
    /// Do not exit as a cluster master that owns slots, unless `force` is set.
    pub safe: bool,
    /// Ask the sentinels for a switchover even with `now`.
    pub failover: bool,
}

impl ShutdownOptions {
    fn parse(args: &[String]) -> Result<ShutdownOptions, String> {
        let mut all = ShutdownOptions::default();
        let tokens: Vec<String> =
            args.iter().flat_map(|word| word.split_whitespace()).map(str::to_ascii_lowercase).collect();
        let known = |word: &String| SIGNAL_OPTIONS.contains(&word.as_str());
        if tokens.is_empty() || !tokens.iter().all(known) {
            return Err(format!("argument(s) must be one of the following: {}", SIGNAL_OPTIONS.join(", ")));
        }
        for word in &tokens {
            match word.as_str() {
                "save" | "nosave" if all.save.is_some_and(|save| save != (word == "save")) => {
                    return Err("shutdown options SAVE and NOSAVE can't be used simultaneously".into());
                }
                "save" => all.save = Some(true),
                "nosave" => all.save = Some(false),
                "now" => all.now = true,
                "force" => all.force = true,
                "safe" => all.safe = true,
                "failover" => all.failover = true,
                _ => {}
            }
        }
        Ok(all)
    }

    fn text(self) -> String {
        let mut args = match self.save {
            None => Vec::new(),
            Some(save) => vec![if save { "save" } else { "nosave" }],
        };
        args.extend(self.now.then_some("now"));
        args.extend(self.force.then_some("force"));
        args.extend(self.safe.then_some("safe"));
        args.extend(self.failover.then_some("failover"));
        if args.is_empty() { "default".into() } else { args.join(" ") }
    }
}

pub(super) const ROWS: &[Directive] = &[
    live(
        "shutdown-timeout",
        |c| c.ending.timeout_s.to_string(),
        |c, w| number(w, 0, i64::from(i32::MAX)).map(|v| c.ending.timeout_s = v as u64),
    ),
    live(
        "shutdown-on-sigint",
        |c| c.ending.on_interrupt.text(),
        |c, w| ShutdownOptions::parse(w).map(|v| c.ending.on_interrupt = v),
    ),
    live(
        "shutdown-on-sigterm",
        |c| c.ending.on_terminate.text(),
        |c, w| ShutdownOptions::parse(w).map(|v| c.ending.on_terminate = v),
    ),
];
