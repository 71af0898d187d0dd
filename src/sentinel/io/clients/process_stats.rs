//! Process statistics for INFO.

use crate::base::config::sentinel::SentinelConfig;
use crate::base::stdx::time::{Instant, Now};
use crate::io::process::{logging, machine};
use crate::sentinel::api::ProcessFacts;

pub(crate) struct Process {
    pub started: Instant,
    /// Client statistics.
    pub facts: ProcessFacts,
}

impl Process {
    pub(crate) fn collect(&self, now: Now, config: &SentinelConfig) -> ProcessFacts {
        let [user, system, children_user, children_system] = machine::cpu_ms("/proc/self/stat");
        let name = rustix::system::uname();
        let os_parts = [name.sysname(), name.release(), name.machine()].map(|word| word.to_string_lossy());
        ProcessFacts {
            pid: std::process::id(),
            port: config.port,
            uptime_s: now.mono.since(self.started).as_secs(),
            cpu_user_ms: user,
            cpu_system_ms: system,
            cpu_children_user_ms: children_user,
            cpu_children_system_ms: children_system,
            time_us: now.wall.as_millis() * 1000,
            os: os_parts.join(" "),
            executable: std::env::current_exe()
                .map_or_else(|_| String::new(), |path| path.display().to_string()),
            config_file: config.file.display().to_string(),
            supervised: std::env::var_os("NOTIFY_SOCKET").is_some(),
            log_level: logging::level_name(),
            ..self.facts.clone()
        }
    }
}
