//! The thread that persists the state assigned by the sentinels, and every change of this server's replicas.
//! The server loop also accepts clients, so it must not block on a hung disk.
//!
//! Records are written in order and confirmed to the engine only once durable. Dropping the [`StateWriter`]
//! releases the file lock, unless the disk is hung.

use crate::base::model::{Address, GroupId};
use crate::server::Input;
use crate::server::io::disk::state_file::StateFile;
use crate::server::supervision::state::Record;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::mpsc::{SendError, Sender, channel};
use std::time::Duration;

/// How long shutdown waits for a write in progress.
const LAST_WRITE_MAX: Duration = Duration::from_secs(1);

/// A record to persist, and the ticket under which the engine waits for it.
pub(crate) struct StateWrite {
    pub ticket: u64,
    pub record: Record,
}

enum Job {
    Persist(StateWrite, Option<GroupId>),
    Release { ticket: u64, master: Option<Address> },
    ForgetReleasedRole,
    SetConfiguredRole(Option<Address>),
}

impl Job {
    fn run(self, file: &mut StateFile) -> Option<Input> {
        match self {
            Job::Persist(StateWrite { ticket, record }, group_id) => {
                file.set_group_id(group_id);
                Some(Input::Kept { ticket, result: file.keep(&record) })
            }
            Job::Release { ticket, master } => Some(Input::Kept { ticket, result: file.release(master) }),
            Job::SetConfiguredRole(replicaof) => {
                file.set_configured_role(replicaof);
                None
            }
            // No write has ticket 0, so the engine only logs the failure.
            Job::ForgetReleasedRole => {
                file.forget_released_role().err().map(|why| Input::Kept { ticket: 0, result: Err(why) })
            }
        }
    }
}

/// Handle to the thread. Writes that have not started when it is dropped are discarded without a reply.
pub(crate) struct StateWriter {
    jobs: Sender<Job>,
    /// Locked during a write. `None` after the writer is dropped.
    file: Arc<Mutex<Option<StateFile>>>,
}

impl StateWriter {
    pub(crate) fn start(
        file: StateFile,
        notify: impl Fn(Input) + Send + 'static,
    ) -> std::io::Result<StateWriter> {
        let (orders, inbox) = channel::<Job>();
        let file = Arc::new(Mutex::new(Some(file)));
        let shared_file = file.clone();
        std::thread::Builder::new().name("state".into()).spawn(move || {
            for job in inbox {
                let Some(outcome) = shared_file.lock().as_mut().map(|file| job.run(file)) else { return };
                if let Some(input) = outcome {
                    notify(input);
                }
            }
        })?;
        Ok(StateWriter { jobs: orders, file })
    }

    /// Queues a write without blocking. Fails if the thread has exited.
    pub(crate) fn send(&self, write: StateWrite) -> Result<(), SendError<()>> {
        self.jobs.send(Job::Persist(write, None)).map_err(|_| SendError(()))
    }

    /// Like [`StateWriter::send`], for a server that has a group id.
    pub(crate) fn send_with_group_id(
        &self,
        write: StateWrite,
        group_id: GroupId,
    ) -> Result<(), SendError<()>> {
        self.jobs.send(Job::Persist(write, Some(group_id))).map_err(|_| SendError(()))
    }

    pub(crate) fn release(&self, ticket: u64, master: Option<Address>) {
        // The thread lives as long as this sender.
        let _ = self.jobs.send(Job::Release { ticket, master });
    }

    pub(crate) fn set_configured_role(&self, replicaof: Option<Address>) {
        let _ = self.jobs.send(Job::SetConfiguredRole(replicaof));
    }

    pub(crate) fn forget_released_role(&self) {
        let _ = self.jobs.send(Job::ForgetReleasedRole);
    }
}

impl Drop for StateWriter {
    /// Closes the file here, because the thread may not be scheduled again before the process exits.
    fn drop(&mut self) {
        if let Some(mut file) = self.file.try_lock_for(LAST_WRITE_MAX) {
            *file = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::supervision::state::AssignedRole;

    /// On a busy machine, a clean shutdown must not leave the lock file behind.
    #[test]
    fn drop_removes_lock_file_while_thread_is_blocked() {
        let dir = tempfile::tempdir().unwrap();
        let (file, _) = StateFile::open(dir.path(), 6379, String::new()).unwrap();
        let ((notify, notified), (_go_on, held)) = (channel(), channel::<()>());
        let block = move |_| {
            notify.send(()).unwrap();
            let _ = held.recv();
        };
        let writer = StateWriter::start(file, block).unwrap();
        let (node, group, peers, known) = ("n".into(), "g".into(), Vec::new(), Vec::new());
        let record = Record {
            node,
            group,
            epoch: 1,
            assigned_role: AssignedRole::Master,
            peers,
            known,
            history: None,
            servers: Vec::new(),
            durability: Default::default(),
        };
        writer.send(StateWrite { ticket: 1, record }).unwrap();
        notified.recv().unwrap();
        assert!(dir.path().join("vedette-6379.state.lock").exists());
        drop(writer);
        assert!(!dir.path().join("vedette-6379.state.lock").exists());
        assert!(dir.path().join("vedette-6379.state").exists());
    }
}
