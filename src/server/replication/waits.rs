//! WAIT: clients blocked until enough replicas have acknowledged their writes.

use crate::base::model::Offset;
use crate::base::session::SessionId;
use crate::base::stdx::time::Instant;

#[derive(Debug)]
struct Wait {
    session: SessionId,
    offset: Offset,
    needed: usize,
    /// `None` means no timeout.
    deadline: Option<Instant>,
}

#[derive(Debug, Default)]
pub(crate) struct Waits(Vec<Wait>);

impl Waits {
    pub(crate) fn add(
        &mut self,
        session: SessionId,
        offset: Offset,
        needed: usize,
        deadline: Option<Instant>,
    ) {
        self.0.push(Wait { session, offset, needed, deadline });
    }

    /// Removes the session's wait. Returns whether it had one.
    pub(crate) fn forget(&mut self, session: SessionId) -> bool {
        let before = self.0.len();
        self.0.retain(|wait| wait.session != session);
        self.0.len() < before
    }

    /// Makes the session's wait time out at the next check. Returns whether it had one.
    pub(crate) fn expire(&mut self, session: SessionId) -> bool {
        let wait = self.0.iter_mut().find(|wait| wait.session == session);
        wait.map(|wait| wait.deadline = Some(Instant::ZERO)).is_some()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.0.iter().filter_map(|wait| wait.deadline).min()
    }

    /// Removes finished waits and returns each with its replica count. `count` gives the number of replicas
    /// that have acknowledged an offset.
    pub(crate) fn take_done(
        &mut self,
        now: Instant,
        count: impl Fn(Offset) -> usize,
    ) -> Vec<(SessionId, usize)> {
        let mut done = Vec::new();
        self.0.retain(|wait| {
            let have = count(wait.offset);
            let over = have >= wait.needed || wait.deadline.is_some_and(|deadline| deadline <= now);
            if over {
                done.push((wait.session, have));
            }
            !over
        });
        done
    }

    /// Removes all waits, for when this server stops being a master.
    pub(crate) fn take_all(&mut self) -> Vec<SessionId> {
        self.0.drain(..).map(|wait| wait.session).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_ends_on_count_or_timeout_and_returns_the_count() {
        let mut waits = Waits::default();
        let at = Instant::from_millis;
        waits.add(1, 100, 1, None);
        waits.add(2, 200, 2, Some(at(50)));
        let acked = |offset| usize::from(offset <= 100);
        assert_eq!(waits.take_done(at(10), acked), [(1, 1)]);
        assert_eq!(waits.next_deadline(), Some(at(50)));
        assert_eq!(waits.take_done(at(49), acked), []);
        assert_eq!(waits.take_done(at(50), acked), [(2, 0)]);
        assert!(waits.is_empty());
    }
}
