//! Closes the sockets and file locks of a large server as soon as it has ended.
//!
//! The kernel frees the memory of a process before it closes its descriptors, which takes about 80 ms per GB. Until
//! then a crashed master looks merely slow, and its failover cannot start. So a large server has a child process, the
//! *closer*, which shares its descriptor table but not its memory. The closer sleeps until the server's last thread
//! has ended, and then closes every descriptor. If it is missing or fails, the kernel closes them as usual.

#![allow(unsafe_code, reason = "calls clone and other system calls without a safe wrapper")]

use super::{machine, mappings, memory_meter};
use rustix::io::Errno;
use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous};
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use rustix::thread::{Timespec, futex, gettid, nanosleep};
use slog::{Logger, warn};
use std::ffi::{c_int, c_uint, c_void};
use std::fs::File;
use std::io;
use std::mem::{ManuallyDrop, MaybeUninit, offset_of};
use std::ops::Range;
use std::ptr;
use std::sync::atomic::{AtomicU32, Ordering::Acquire};
use std::time::Duration;

/// The name of the thread, which the closer inherits.
const NAME: &str = "vedette-closer";
/// Freeing this much takes 20 ms. A smaller server would gain little, and could be restarted before the closer has
/// released its port.
const START_BYTES: u64 = 256 << 20;
const STOP_BYTES: u64 = START_BYTES / 2;
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const EXIT_POLL_INTERVAL: Timespec = Timespec { tv_sec: 0, tv_nsec: 1_000_000 };
/// Larger than the static variables of the program and its libraries, which the closer keeps.
const HEAP_MAPPING_BYTES_MIN: usize = 4 << 20;
/// A multiple of every page size.
const THREAD_STACK_BYTES: usize = 256 << 10;
const CLOSER_STACK_BYTES: usize = 32 << 10;
/// Listeners and locks are opened first. Closing them first keeps thousands of clients from delaying them.
const LAST_EARLY_DESCRIPTOR: c_uint = 255;

/// Starts a thread that keeps a closer running while this process is large.
pub(crate) fn run_while_large(logger: &Logger) {
    let report = |logger: &Logger, error: io::Error| {
        warn!(logger, "cannot start {NAME} ({error}): a failover after a crash may take 80 ms longer per GB");
    };
    let thread = std::thread::Builder::new().name(NAME.into()).stack_size(THREAD_STACK_BYTES);
    let own_logger = logger.clone();
    if let Err(error) = thread.spawn(move || supervise().map_err(|error| report(&own_logger, error))) {
        report(logger, error);
    }
}

/// Returns only with an error.
fn supervise() -> io::Result<()> {
    block_signals();
    wait_until_large();
    // A closer may outlive this thread, and must not find another file under the number of `maps`.
    let server =
        ManuallyDrop::new(Server { exit_futex: register_exit_futex()?, maps: File::open(mappings::PATH)? });
    loop {
        let closer = start_closer(&server)?;
        while is_running(closer)? {
            if machine::resident_bytes() < STOP_BYTES {
                kill_process(closer, Signal::KILL)?;
            }
            std::thread::sleep(CHECK_INTERVAL);
        }
        wait_until_large();
    }
}

fn wait_until_large() {
    loop {
        std::thread::sleep(CHECK_INTERVAL);
        // The resident size alone would include the memory of Valgrind, which aborts on this kind of clone.
        if memory_meter::allocated_bytes() >= START_BYTES && machine::resident_bytes() >= START_BYTES {
            return;
        }
    }
}

/// Reaps the child if it has ended.
fn is_running(child: Pid) -> Result<bool, Errno> {
    match waitpid(Some(child), WaitOptions::NOHANG) {
        // The kernel has reaped it, because this process was started with SIGCHLD ignored.
        Err(Errno::CHILD) => Ok(false),
        status => Ok(status?.is_none()),
    }
}

/// The closer inherits the mask. It must not run the server's signal handlers, and must outlive a signal to the
/// whole process group.
fn block_signals() {
    let mut all = MaybeUninit::uninit();
    // SAFETY: `sigfillset` initializes the set, and the mask applies only to this thread.
    unsafe {
        libc::sigfillset(all.as_mut_ptr());
        libc::pthread_sigmask(libc::SIG_BLOCK, all.as_ptr(), ptr::null_mut());
    }
}

/// The kernel's `robust_list_head`, followed by the only entry of its circular list.
#[repr(C)]
struct RobustList {
    first: *const c_void,
    futex_offset: usize,
    pending: *const c_void,
    next: *const c_void,
    futex: AtomicU32,
}

