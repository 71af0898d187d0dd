//! Feature levels below the minimum exist only in stored logs, so only the code that reads and migrates those names one.

use super::source::{files, without_tests};

const MIN_LEVEL: u16 = 10;
const FIRST_LEVEL: u16 = 5;
const READERS: [&str; 2] = ["src/sentinel/ledger/old_levels.rs", "src/sentinel/fleet/migrate.rs"];

/// Whether an old level follows closely on a word for it, in code, in a name or in a comment.
fn names_old_level(line: &str) -> bool {
    let line = line
        .replace("Level::", "")
        .to_lowercase()
        .replace("log_version", "level")
        .replace("log version", "level");
    let words =
        Vec::from_iter(line.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty()));
    let is_old = |word: &&str| word.parse().is_ok_and(|level| (FIRST_LEVEL..MIN_LEVEL).contains(&level));
    (0..words.len())
        .any(|at| matches!(words[at], "level" | "levels") && words[at + 1..].iter().take(2).any(is_old))
}

#[test]
fn only_the_readers_of_stored_logs_name_a_level_below_the_minimum() {
    let mut found = Vec::new();
    for file in files("src").iter().filter(|file| !file.is_tests() && !READERS.contains(&file.path.as_str()))
    {
        let text = without_tests(&file.text);
        let lines = (1..).zip(text.lines()).filter(|(_, line)| names_old_level(line));
        found.extend(lines.map(|(number, line)| format!("{}:{number}: {}", file.path, line.trim())));
    }
    assert!(found.is_empty(), "move these rules to {}:\n{}", READERS[0], found.join("\n"));
}

#[test]
fn old_levels_are_found_in_code_and_comments() {
    for line in [
        "const ZONES_LEVEL: u16 = 9;",
        "if ledger.feature_level() >= 8 {",
        "peer.log_version < 6",
        "/// From feature level 5 on.",
        "fn at_level_7()",
    ] {
        assert!(names_old_level(line), "{line}");
    }
    for line in ["const MIN_LEVEL: u16 = 10;", "const COMPRESSION_LEVEL: i32 = 1;", "Level::Info => 6,"] {
        assert!(!names_old_level(line), "{line}");
    }
}
