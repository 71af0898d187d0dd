//! Runs the commands that a transaction has queued.

use crate::base::resp::spec::{MAY_REPLICATE, RUNS_SCRIPT, WRITE};
use crate::base::resp::{Argv, Writer};
use crate::base::session::Session;
use crate::base::stdx::time::{Instant, Now};
use crate::data::commands::CommandError;
use crate::server::metrics::calls::Call;
use crate::server::pipeline::admit::Origin;
use crate::server::pipeline::transaction::{self, PendingExec};
use crate::server::{Server, ServerRow};

pub(crate) const ROWS: &[ServerRow] = &[
    transaction::MULTI.run(|s, session, _, _, out| s.transactions.multi(session, out)),
    transaction::EXEC.run(|s, session, now, _, out| s.exec(session, now, out)),
    transaction::DISCARD.run(|s, session, _, _, out| s.transactions.discard(session, out)),
    transaction::WATCH.run(|s, session, now, argv, out| s.watch(session, now, &argv[1..]).map(|()| out.ok())),
    transaction::UNWATCH.run(|s, session, _, _, out| {
        s.transactions.unwatch(session.id);
        session.watching = 0;
        out.ok();
        Ok(())
    }),
];

impl Server {
    fn watch(&mut self, session: &mut Session, now: Now, keys: &[&[u8]]) -> Result<(), CommandError> {
        if session.multi.is_some() {
            return Err("ERR WATCH inside MULTI is not allowed".into());
        }
        for key in keys {
            self.transactions.watch(&self.cx.keyspace, session, now, key);
        }
        Ok(())
    }

    fn exec(&mut self, session: &mut Session, now: Now, out: &mut Writer<'_>) -> Result<(), CommandError> {
        match self.transactions.exec(&self.cx.keyspace, session, now)? {
            None => out.null_array(),
            Some(queue) => {
                let mark = out.len();
                out.array(queue.commands().len());
                self.begin_exec();
                self.exec_queue(session, now, queue, mark, out);
            }
        }
        Ok(())
    }

    /// Runs the queued commands. If a script is suspended, the remaining commands and the replies since
    /// `mark` are stored until it ends.
    pub(crate) fn exec_queue(
        &mut self,
        session: &mut Session,
        now: Now,
        mut rest: PendingExec,
        mark: usize,
        out: &mut Writer<'_>,
    ) {
        let clock = self.cx.metrics.clock().unwrap_or(|| Instant::ZERO);
        let mut lap = clock();
        loop {
            let may_write =
                |command| self.cx.table.entry(command).spec.has(WRITE | MAY_REPLICATE | RUNS_SCRIPT);
            if self.replication.has_deferred_master() && !rest.commands().rev().any(may_write) {
                self.follow_deferred_master(now);
            }
            let Some((command, argv)) = rest.pop() else { break };
            let argv: Argv<'_> = argv.iter().map(|arg| &**arg).collect();
            let mut writer_protocol = session.protocol;
            if let Err(refusal) = self.check_admission(Origin::Exec, now, session, command, &argv) {
                out.error(&refusal.to_string());
                continue;
            }
            let reply_start = out.len();
            self.call(now, session, command, &argv, out);
            if session.is_attached && self.cx.completions.is_in_transaction(session.id) {
                self.note_read(now, session, (command, &argv), out, reply_start);
            }
            if session.protocol != writer_protocol {
                writer_protocol = session.protocol;
                out.set_protocol(writer_protocol);
            }
            let end = clock();
            let (request_bytes, reply_bytes) = (encoded_len(&argv), out.len() - reply_start);
            let call = Call { command, took: end.since(lap), request_bytes, reply_bytes };
            self.cx.recorder().record_client_call(now, session, call, &argv);
            lap = end;
            if self.scripting.is_busy() {
                rest.replies = out.since(mark).to_vec();
                out.truncate(mark);
                return self.scripting.leave_rest(rest);
            }
        }
        self.end_exec(rest.db());
    }
}

/// The size of a request in RESP.
fn encoded_len(argv: &[&[u8]]) -> usize {
    let header_len = |count: usize| count.max(1).ilog10() as usize + "*0\r\n".len();
    header_len(argv.len()) + argv.iter().map(|arg| header_len(arg.len()) + arg.len() + 2).sum::<usize>()
}
