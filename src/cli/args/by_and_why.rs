//! The options `--by` and `--why`.

use clap::Args;

/// The requester and the reason, which are recorded with a command.
#[derive(Args, Clone, Debug, Default)]
pub struct ByAndWhy {
    /// Name to record as the requester, next to your own
    #[arg(long, value_name = "WHO", env = "USER", hide_env_values = true)]
    pub by: Option<String>,
    /// Reason to record in the update's history
    #[arg(long, value_name = "TEXT")]
    pub why: Option<String>,
}
