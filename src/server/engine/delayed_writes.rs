//! Runs the requests of an attached link, whose writes may have to wait until the proxy confirms earlier replies.

use super::Server;
use super::batch_time::BatchTime;
use super::execute::Requests;
use crate::base::resp::proxy::{self, Request};
use crate::base::session::outbox::Hold;
use crate::base::session::{Close, Session, Stop, Turn};
use crate::server::Level;

/// A proxy may send this much besides one request of the largest size.
const PIPELINE_BYTES_MAX: u64 = 16 << 20;

impl Server {
    pub(super) fn run_link_batch(
        &mut self,
        time: &mut BatchTime<'_>,
        session: &mut Session,
        mut input: Requests<'_>,
        out: &mut Vec<u8>,
    ) -> Turn {
        let (mut stop, mut gated) = (Stop::No, None);
        while stop == Stop::No {
            if session.link.delayed.is_empty() {
                let turn = self.run_batch::<true>(time, session, input, out);
                (input.next, stop, gated) = (turn.executed, turn.stop, Hold::join(gated, turn.gated));
                if !std::mem::take(&mut session.link.needs_ack) {
                    break;
                }
            }
            let ack = find_ack(input);
            let end = ack.map_or(input.batch.len(), |(index, _)| index);
            session.link.delayed.push_back(input.batch.copy(input.next..end, input.buffer));
            input.next = end;
            stop = self.limit_delayed_requests(session);
            let Some((_, number)) = ack else { break };
            self.cx.completions.confirm(session.id, number);
            while stop == Stop::No
                && let Some((batch, next)) = session.link.delayed.pop_front()
            {
                let delayed = Requests { batch: &batch, buffer: &[], next };
                let turn = self.run_batch::<true>(time, session, delayed, out);
                (stop, gated) = (turn.stop, Hold::join(gated, turn.gated));
                session.link.delayed.push_front(batch, turn.executed);
                if std::mem::take(&mut session.link.needs_ack) {
                    break;
                }
            }
            // After any other stop the ACK stays in the input, so that the next turn continues here.
            input.next += usize::from(stop == Stop::No);
        }
        // No other client runs between delayed batches. Releasing the reads after each one would let an ACK admit only
        // one write of a multiplexed connection.
        self.end_pending_reads();
        Turn { executed: input.next, stop, gated, authenticated: session.authenticated }
    }

    fn limit_delayed_requests(&mut self, session: &mut Session) -> Stop {
        if session.link.delayed.bytes() as u64 <= self.cx.config.query_buffer_bytes_max + PIPELINE_BYTES_MAX {
            return Stop::No;
        }
        session.outbox.kill(Close::Now);
        let peer = session.peer_text();
        self.cx.log(
            Level::Warning,
            format!("closed {peer}: its waiting requests exceed client-query-buffer-limit"),
        );
        Stop::Close
    }
}

/// The index and the argument of the next `VPROXY ACK`.
fn find_ack(Requests { batch, buffer, next }: Requests<'_>) -> Option<(usize, u64)> {
    (next..batch.len()).find_map(|index| {
        batch.word(index, 0, buffer).filter(|name| proxy::is_command(name))?;
        match Request::parse(&batch.argv(index, buffer)) {
            Ok(Request::Ack { number }) => Some((index, number)),
            _ => None,
        }
    })
}
