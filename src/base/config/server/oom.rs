//! `oom-score-adj`: how likely the kernel's OOM killer is to choose this process.

use super::directives::{Directive, live};
use super::values::choice;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OomConfig {
    pub mode: OomMode,
    /// Scores for a master, a replica and a snapshot child process. The last is unused because Vedette does
    /// not fork.
    pub values: [i32; 3],
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OomMode {
    /// The score stays as it was when the process started.
    Untouched,
    /// Values are added to the initial score.
    Relative,
    Absolute,
}

impl Default for OomConfig {
    fn default() -> Self {
        OomConfig { mode: OomMode::Untouched, values: [0, 200, 800] }
    }
}

impl OomConfig {
    /// The score to apply to a process that started with the score `initial`.
    pub(crate) fn score(&self, is_replica: bool, initial: i32) -> i32 {
        let value = self.values[usize::from(is_replica)];
        match self.mode {
            OomMode::Untouched => initial,
            OomMode::Relative => (initial + value).clamp(-1000, 1000),
            OomMode::Absolute => value.clamp(-1000, 1000),
        }
    }
}

fn set_values(args: &[String]) -> Result<[i32; 3], String> {
    const RANGE: &str = "Invalid oom-score-adj-values, elements must be between -2000 and 2000.";
    let args: Vec<&str> = args.iter().flat_map(|word| word.split_whitespace()).collect();
    let [master, replica, child] = args[..] else { return Err("wrong number of arguments".into()) };
    let mut values = [0; 3];
    for (value, word) in values.iter_mut().zip([master, replica, child]) {
        *value = word.parse().ok().filter(|value| (-2000..=2000).contains(value)).ok_or(RANGE)?;
    }
    Ok(values)
}

pub(super) const ROWS: &[Directive] = &[
    live(
        "oom-score-adj",
        |c| {
            let name = match c.stock.oom.mode {
                OomMode::Untouched => "no",
                OomMode::Relative => "yes",
                OomMode::Absolute => "absolute",
            };
            name.into()
        },
        |c, w| {
            c.stock.oom.mode = match choice(w, &["no", "yes", "relative", "absolute"])?.as_str() {
                "no" => OomMode::Untouched,
                "absolute" => OomMode::Absolute,
                _ => OomMode::Relative,
            };
            Ok(())
        },
    ),
    live(
        "oom-score-adj-values",
        |c| c.stock.oom.values.map(|value| value.to_string()).join(" "),
        |c, w| set_values(w).map(|v| c.stock.oom.values = v),
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_score_follows_the_role_and_stays_in_the_kernels_range() {
        let of = |mode, values| OomConfig { mode, values };
        assert_eq!(of(OomMode::Untouched, [5, 6, 7]).score(true, 100), 100);
        assert_eq!(of(OomMode::Relative, [5, 6, 7]).score(false, 100), 105);
        assert_eq!(of(OomMode::Relative, [5, 950, 7]).score(true, 100), 1000);
        assert_eq!(of(OomMode::Absolute, [-2000, 6, 7]).score(false, 100), -1000);
    }
}
