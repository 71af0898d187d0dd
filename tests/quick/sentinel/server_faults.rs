//! States in which a running data server replies with errors. The error texts are those of Redis.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ServerFault {
    None,
    /// It reads its data set from disk.
    Loading,
    /// A script has exceeded its time limit. Only SCRIPT KILL and SHUTDOWN NOSAVE are accepted.
    Busy,
    /// The same, and the script has written: only SHUTDOWN NOSAVE would end it.
    BusyWriting,
    /// A function has exceeded its time limit. Only FUNCTION KILL and SHUTDOWN NOSAVE are accepted.
    BusyFunction,
    /// The last snapshot could not be written: writes, and PING, are refused.
    CannotPersist,
    /// Out of file descriptors: new connections fail, and open ones keep working.
    NoDescriptors,
    /// A replica in a long initial full sync.
    Syncing,
}

impl ServerFault {
    pub fn named(name: &str) -> Self {
        match name {
            "none" => ServerFault::None,
            "loading" => ServerFault::Loading,
            "busy" => ServerFault::Busy,
            "busy-writing" => ServerFault::BusyWriting,
            "misconf" => ServerFault::CannotPersist,
            "no-descriptors" => ServerFault::NoDescriptors,
            "syncing" => ServerFault::Syncing,
            other => panic!("unknown fault {other}"),
        }
    }

    pub fn takes_writes(self) -> bool {
        matches!(self, ServerFault::None | ServerFault::NoDescriptors)
    }

    /// Whether the fault blocks the server, including replication.
    pub fn blocks(self) -> bool {
        matches!(
            self,
            ServerFault::Loading | ServerFault::Busy | ServerFault::BusyWriting | ServerFault::BusyFunction
        )
    }

    /// The error that this command gets, if it gets one.
    pub fn refusal(self, command: &str) -> Option<&'static str> {
        match self {
            ServerFault::None | ServerFault::NoDescriptors | ServerFault::Syncing => None,
            ServerFault::Loading => (command != "INFO").then_some("LOADING Redis is loading the dataset in memory"),
            ServerFault::Busy if command == "SCRIPT" => None,
            ServerFault::BusyWriting if command == "SCRIPT" => Some(
                "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either \
                 wait the script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command.",
            ),
            ServerFault::Busy | ServerFault::BusyWriting => Some(
                "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
            ),
            ServerFault::BusyFunction => Some(
                "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.",
            ),
            ServerFault::CannotPersist => (command == "PING").then_some(
                "MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk.",
            ),
        }
    }
}
