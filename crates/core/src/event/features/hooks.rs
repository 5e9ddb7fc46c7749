//! The events of hooks.

use uuid::Uuid;

use crate::domain::ids::NodeName;
use crate::domain::stored::stored;
use crate::event::Outcome;

stored! {
    /// When a hook runs.
    enum Hook {
        /// Before a node is selected.
        BeforeNode,
        /// After a node's update, or when a drained node is not selected after all.
        AfterNode,
        /// Repeatedly, as a health check.
        WhileOut,
    }

    /// The hooks of an update. Each is given as a command name or as the host of a URL.
    #[derive(Default, Eq)]
    struct HookNames {
        /// Runs before each node.
        before_node?: String,
        /// Runs after each node.
        after_node?: String,
        /// Polled while a node is out of service.
        while_out?: String,
    }

    /// Intent to run a hook. From this event on, `after_node` is due for the node.
    struct HookStarted {
        /// The node.
        node: NodeName,
        /// Which hook.
        hook: Hook,
        /// The hook's command name, or the host of its URL.
        command: String,
        /// The value of `ESDB_ROLLOUT_RUN_ID`, which is the same in every attempt.
        run: Uuid,
        /// The attempt, from 1.
        attempt: u32,
        /// The hook's timeout, in seconds.
        timeout_seconds: f64,
    }

    /// One attempt of a hook finished, with its outcome.
    struct HookEnded {
        /// The node.
        node: NodeName,
        /// Which hook.
        hook: Hook,
        /// The hook's command name, or the host of its URL.
        command: String,
        /// The value of `ESDB_ROLLOUT_RUN_ID`.
        run: Uuid,
        /// The outcome of the attempt.
        outcome: Outcome,
        /// The hook's exit code.
        exit_code?: i32,
        /// Why the attempt did not succeed.
        reason?: String,
        /// The last lines of the hook's output.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        output: Vec<String>,
    }

    /// The update continues although a hook has not succeeded for a node.
    struct HookSkipped {
        /// The node.
        node: NodeName,
        /// Which hook.
        hook: Hook,
        /// Why the hook was skipped.
        reason: String,
    }

    /// The result of the `while_out` health check changed.
    struct HealthChanged {
        /// The node for which the check ran.
        node: NodeName,
        /// The hook's command name, or the host of its URL.
        command: String,
        /// Whether the check passes.
        healthy: bool,
        /// Why the check fails.
        reason?: String,
    }
}

impl Hook {
    /// The hook's configuration key.
    pub fn key(self) -> &'static str {
        match self {
            Self::BeforeNode => "before_node",
            Self::AfterNode => "after_node",
            Self::WhileOut => "while_out",
        }
    }
}

impl HookNames {
    /// The name to record for a hook. For a URL this is the host, because other parts may contain secrets.
    pub fn display_name(command: &str) -> String {
        let Some((_, rest)) = command.split_once("://") else { return command.to_owned() };
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        authority.rsplit('@').next().unwrap_or_default().to_owned()
    }

    /// The recorded name of one hook.
    pub fn get(&self, hook: Hook) -> Option<&str> {
        match hook {
            Hook::BeforeNode => self.before_node.as_deref(),
            Hook::AfterNode => self.after_node.as_deref(),
            Hook::WhileOut => self.while_out.as_deref(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hook_is_recorded_without_the_secrets_of_its_address() {
        assert_eq!(HookNames::display_name("https://user:secret@example.com/ready?token=1"), "example.com");
        assert_eq!(HookNames::display_name("drain"), "drain");
    }
}
