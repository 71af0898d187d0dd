//! `vedette archive drill`: its verdicts, its reports, and that it leaves nothing behind.

use super::Destination;
use crate::backup::data::{KEYS, contents, fill, run};
use crate::support::fleet::{Fleet, GROUP};
use crate::support::{Ended, Wire, fleet_port_base};
use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::io::{BufRead, BufReader};

#[test]
fn drill_scores_the_archive_and_cleans_up() {
    let fleet =
        Fleet::builder().nodes(1).sentinels(1).down_after_ms(10_000).directive("databases", "32").start();
    let (archive, master, sentinel) = (Destination::directory(), fleet.data[0].port, fleet.sentinels[0].port);
    fleet.write(master, &["DEL", "ready"]);
    fill(master, true);
    let mut archiver = archive.archiver(GROUP, sentinel, &[]);
    archive.await_archived(&archiver);
    let with_one_database = super::now();
    archive.await_archived(&archiver);
    run(&mut Wire::connect(master), &["SELECT 20", "SET elsewhere 1"]);
    archive.await_archived(&archiver);
    archiver.kill();
    fleet.write(master, &["SET", "not-archived", "1"]);
    let live_data = contents(&[master], &[0, 20]);

    let port = fleet_port_base();
    let start = |flags: &str| {
        let mut command = archive.command(&format!("archive drill URL --port-base {port} {flags}"));
        command.env("VEDETTE_SENTINEL", format!("127.0.0.1:{sentinel}")).spawn().unwrap()
    };
    let finish = |child, code: i32, text: &str| {
        let ended = Ended::of(child);
        assert!(ended.code == Some(code) && ended.stdout.contains(text), "{ended:?}");
        assert!(Wire::try_connect(port).is_none(), "the temporary fleet still runs");
        assert!(fs::read_dir(archive.scratch()).unwrap().all(|entry| entry.unwrap().path().is_file()));
        ended
    };
    let report = |name: &str| fs::read_to_string(archive.scratch().join(name)).unwrap();

    let card = &finish(start("--json --slo-age 1h --html card.html"), 0, "same-data").json()[0];
    assert_eq!((&card["verdict"], &card["keys"]), (&"passed".into(), &(KEYS + 1).into()));
    assert!(report("card.html").contains("<title>Archive drill: Passed</title>"));

    finish(
        start(&format!("--at {with_one_database} --shards 2 --slo-age 0 --junit card.xml")),
        1,
        "SLO MISSED",
    );
    assert!(report("card.xml").contains(&format!("name=\"same-data\"><system-out>{KEYS} keys")));
    assert!(report("card.xml").contains("name=\"slo-age\"><failure"));

    // The stopped drill keeps its fleet running, with the restored data.
    let mut child = start("");
    let mut progress = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(progress.any(|line| line.unwrap().starts_with("comparing the fleet")));
    kill_process(Pid::from_child(&child), Signal::STOP).unwrap();
    let replies = [port, port + 20_000].map(|port| Wire::once(port, &["INFO"]));
    let dirs = fs::read_dir(archive.scratch()).unwrap().flatten();
    let password = dirs.filter_map(|dir| fs::read_to_string(dir.path().join("fleet.pass")).ok()).next();
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let arguments =
        String::from_iter(processes.filter_map(|it| fs::read_to_string(it.path().join("cmdline")).ok()));
    kill_process(Pid::from_child(&child), Signal::CONT).unwrap();
    progress.for_each(drop);
    finish(child, 0, "same-data");
    for reply in replies {
        assert!(
            reply.as_ref().and_then(|it| it.error()).is_some_and(|it| it.starts_with("NOAUTH")),
            "{reply:?}"
        );
    }
    assert!(!arguments.contains(&password.unwrap()));

    let mut child = start("");
    let mut progress = BufReader::new(child.stderr.take().unwrap()).lines();
    assert!(progress.any(|line| line.unwrap().starts_with("starting a temporary fleet")));
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    finish(child, 2, "interrupted by SIGINT");

    let snapshot =
        archive.files().into_iter().find(|path| path.to_string_lossy().ends_with(".rdb.zst")).unwrap();
    fs::write(&snapshot, &fs::read(&snapshot).unwrap()[..100]).unwrap();
    finish(start(""), 1, snapshot.file_name().unwrap().to_str().unwrap());
    assert_eq!(contents(&[master], &[0, 20]), live_data);
}
