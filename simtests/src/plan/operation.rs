//! An operator's work during the storm, apart from membership changes.
use serde::{Deserialize, Serialize};
use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedOperation {
    pub at_ns: u64,
    pub operation: Operation,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    Fill {
        keys: u64,
        value_bytes: usize,
        deletes: bool,
    },
    Backup,
    Undo {
        overwrites: bool,
    },
    Downgrade {
        cancels: bool,
    },
    Maintain,
    /// All clocks skip ahead together. Simulating the heartbeats of an hour would cost as much as many seeds.
    Idle {
        minutes: u64,
        times: u64,
    },
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let only = |holds, text| if holds { text } else { "" };
        match *self {
            Operation::Fill { keys, value_bytes, deletes } => write!(
                f,
                "put {keys} keys with values of {value_bytes} bytes{}",
                only(deletes, ", and delete them at once")
            ),
            Operation::Backup => f.write_str("save a snapshot"),
            Operation::Undo { overwrites } => write!(
                f,
                "delete the clients' keys, and undo that from a snapshot{}",
                only(overwrites, ", over newer values")
            ),
            Operation::Downgrade { cancels } => {
                write!(f, "enable a downgrade{}", only(cancels, ", and cancel it"))
            }
            Operation::Maintain => f.write_str("hash, compact, defragment, disarm alarms and end calls"),
            Operation::Idle { minutes, times } => {
                write!(f, "let {minutes} idle minutes pass {times} times, and keep a long lease")
            }
        }
    }
}
