//! The exit codes that these tests expect. `docs/reference/exit-codes.md` defines those of the program.

/// The command line is invalid or ambiguous.
pub const USAGE: i32 = 2;
/// A control command recorded nothing, because it was declined or lacks a confirmation or an ID.
pub const NOT_RECORDED: i32 = 2;
/// The plan, the request or the command was refused, or an `apply` or `start` was declined.
pub const REFUSED: i32 = 3;
pub const FAILED: i32 = 4;
pub const NODE_DOWN: i32 = 5;
/// The update was cancelled, or was rolled back before it ended.
pub const CANCELLED: i32 = 6;
/// The update is parked, or waits for an approval.
pub const NEEDS_OPERATOR: i32 = 7;
pub const TIMED_OUT: i32 = 8;
/// The event store or AWS is unreachable.
pub const UNREACHABLE: i32 = 9;
pub const INTERRUPTED: i32 = 130;
/// What the shell reports after SIGKILL.
pub const KILLED: i32 = 137;

/// The code of the line `(exit 42)`, which a test pastes after a command. It shows that the command left that line for
/// the shell, instead of reading it as an answer.
pub const PASTED_LINE: i32 = 42;
