//! Tests of ACL rule parsing, evaluation and formatting.

use super::*;

fn user(rules: &str) -> User {
    let mut acl = Acl::default();
    acl.define([format!("u {rules}").as_str()]).unwrap();
    acl.user("u").unwrap().clone()
}

/// Checks a command line against the user's rules. `None` means allowed.
fn denied(user: &User, line: &str) -> Option<Denied> {
    let argv: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let keys: Vec<usize> = match argv[0] {
        b"get" | b"set" | b"incr" | b"lpush" | b"bitfield" => vec![1],
        b"copy" | b"sinterstore" | b"mget" => (1..argv.len()).collect(),
        _ => Vec::new(),
    };
    user.denies(catalogue::of_request(&argv), &argv, &keys)
}

#[test]
fn commands_are_allowed_by_name_category_and_subcommand() {
    let one = user("on nopass ~* -@all +@read -mget +config|get +select|0 +client");
    for allowed in ["get a", "config get x", "select 0", "client kill x", "client id"] {
        assert_eq!(denied(&one, allowed), None, "{allowed}");
    }
    for refused in ["set a 1", "mget a", "config set x 1", "select 1", "config", "acl list", "nothing"] {
        assert_eq!(denied(&one, refused), Some(Denied::Command), "{refused}");
    }
    let all = user("~* +@all -@dangerous +info");
    assert_eq!(denied(&all, "info"), None);
    assert_eq!(denied(&all, "keys *"), Some(Denied::Command));
}

#[test]
fn key_access_follows_patterns_and_selectors() {
    let one = user("+@all %R~in:* %W~out:* ~both:* (+get ~extra)");
    for allowed in [
        "get in:1",
        "lpush out:1 x",
        "set out:1 x",
        "set both:1 x get",
        "copy in:1 out:1",
        "sinterstore out:1 in:1 in:2",
        "get extra",
        "bitfield in:1",
        "bitfield in:1 overflow sat GET u8 0 get u8 8",
        "bitfield both:1 get u8 0 set u8 0 1",
    ] {
        assert_eq!(denied(&one, allowed), None, "{allowed}");
    }
    for (refused, at) in [
        ("lpush in:1 x", 1),
        ("get out:1", 1),
        ("copy in:1 in:2", 2),
        ("sinterstore out:1 in:1 out:2", 3),
        ("set extra 1", 1),
        ("set out:1 x get", 1),
        ("bitfield in:1 get u8 0 set u8 0 1", 1),
        ("bitfield in:1 get u8", 1),
        ("bitfield out:1 get u8 0", 1),
    ] {
        assert_eq!(denied(&one, refused), Some(Denied::Key(at)), "{refused}");
    }
}

#[test]
fn channels_match_globs_and_patterns_match_literally() {
    let one = user("+@all &news:* &exact");
    assert_eq!(denied(&one, "subscribe news:1 exact"), None);
    assert_eq!(denied(&one, "subscribe news:1 other"), Some(Denied::Channel(2)));
    assert_eq!(denied(&one, "psubscribe news:*"), None);
    assert_eq!(denied(&one, "psubscribe news:1*"), Some(Denied::Channel(1)));
    assert_eq!(denied(&one, "publish other x"), Some(Denied::Channel(1)));
}

#[test]
fn rules_round_trip_through_text() {
    for rules in [
        "off resetchannels -@all",
        "on nopass ~* &* +@all",
        "on ~a %R~b %W~c resetchannels &d -@all +@read +config|get -mget (~x resetchannels -@all +set)",
        "off skip-sanitize-payload resetchannels +@all -@dangerous -config",
    ] {
        assert_eq!(user(rules).text(), format!("user u {rules}"));
    }
    let one = user("on >secret");
    assert!(one.accepts(b"secret") && !one.accepts(b"Secret"));
    assert_eq!(user(one.text().strip_prefix("user u ").unwrap()), one, "hashes are enough");
    assert!(!format!("{one:?}").contains("secret"));
    assert!(!user("off >secret").accepts(b"secret"), "off");
    assert!(!user("on").accepts(b""), "no password is not nopass");
}

#[test]
fn acl_file_loads_atomically() {
    let mut acl = Acl::default();
    acl.load("# team\nuser default off\nuser ann on >a ~* +@all\n", "users.acl").unwrap();
    assert!(acl.default_needs_password());
    let text = acl.text();
    for (bad, expected) in [
        ("user x +nothing", "users.acl:1: user 'x': Error in rule '+nothing': Unknown command"),
        ("user a on\nuser a off", "users.acl:2: duplicate user 'a'"),
        ("ann on", "users.acl:1: line should start with user"),
        ("user x on >hunter2 ~a (+get", "Unmatched parenthesis"),
        ("user x <hunter2", "does not exist"),
    ] {
        let error = acl.load(bad, "users.acl").unwrap_err();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        assert_eq!(acl.text(), text, "nothing changed");
    }
    let mut again = Acl::default();
    again.load(&text, "f").unwrap();
    assert_eq!(again.text(), text);
}

#[test]
fn only_the_latest_forms_show_rules_without_effect() {
    for (rules, written, effective) in [
        ("+@hash -@geo +hget", "-@all +@hash -@geo +hget", "-@all +@hash"),
        ("+@all -get +get", "+@all +get", "+@all"),
        ("+@read +get +@read", "-@all +get +@read", "-@all +get +@read"),
        ("-@geo +@all", "+@all", "+@all"),
    ] {
        let one = user(rules);
        assert!(one.text_in(true).ends_with(written) && one.text().ends_with(effective), "{rules}");
        assert_eq!(user(&one.root().written_text()), one, "{rules}");
        assert_eq!(user(effective).full_text(), one.full_text(), "{rules}");
    }
}

#[test]
fn an_empty_rule_is_ignored() {
    let mut acl = Acl::default();
    acl.set_user("u", &["on", "", "+get"].map(Vec::from)).unwrap();
    assert_eq!(acl.user("u"), Some(&user("on +get")));
}

#[test]
fn a_password_does_not_become_the_name_of_a_user() {
    let (mut acl, hash) = (Acl::default(), "ab".repeat(32));
    for name in [">secret", "<secret", &format!("#{hash}"), &format!("!{hash}")] {
        let refusal = acl.set_user(name, &[b"on".to_vec()]).unwrap_err();
        assert_eq!(refusal, "The user name is missing: write it before the password");
        assert!(acl.user(name).is_none());
        acl.set_user(name, &[b"reset".to_vec()]).unwrap();
        acl.set_user(name, &[b"off".to_vec()]).unwrap();
    }
    acl.set_user("#support", &[b"on".to_vec()]).unwrap();
}
