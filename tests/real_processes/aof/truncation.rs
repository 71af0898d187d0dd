//! Damage that must not pass for a truncation or for a valid file.

use super::last_increment;
use super::modified_fleet::entries;
use crate::support::{Process, eventually, vedette};
use std::fs;
use std::process::Command;

const SET: &str = "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n";

#[test]
fn check_tells_damage_from_a_truncation() {
    let dir = tempfile::tempdir().unwrap();
    let (file, oversized) = (dir.path().join("single.aof"), SET.replace("$1\r\nv", "$9999\r\nv"));
    for (tail, expected) in [
        (format!("{oversized}{SET}"), "damaged at byte 27: a length exceeds"),
        (format!("#B:38\r\n{oversized}#P:1:0\r\n"), "a length exceeds"),
        ("*3\r\n$3\r\nSET\r\n$2\r\n*3\r\n$5\r\nva".to_owned(), "ends in the middle"),
        ("*2\r\n$3\r\nSET\r\n$1\r\nk\r\n".to_owned(), "wrong number of arguments"),
        ("*1\r\n$8\r\nSHUTDOWN\r\n".to_owned(), "unsupported command"),
    ] {
        fs::write(&file, format!("{SET}{tail}")).unwrap();
        let output = Command::new(vedette()).arg("check-aof").arg(&file).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.code() == Some(1) && text.contains(expected), "{tail:?}: {text}");
    }
}

#[test]
fn the_commands_of_an_unfinished_transaction_are_kept() {
    let mut server = Process::vedette(&["--appendonly", "yes"]);
    server.kill();
    let (file, tail) = (last_increment(&server), format!("*1\r\n$5\r\nMULTI\r\n{SET}{SET}"));
    fs::write(&file, format!("{SET}{tail}")).unwrap();
    server.restart();
    eventually("the file is truncated", || fs::read_to_string(&file).unwrap() == SET);
    assert_eq!(fs::read_to_string(&entries(server.dir().to_owned(), "truncated-")[0]).unwrap(), tail);
}
