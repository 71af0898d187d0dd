//! Writes the Raft log on a thread of its own, so that a slow disk delays neither heartbeats, leases, probes nor clients.
//! The core delays every action that depends on a write until the write is reported as durable.

use crate::sentinel::consensus::Persist;
use crate::sentinel::io::raft_log::{AppendError, RaftLog};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::{Context, Poll};
use std::thread::JoinHandle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// The number of writes made durable since start-up. An error is the last report.
pub(crate) type Progress = Result<u64, AppendError>;

enum Job {
    Append(Persist),
    BindCluster(String),
}

/// Raft's flow control bounds the queue. Dropping the writer waits for it to drain.
pub(crate) struct LogWriter {
    jobs: Option<Sender<Job>>,
    progress: UnboundedReceiver<Progress>,
    thread: Option<JoinHandle<()>>,
}

impl LogWriter {
    pub(crate) fn start(log: RaftLog) -> std::io::Result<Self> {
        let (jobs, queue) = channel();
        let (report, progress) = unbounded_channel();
        let thread = std::thread::Builder::new().name("raft-log".into()).spawn(move || {
            if let Err(error) = write(log, &queue, &report) {
                // The receiver is gone only when the process ends.
                let _ = report.send(Err(error));
            }
        })?;
        Ok(LogWriter { jobs: Some(jobs), progress, thread: Some(thread) })
    }

    pub(crate) fn append(&self, persist: Persist) {
        self.submit(Job::Append(persist));
    }

    pub(crate) fn bind_cluster(&self, cluster: &str) {
        self.submit(Job::BindCluster(cluster.to_owned()));
    }

    pub(crate) fn poll_progress(&mut self, context: &mut Context<'_>) -> Poll<Option<Progress>> {
        self.progress.poll_recv(context)
    }

    fn submit(&self, job: Job) {
        if let Some(jobs) = &self.jobs {
            // The thread ends early only after it has reported an error, which ends the process.
            let _ = jobs.send(job);
        }
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        self.jobs = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Writes all jobs queued during one commit in the next commit, so that a slow disk builds no backlog.
fn write(
    mut log: RaftLog,
    queue: &Receiver<Job>,
    report: &UnboundedSender<Progress>,
) -> Result<(), AppendError> {
    let mut durable = 0;
    while let Ok(first) = queue.recv() {
        let (mut batch, mut cluster) = (Vec::new(), None);
        for job in std::iter::once(first).chain(queue.try_iter()) {
            match job {
                Job::Append(persist) => batch.push(persist),
                Job::BindCluster(name) => cluster = Some(name),
            }
        }
        if !batch.is_empty() {
            log.append_all(&batch)?;
            durable += batch.len() as u64;
            let _ = report.send(Ok(durable));
        }
        if let Some(cluster) = cluster {
            log.bind_cluster(&cluster)?;
        }
    }
    Ok(())
}
