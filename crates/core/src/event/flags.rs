//! Renders a request as the options of `apply`.

use crate::domain::ids::{InstanceType, NodeName};
use crate::domain::words::{comma_list, shell_word};
use crate::event::{Gate, Operation, Spec, UpdateRequested, Window};

impl UpdateRequested {
    /// The command that plans the same change with the same safeguards, and asks first.
    pub fn apply_command(&self) -> String {
        format!("esdb-rollout apply{}", self.options())
    }

    /// The options of `apply` for the same change, each after a space.
    pub fn options(&self) -> String {
        let Self {
            cluster,
            spec,
            target_instance_type,
            nodes,
            fallback_types,
            on_failure,
            on_silent_node,
            node_timeout_seconds,
            gates,
            window,
            dwell_seconds,
            accept_downtime,
            why,
            // It is always refused.
            replicas_together: _,
            // These belong to one run of the request.
            plan_digest: _,
            not_before: _,
            supersedes: _,
            resumes: _,
            by: _,
        } = self;
        let Spec { operation, hold_capacity, probe, canary, rollback_of: _, only_from, start_within_seconds } = spec;
        // The gate `dataUnknown` applies to every update.
        let gates = gates.iter().flatten().filter(|gate| **gate != Gate::DataUnknown);
        let max_write_gap = probe.and_then(|probe| probe.max_write_gap_seconds);

        let mut line = Line(String::new());
        line.option("cluster", Some(cluster));
        line.operation(operation);
        line.option("target-type", target_instance_type.as_ref());
        // An empty list stays, because without the option every node would be updated.
        line.option("nodes", nodes.as_ref().map(|nodes| comma_list(nodes.iter().map(NodeName::as_str))));
        line.list("fallback-types", fallback_types.iter().flatten().map(InstanceType::as_str));
        line.list("gates", gates.map(ToString::to_string));
        line.option("window", window.as_ref().map(window_value));
        line.option("dwell", dwell_seconds.map(duration_value));
        line.option("node-timeout", node_timeout_seconds.map(duration_value));
        line.option("on-failure", *on_failure);
        line.option("on-silent-node", *on_silent_node);
        line.switch("accept-downtime", *accept_downtime == Some(true));
        line.switch("hold-capacity", *hold_capacity);
        line.switch("probe", probe.is_some() && max_write_gap.is_none() && canary.is_none());
        line.option("max-write-gap", max_write_gap.map(duration_value));
        line.option("canary", canary.map(|canary| duration_value(canary.seconds)));
        line.list("only-from", only_from.iter().flatten().map(InstanceType::as_str));
        line.option("start-within", start_within_seconds.map(duration_value));
        line.option("why", why.as_ref());
        line.0
    }
}

struct Line(String);

impl Line {
    fn switch(&mut self, name: &str, is_set: bool) {
        if is_set {
            self.0 += &format!(" --{name}");
        }
    }

    fn option(&mut self, name: &str, value: Option<impl ToString>) {
        let Some(value) = value.map(|value| value.to_string()) else { return };
        // After a space, such a value would be read as another option.
        let separator = if value.starts_with('-') { '=' } else { ' ' };
        self.0 += &format!(" --{name}{separator}{}", shell_word(&value));
    }

    fn list(&mut self, name: &str, items: impl Iterator<Item = impl AsRef<str>>) {
        let list = comma_list(items);
        if !list.is_empty() {
            self.option(name, Some(list));
        }
    }

    fn operation(&mut self, operation: &Operation) {
        match operation {
            Operation::Resize => {}
            Operation::Restart | Operation::Reboot => self.option("strategy", Some(operation.name())),
            Operation::Run(run) => {
                self.option("run", Some(&run.command));
                for (name, value) in &run.arguments {
                    self.option("argument", Some(format!("{name}={value}")));
                }
                self.option("expect-version", run.expect_version.as_ref());
            }
            Operation::Scavenge(scavenge) => {
                self.option("strategy", Some(operation.name()));
                self.option("throttle", scavenge.throttle_percent);
                self.option("threshold", scavenge.server_threshold());
                self.option("threads", scavenge.threads);
            }
        }
    }
}

fn window_value(Window { cron, minutes, time_zone }: &Window) -> String {
    format!("{cron}/{}/{time_zone}", duration_value(f64::from(*minutes) * 60.0))
}

/// Formats a duration without rounding, in the largest unit that divides it.
fn duration_value(seconds: f64) -> String {
    for (unit, length) in [("h", 3600.0), ("m", 60.0)] {
        if seconds >= length && seconds % length == 0.0 {
            return format!("{}{unit}", seconds / length);
        }
    }
    format!("{seconds}s")
}
