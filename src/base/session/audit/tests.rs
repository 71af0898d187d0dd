//! Tests of the audit line. The commands and directives come from the tables of the product.

use super::*;
use crate::base::config::server::directives::DIRECTIVES;

fn logged(request: &str) -> Option<String> {
    let argv = Vec::from_iter(request.split(' ').map(str::as_bytes));
    let line = line("ann", "10.0.0.7:5", &argv)?;
    Some(line.strip_prefix("audit: user=ann address=10.0.0.7:5 command=").expect(&line).to_owned())
}

#[test]
fn every_administrative_command_has_exactly_one_rule() {
    let is_administrative = |&(index, entry): &(usize, &catalogue::Entry)| {
        let has_keys = catalogue::command(index).is_some_and(|row| !row.key_specs.is_empty());
        rules::is_administrative(entry.categories, has_keys)
    };
    let entries = catalogue::entries().iter().enumerate();
    let commands = Vec::from_iter(entries.filter(is_administrative).map(|(_, entry)| entry.name));
    let lists = rules::LOGGED.iter().map(|(_, names)| *names).chain([rules::EXEMPT]);
    let listed = Vec::from_iter(lists.flat_map(|names| names.split(' ')));
    let without_rule = Vec::from_iter(commands.iter().filter(|name| !listed.contains(name)));
    let unknown = Vec::from_iter(listed.iter().filter(|name| !commands.contains(name)));
    assert_eq!((without_rule, unknown), (vec![], vec![]), "add each command to LOGGED or EXEMPT");
    assert_eq!(listed.len(), commands.len(), "a command has two rules");
}

#[test]
fn every_logged_command_gives_a_line_and_passes_the_check_of_dispatch() {
    for name in rules::LOGGED.iter().flat_map(|(_, names)| names.split(' ')) {
        let words = name.replace('|', " ");
        let line = logged(&format!("{words} x")).expect(name);
        assert!(line.starts_with(&words.to_uppercase()), "{line}");
        let container = name.split('|').next().and_then(catalogue::find).and_then(catalogue::command);
        assert!(container.map_or(name.starts_with("sentinel|"), covers), "{name}");
    }
    for name in rules::EXEMPT.split(' ') {
        assert_eq!(logged(&format!("{} x", name.replace('|', " "))), None, "{name}");
    }
}

#[test]
fn commands_of_applications_need_no_lookup() {
    for command in crate::all_commands() {
        let is_frequent =
            ["client", "eval", "exec", "hello", "ping", "replconf", "role"].contains(&command.spec.name);
        assert!(
            !(covers(command) && (is_frequent || !command.key_specs.is_empty())),
            "{}",
            command.spec.name
        );
    }
}

#[test]
fn new_command_is_logged_without_arguments() {
    let shown = rules::find("new", crate::base::resp::command::acl::ADMIN, false).unwrap();
    assert_eq!(arguments(shown, &[b"secret"]), Some(Vec::new()));
}

#[test]
fn secrets_are_redacted() {
    for (request, expected) in [
        ("acl setuser app on >s <s ~a:* +get", "ACL SETUSER app on (redacted) (redacted) ~a:* +get"),
        ("ACL SETUSER >s on", "ACL SETUSER (redacted) on"),
        ("ACL SETUSER app s (~a +set) (>s)", "ACL SETUSER app (redacted) (~a +set) (redacted)"),
        (&format!("ACL SETUSER app #{0} !{0}", "a".repeat(64)), "ACL SETUSER app (redacted) (redacted)"),
        (
            "CONFIG SET maxmemory 1gb REQUIREPASS s hz 5",
            "CONFIG SET maxmemory 1gb REQUIREPASS (redacted) hz 5",
        ),
        (
            "SENTINEL SET m rename-command config s auth-pass s quorum 2",
            "SENTINEL SET m rename-command (redacted) (redacted) auth-pass (redacted) quorum 2",
        ),
        ("SENTINEL CONFIG SET sentinel-pass s", "SENTINEL CONFIG SET sentinel-pass (redacted)"),
        ("SENTINEL PAUSE m REASON https://h/s", "SENTINEL PAUSE m REASON (redacted)"),
        ("SENTINEL ARCHIVE FORGET m s3://s", "SENTINEL ARCHIVE FORGET m ..."),
        ("VEDETTE SETSHARED m s", "VEDETTE SETSHARED m ..."),
    ] {
        assert_eq!(logged(request).as_deref(), Some(expected));
    }
}

#[test]
fn no_directive_that_takes_a_password_shows_its_value() {
    let names = DIRECTIVES.iter().flat_map(|row| [Some(row.name), row.alias]).flatten();
    let passwords = Vec::from_iter(names.filter(|name| name.ends_with("pass") || name.ends_with("auth")));
    assert!(passwords.contains(&"masterauth"), "{passwords:?}");
    for name in passwords {
        for command in ["CONFIG SET", "SENTINEL SHARED SET m"] {
            assert_eq!(logged(&format!("{command} {name} s")), Some(format!("{command} {name} (redacted)")));
        }
    }
}

#[test]
fn periodic_reports_are_not_logged() {
    assert_eq!(logged("SENTINEL ARCHIVE report m"), None);
    assert_eq!(logged("SENTINEL RESTORE RENEW m 1"), None);
    assert_eq!(logged("SENTINEL RESTORE COMMIT m 1").as_deref(), Some("SENTINEL RESTORE COMMIT m ..."));
}

#[test]
fn line_is_bounded_and_cannot_be_forged() {
    let forged = line("a address=b", "c", &[b"ACL", b"DELUSER", b"x\naudit: \"", b""]).unwrap();
    assert_eq!(forged, r#"audit: user="a address=b" address=c command=ACL DELUSER "x\naudit: \"" """#);
    let long = logged(&format!("ACL DELUSER{}", format!(" {}", "x".repeat(1000)).repeat(1000))).unwrap();
    assert!(long.len() < 7000 && long.ends_with("x... ..."), "{}", long.len());
}
