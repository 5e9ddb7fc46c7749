//! Released items that the program itself no longer uses.

use super::Task;

impl Task {
    /// Whether the task replaces the stop and start.
    pub fn replaces_the_stop(&self) -> bool {
        match self {
            Task::HoldCapacity => false,
            Task::Probed(probing) => probing.task.as_deref().is_some_and(Task::replaces_the_stop),
            Task::Reboot | Task::Command(_) | Task::Scavenge(_) => true,
        }
    }

    /// The task's name in messages and events.
    pub fn name(&self) -> &str {
        match self {
            Task::Reboot => "reboot",
            Task::Command(run) => &run.command,
            Task::Scavenge(_) => "scavenge",
            Task::HoldCapacity => "held capacity",
            Task::Probed(probing) => probing.task.as_ref().map_or("probed update", |task| task.name()),
        }
    }

    /// Describes the task: its strategy name, or the command with its arguments.
    pub fn in_words(&self) -> String {
        match self {
            Task::Reboot => Self::REBOOT.to_owned(),
            Task::Scavenge(_) => Self::SCAVENGE.to_owned(),
            Task::HoldCapacity => self.name().to_owned(),
            Task::Command(run) => {
                let arguments = run.arguments.iter().map(|(name, value)| format!(" {name}={value}"));
                run.command.clone() + &arguments.collect::<String>()
            }
            Task::Probed(probing) => {
                probing.task.as_ref().map_or_else(|| self.name().to_owned(), |task| task.in_words())
            }
        }
    }
}
