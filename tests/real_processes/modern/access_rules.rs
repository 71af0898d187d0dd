//! Database rules in ACLs, and ACL files written by other servers.

use super::clients::{error_of, info_number, texts};
use crate::support::Process;
use vedette::base::resp::Reply;

const NO_DATABASE: &str = "NOPERM No permissions to access database";

#[test]
fn database_rules_are_saved_only_for_restricted_users() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("users.acl");
    let restricted = "user two on nopass ~* &* db=1,2 +@all (~x resetchannels alldbs -@all +get)";
    std::fs::write(&path, format!("user default on nopass ~* &* alldbs +@all\n{restricted}\n")).unwrap();
    let server = Process::vedette(&["--aclfile", path.to_str().unwrap()]);
    let mut wire = server.connect();
    assert!(wire.line("ACL SAVE").is_ok());
    let saved = std::fs::read_to_string(&path).unwrap();
    assert_eq!(saved, format!("user default on nopass ~* &* +@all\n{restricted}\n"));
    assert!(!texts(&wire.line("ACL GETUSER default")).contains(&"databases".to_owned()));
    assert!(texts(&wire.line("ACL GETUSER two")).contains(&"db=1,2".to_owned()));
}

#[test]
fn rules_for_unsupported_commands_load_and_grant_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("users.acl");
    let few = "user few on nopass ~* &* -@all +@array +vadd +json.get +cluster|syncslots +hotkeys|get +get";
    let most = "user most on nopass ~* &* +@all -@search -hotkeys -client|import-source -stralgo -host: -set";
    std::fs::write(&path, format!("{few}\n{most}\n")).unwrap();
    let server = Process::vedette(&["--aclfile", path.to_str().unwrap()]);
    let mut wire = server.connect();
    assert_eq!(texts(&wire.line("ACL LIST"))[1..], [few, most]);
    for (request, is_allowed) in [
        ("few GET k", true),
        ("few SET k v", false),
        ("few CLUSTER INFO", false),
        ("most CLIENT ID", true),
        ("most SET k v", false),
    ] {
        assert_eq!(wire.line(&format!("ACL DRYRUN {request}")).is_ok(), is_allowed, "{request}");
    }
    for typo in ["-flushal", "-config.set", "-@arrays", "-client|nothing"] {
        assert!(
            error_of(&mut wire, &format!("ACL SETUSER few {typo}")).contains("Unknown command"),
            "{typo}"
        );
    }
    for request in ["HOTKEYS GET", "VADD k", "CLIENT IMPORT-SOURCE ON", "CLUSTER SYNCSLOTS x"] {
        let error = error_of(&mut wire, request);
        assert!(error.starts_with("ERR unknown ") && error.contains("does not support"), "{error}");
    }
}

#[test]
fn keys_cannot_leave_a_forbidden_database() {
    let server = Process::vedette(&[]);
    let (mut admin, mut user) = (server.connect(), server.connect());
    admin.line("SET secret 1");
    admin.line("ACL SETUSER u on nopass ~* +@all db=1");
    assert!(user.line("AUTH u x").is_ok());
    for request in ["MOVE secret 1", "COPY secret mine DB 1", "COPY secret mine"] {
        assert_eq!(error_of(&mut user, request), NO_DATABASE, "{request}");
    }
    user.line("SELECT 1");
    assert_eq!(error_of(&mut user, "COPY a b DB 1 DB 0"), NO_DATABASE);
    user.send(&["BLPOP", "queue", "0"]).unwrap();
    super::clients::await_blocked(&mut admin, 1);
    admin.line("ACL SETUSER u db=2");
    assert_eq!(user.next(), Some(Reply::Error(NO_DATABASE.to_owned())));
    assert_eq!(info_number(&mut admin, "acl_access_denied_db"), 4);
    let log = admin.line("ACL LOG 1");
    let entry = texts(&log.as_array().unwrap()[0]);
    assert_eq!(entry[2..8], ["reason", "database", "context", "toplevel", "object", "0"]);
}