/// Returns a robust futex in shared memory, which the kernel wakes when this thread ends. A pidfd, a pipe or a
/// parent-death signal may report that only after the memory is freed.
fn register_exit_futex() -> io::Result<&'static AtomicU32> {
    let access = ProtFlags::READ | ProtFlags::WRITE;
    // SAFETY: the new mapping is aligned, large enough and never unmapped. The list replaces that of the C library
    // only for this thread, which locks no robust mutex.
    unsafe {
        let list: *mut RobustList =
            mmap_anonymous(ptr::null_mut(), size_of::<RobustList>(), access, MapFlags::SHARED)?.cast();
        list.write(RobustList {
            first: (&raw const (*list).next).cast(),
            futex_offset: offset_of!(RobustList, futex) - offset_of!(RobustList, next),
            pending: ptr::null(),
            next: list.cast(),
            futex: AtomicU32::new(gettid().as_raw_nonzero().get().cast_unsigned() | futex::WAITERS),
        });
        match libc::syscall(libc::SYS_set_robust_list, list, offset_of!(RobustList, next)) {
            0 => Ok(&(*list).futex),
            _ => Err(io::Error::last_os_error()),
        }
    }
}

/// What the closer knows of the server.
struct Server {
    exit_futex: &'static AtomicU32,
    /// Becomes empty when no thread uses the server's memory any more, which is before the memory is freed.
    maps: File,
}

fn start_closer(server: &Server) -> io::Result<Pid> {
    // A copy of the heap would stall the server and double its memory. The main stack holds the command line, which
    // would make `pgrep -f` find two servers.
    let left_out: Vec<_> = mappings::parse(&std::fs::read_to_string(mappings::PATH)?)
        .filter(|it| it.name == "[stack]" || !it.has_file && it.range.len() >= HEAP_MAPPING_BYTES_MIN)
        .map(|it| it.range)
        .collect();
    left_out.iter().for_each(|range| set_inherited(range, false));
    let mut stack = [const { MaybeUninit::<u128>::uninit() }; CLOSER_STACK_BYTES / size_of::<u128>()];
    // The kernel may have merged this thread's stack and thread-local storage with a mapping of the heap.
    let inside = stack.as_ptr().addr() / THREAD_STACK_BYTES * THREAD_STACK_BYTES;
    set_inherited(&(inside..inside + 2 * THREAD_STACK_BYTES), true);

    let (stack_top, argument) =
        (stack.as_mut_ptr_range().end.cast(), ptr::from_ref(server).cast_mut().cast());
    // SAFETY: the child has its own copy of this thread's stack, which holds `stack` and `server`.
    let pid = unsafe { libc::clone(closer_main, stack_top, libc::CLONE_FILES | libc::SIGCHLD, argument) };
    let started = Pid::from_raw(pid.max(0)).ok_or_else(io::Error::last_os_error);
    left_out.iter().for_each(|range| set_inherited(range, true));
    started
}

/// Errors are ignored, because parts of the range may be unmapped. The kernel still advises the other parts.
fn set_inherited(range: &Range<usize>, is_inherited: bool) {
    let advice = if is_inherited { Advice::LinuxDoFork } else { Advice::LinuxDontFork };
    // SAFETY: this advice affects only the children of a fork, and the server has no other child than the closer.
    let _ = unsafe { madvise(ptr::without_provenance_mut(range.start), range.len(), advice) };
}

/// Runs without a heap and without the server's other threads, so it may only make system calls.
extern "C" fn closer_main(server: *mut c_void) -> c_int {
    // SAFETY: `start_closer` passes a `Server`, which this process never frees.
    let server = unsafe { &*server.cast::<Server>() };
    if wait_for_exit(server).is_err() {
        return 1;
    }
    for last in [LAST_EARLY_DESCRIPTOR, c_uint::MAX] {
        // SAFETY: no thread of the server runs any more, and this process uses no descriptor again.
        unsafe { libc::syscall(libc::SYS_close_range, 0, last, 0) };
    }
    0
}

fn wait_for_exit(server: &Server) -> Result<(), Errno> {
    loop {
        let value = server.exit_futex.load(Acquire);
        if value & futex::OWNER_DIED != 0 {
            break;
        }
        match futex::wait(server.exit_futex, futex::Flags::empty(), value, None) {
            Ok(()) | Err(Errno::AGAIN | Errno::INTR) => {}
            Err(error) => return Err(error),
        }
    }
    // Another thread may still be in a write or a rename, and the file locks must outlast that.
    loop {
        // Sleep first: a read that overlaps the end of the last thread would have to free the memory itself.
        let _ = nanosleep(&EXIT_POLL_INTERVAL);
        if rustix::io::pread(&server.maps, &mut [0_u8; 1], 0)? == 0 {
            return Ok(());
        }
    }
}
