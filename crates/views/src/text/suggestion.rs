//! The commands that the program suggests. Each is a value until an [`Audience`] reads it.

use std::fmt;

use jiff::Timestamp;

use crate::domain::ids::{ClusterName, Revision, UpdateId};
use crate::event::UpdateRequested;
use crate::text::audience::{Audience, Reader};
use crate::text::quoted;

const PROGRAM: &str = "esdb-rollout ";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Suggestion {
    /// A subcommand without arguments, such as `doctor`, or with placeholders for them.
    Bare(&'static str),
    Status(UpdateId),
    StatusOf(ClusterName),
    Watch(UpdateId),
    History(UpdateId),
    Report(UpdateId),
    Pause(UpdateId),
    Resume(UpdateId),
    Cancel(UpdateId),
    Retry(UpdateId),
    Rollback(UpdateId),
    /// At a keyboard, the command asks about a gate that `is_requested`, so it needs no revision.
    Approve {
        update: UpdateId,
        answers: Revision,
        is_requested: bool,
    },
    /// `apply --update`.
    Continue(UpdateId),
    /// The same, or `resume` if that offers to run the update.
    Run(UpdateId),
    Recover(ClusterName),
    Move(UpdateId),
    Freeze(ClusterName, Option<Timestamp>),
    Thaw(ClusterName),
    /// A subcommand with the options of a request, or as a stored remedy has it.
    Arguments(String),
    /// A whole line, which is printed as it is: another program's, or ours with its own `--config`.
    Shell(String),
    /// The second command runs if the first succeeds.
    Both(Box<Self>, Box<Self>),
}

impl Suggestion {
    /// Plans the same change with the same safeguards, and asks first. Each of the `further` options follows a space.
    pub fn apply(request: &UpdateRequested, further: &str) -> Self {
        Self::Arguments(format!("apply{}{further}", request.options()))
    }

    /// Replaces an update with a booking.
    pub fn book_instead(update: UpdateId, request: &UpdateRequested) -> Self {
        let start = request.not_before.map(|at| format!(" --not-before {at}")).unwrap_or_default();
        let book = Self::Arguments(format!("start{}{start}", request.options()));
        Self::Both(Box::new(Self::Cancel(update)), Box::new(book))
    }

    /// The command in a pair of backticks of a stored text. `None` for other code, such as an option or a name.
    pub(super) fn stored(code: &str) -> Option<Self> {
        if !code.contains(' ') || code.starts_with('-') {
            return None;
        }
        if let Some(at) = code.find(&format!(" && {PROGRAM}")) {
            let second = Self::stored(&code[at + " && ".len()..])?;
            return Some(Self::Both(Box::new(Self::stored(&code[..at])?), Box::new(second)));
        }

        let has_global_options = code.contains(" --config ") || code.contains(" --store ");
        let arguments = match code.strip_prefix(PROGRAM) {
            Some(arguments) if !has_global_options => arguments,
            Some(_) | None => return Some(Self::Shell(code.to_owned())),
        };
        let update = arguments.rsplit(' ').next()?.parse().ok().map(UpdateId);
        let of_an_update = [Self::Pause, Self::Resume, Self::Cancel, Self::Retry, Self::Rollback, Self::Continue];
        let known = update.and_then(|id| of_an_update.iter().map(|of| of(id)).find(|known| known.to_string() == code));
        Some(known.unwrap_or_else(|| Self::Arguments(arguments.to_owned())))
    }

    /// `status`, `watch` and `apply` get the whole ID, because they also work while the event store has no leader to
    /// look a prefix up.
    pub fn line(&self, audience: &Audience) -> String {
        let id = |update: &UpdateId| audience.id(*update);
        let yes = if audience.reader == Reader::Script { " --yes" } else { "" };

        let arguments = match self {
            Self::Shell(line) => return line.clone(),
            Self::Both(first, second) => return format!("{} && {}", first.line(audience), second.line(audience)),
            Self::Bare(arguments) => (*arguments).to_owned(),
            Self::Arguments(arguments) => arguments.clone(),
            Self::Status(update) => format!("status {update}"),
            Self::StatusOf(cluster) => format!("status{}", cluster_option(cluster)),
            Self::Watch(update) => format!("watch {update}"),
            Self::History(update) => format!("history {update}"),
            Self::Report(update) => format!("report {update}"),
            Self::Pause(update) => format!("pause {}", id(update)),
            Self::Resume(update) => format!("resume {}", id(update)),
            Self::Cancel(update) => format!("cancel {}", id(update)),
            Self::Retry(update) => format!("retry {}", id(update)),
            Self::Rollback(update) => format!("rollback {}", id(update)),
            Self::Approve { update, is_requested: true, .. } if audience.is_at_keyboard() => {
                format!("approve {}", id(update))
            }
            Self::Approve { update, answers, .. } => format!("approve {} --answers {answers}", id(update)),
            Self::Run(update) if audience.reader == Reader::KeyboardWithOffers => format!("resume {}", id(update)),
            Self::Run(update) | Self::Continue(update) => format!("apply --update {update}{yes}"),
            Self::Recover(cluster) => format!("apply --recover{}", cluster_option(cluster)),
            Self::Move(update) => format!("start --supersede {update} --not-before TIME"),
            Self::Freeze(cluster, Some(until)) => format!("freeze{} --until {until}", cluster_option(cluster)),
            Self::Freeze(cluster, None) => format!("freeze{} --until 2h", cluster_option(cluster)),
            Self::Thaw(cluster) => format!("thaw{}", cluster_option(cluster)),
        };
        format!("{PROGRAM}{}{arguments}", audience.options)
    }
}

fn cluster_option(cluster: &ClusterName) -> String {
    // After a space, such a name would be read as another option.
    let separator = if cluster.as_str().starts_with('-') { '=' } else { ' ' };
    format!(" --cluster{separator}{}", quoted(cluster.as_str()))
}

impl fmt::Display for Suggestion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.line(&Audience::default()))
    }
}
