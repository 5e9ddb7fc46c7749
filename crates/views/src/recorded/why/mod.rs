//! Explains what an update is currently waiting for, using only its own stream.

mod blocked;
mod canary;
mod ending;
mod node;
mod notes;
mod operator;
mod precedence;
mod predecessor;
mod request;

use serde::Serialize;

pub use self::ending::{FINAL_CHECK, when_cancelled, when_it_ends};
pub use self::notes::restart_before_failure;
pub(crate) use self::operator::awaited;
pub use self::operator::held_by_a_person;
pub use self::precedence::{blocker, why};
pub use self::predecessor::awaiting_predecessor;
pub use self::request::{booking_remedy, no_worker, scheduled};
use crate::domain::reason::{Code, FROZEN, PAUSED};
use crate::event::{Number, Reason, StepDelayed, UpdateParked};
use crate::lifecycle::measurement::Measurement;
use crate::text;
use crate::text::line::{Kind, Text};
use crate::text::short_seconds;

/// The reason why the next step has not started yet.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub struct Why {
    /// A stable code for scripts.
    pub code: String,
    /// A description for operators.
    pub detail: Text,
    /// Related measurements, such as elapsed seconds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub numbers: Vec<Number>,
    /// What the operator should do, or `None` if no action is needed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<Text>,
}

impl Why {
    /// Creates a reason without measurements or a remedy.
    pub fn of(code: Code, detail: impl Into<Text>) -> Self {
        Self::with_stored_code(code.as_str(), detail)
    }

    /// A reason with a code from a stream, which may be EC2's or a later release's.
    pub(crate) fn with_stored_code(code: &str, detail: impl Into<Text>) -> Self {
        Self { code: code.into(), detail: detail.into(), numbers: Vec::new(), remedy: None }
    }

    /// Adds a remedy.
    pub fn remedy(self, remedy: impl Into<Text>) -> Self {
        Self { remedy: Some(remedy.into()), ..self }
    }

    /// One reason of a rejection.
    pub fn of_reason(reason: &Reason) -> Self {
        Self::with_stored_code(&reason.code, Text::stored(&reason.found)).remedy(Text::stored(&reason.remedy))
    }

    /// The reason why the update was parked.
    pub(crate) fn of_parked(parked: &UpdateParked) -> Self {
        Self::with_stored_code(&parked.code, Text::stored(&parked.found)).remedy(Text::stored(&parked.remedy))
    }

    /// The reason for a recorded delay.
    pub(crate) fn of_delay(delayed: &StepDelayed) -> Self {
        // A pause and a freeze quote a user's reason, so only what follows that can have a command of ours.
        let detail = match delayed.detail.rsplit_once("; to ") {
            Some((cause, remedy)) if [PAUSED, FROZEN].contains(&delayed.reason.as_str()) => {
                text!("{}; to {}", Text::quoted(cause), Text::stored(remedy))
            }
            _ => Text::stored(&delayed.detail),
        };
        Self { numbers: delayed.numbers.clone(), ..Self::with_stored_code(&delayed.reason, detail) }
    }

    /// Formats the code, detail and measurements.
    pub fn what(&self) -> Text {
        text!("{}: {}", &self.code, self.sentence())
    }

    /// Formats the detail and measurements.
    pub fn sentence(&self) -> Text {
        let numbers = numbers(&self.numbers);
        if numbers.is_empty() { self.detail.clone() } else { text!("{} ({numbers})", &self.detail) }
    }

    /// Whether the detail quotes who paused the update, or why.
    pub fn quotes_a_pause(&self) -> bool {
        self.code == PAUSED && self.detail.parts().any(|(_, kind)| *kind == Kind::Quoted)
    }

    /// Formats a line of progress. Like an error, it starts with the code only if an operator has to act.
    pub fn progress(&self) -> Text {
        if self.remedy.is_some() { self.line() } else { text!("{} [{}]", self.sentence(), &self.code) }
    }

    /// Formats [`Why::what`] and the remedy as one line.
    pub fn line(&self) -> Text {
        Text::join([self.what()].iter().chain(&self.remedy), "; ")
    }
}

/// Formats measurements, such as `40 s, attempt 3`.
pub fn numbers(numbers: &[Number]) -> String {
    numbers.iter().filter_map(format_number).collect::<Vec<_>>().join(", ")
}

fn format_number(number: &Number) -> Option<String> {
    let value = number.value;
    let duration = if value < 120.0 { format!("{value} s") } else { short_seconds(value) };
    Some(match Measurement::named(&number.name) {
        // The detail text already includes these.
        Some(Measurement::Doubts | Measurement::SecondsBehind | Measurement::IndexSecondsBehind) => return None,
        Some(Measurement::Attempt) => format!("attempt {value}"),
        Some(Measurement::Seconds) => duration,
        Some(Measurement::SecondsLeft) => format!("{duration} left"),
        Some(Measurement::SecondsSpanned) => format!("{duration} spanned"),
        Some(Measurement::BytesBehind) => format!("{:.1} MB behind", value / 1e6),
        Some(Measurement::FailedStarts) if value == 1.0 => "1 failed start".into(),
        Some(Measurement::Refreshes) if value == 1.0 => "1 refresh".into(),
        _ => format!("{value} {}", number.name),
    })
}

/// The requester that `apply` records in its own pause commands, so that it never resumes a pause that an operator
/// requested.
pub const PAUSED_BY_APPLY: &str = crate::foreground::BY_APPLY;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::domain::reason::WINDOW_CLOSED;
    use crate::event::*;
    use crate::recorded::why::blocked::delayed;
    use crate::test_history::{self, HistoryBuilder};

    use crate::lifecycle::state::fold;

    fn of(builder: &HistoryBuilder) -> Why {
        why(test_history::UPDATE, &fold(&builder.history), &builder.folded(), builder.now())
            .expect("the update has not ended")
    }

    #[test]
    fn a_request_without_a_worker_shows_its_age() {
        let mut builder = HistoryBuilder::requested();
        builder.advance(12);
        let why = of(&builder);
        assert_eq!(why.code, "noWorker");
        assert_eq!(why.detail, "no worker has picked up the update; requested 12s ago");
        assert!(why.remedy.is_some());
    }

    #[test]
    fn a_rollback_ends_the_delay_for_a_pause() {
        use crate::event::{PauseRequested, RollbackRequested, UpdatePaused};
        let mut builder = HistoryBuilder::planned();
        builder.push(PauseRequested::default()).push(UpdatePaused { by: None, why: None });
        builder.push(StepDelayed {
            node: None,
            step: "select".into(),
            reason: "paused".into(),
            detail: String::new(),
            numbers: vec![],
            freeze_revision: None,
            unresponsive: Vec::new(),
            workloads: None,
        });
        builder.push(RollbackRequested::default());
        assert_eq!(of(&builder).code, "rollingBack");
    }

    #[test]
    fn a_step_shows_its_elapsed_time() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).stop("esdb-2").advance(40);
        assert_eq!(of(&builder).line(), "stopAwaited: stopping esdb-2 (40s)");
    }

    #[test]
    fn a_recorded_delay_takes_precedence_over_the_step() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower);
        builder.push(StepDelayed {
            node: Some("esdb-2".into()),
            step: "selected".into(),
            reason: "voterNotReady".into(),
            detail: "esdb-3 is 7.5 s behind".into(),
            numbers: [("seconds behind", 7.5), ("try", 3.0)]
                .map(|(name, value)| Number { name: name.into(), value })
                .to_vec(),
            freeze_revision: None,
            unresponsive: Vec::new(),
            workloads: None,
        });
        assert_eq!(of(&builder).line(), "voterNotReady: esdb-3 is 7.5 s behind (attempt 3)", "the lag is shown once");
    }

    #[test]
    fn a_closed_window_shows_when_it_opens() {
        let mut builder = HistoryBuilder::planned();
        let detail = "its window is closed; it opens Sat 3 Jan 02:00 (Europe/Madrid)".to_owned();
        let (node, step, reason) = (None, String::new(), WINDOW_CLOSED.to_owned());
        builder.push(StepDelayed {
            node,
            step,
            reason,
            detail: detail.clone(),
            numbers: vec![],
            freeze_revision: None,
            unresponsive: Vec::new(),
            workloads: None,
        });
        let mut state = fold(&builder.history);
        assert_eq!(delayed(&state, builder.now()).unwrap().detail, detail);
        let window = Window { cron: "0 2 * * SAT".into(), minutes: 180, time_zone: "Europe/Madrid".into() };
        state.request.as_mut().unwrap().window = Some(window);
        let shown = delayed(&state, builder.now()).unwrap().detail;
        assert!(shown.ends_with("Sat 3 Jan 02:00 (Europe/Madrid), in 2 days"), "{shown}");
    }

    #[test]
    fn numbers_are_formatted_with_units() {
        let of = |name: &str, value: f64| numbers(&[Number { name: name.into(), value }]);
        for (name, value, shown) in [
            ("seconds", 40.0, "40 s"),
            ("seconds left", 754.2, "12m34s left"),
            ("bytes behind", 123_456_789.0, "123.5 MB behind"),
            ("try", 3.0, "attempt 3"),
            ("doubts", 1.0, ""),
            ("refreshes", 2.0, "2 refreshes"),
            ("failed starts", 1.0, "1 failed start"),
        ] {
            assert_eq!(of(name, value), shown);
        }
    }

    #[test]
    fn an_approval_and_a_pause_name_the_next_command() {
        let mut builder = HistoryBuilder::planned();
        builder.push(ApprovalAwaited {
            gate: Gate::BeforeLeader,
            node: Some("esdb-1".into()),
            detail: "esdb-1 is next".into(),
        });
        let at = builder.last().0;
        assert_eq!(
            of(&builder).remedy.unwrap(),
            format!("to approve: `esdb-rollout approve {} --answers {at}`", test_history::UPDATE)
        );
        builder
            .push(PauseRequested { by: Some("ada".into()), why: Some("lunch".into()) })
            .push(UpdatePaused { by: Some("ada".into()), why: Some("lunch".into()) });
        assert_eq!(of(&builder).detail, "paused by ada: lunch");
        builder.push(CancelRequested::default());
        assert_eq!(of(&builder).code, "cancelling");
        assert!(!fold(&builder.history).needs_a_person(), "a cancelled update awaits no approval");
    }

    #[test]
    fn a_pause_or_approval_is_shown_only_before_the_current_node_is_stopped() {
        let awaited = |gate| ApprovalAwaited { gate, node: Some("esdb-1".into()), detail: "it leads".into() };
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-1", Role::Leader).push(awaited(Gate::BeforeLeader));
        assert_eq!(of(&builder).code, "approvalAwaited");
        let mut paused = HistoryBuilder::planned();
        paused.select("esdb-2", Role::Follower).push(PauseRequested::default()).push(UpdatePaused::default());
        let shown = of(&paused);
        assert_eq!((shown.code.as_str(), shown.remedy.is_some()), ("paused", true));
        paused.push(RollbackRequested::default());
        assert_eq!(of(&paused).code, "safeToStopAwaited", "a rollback releases the node despite the pause");
        let mut down = HistoryBuilder::planned();
        down.select("esdb-2", Role::Follower).stop("esdb-2");
        down.push(PauseRequested::default()).push(UpdatePaused::default());
        assert_eq!(of(&down).code, "stopAwaited");
        let mut back = HistoryBuilder::planned();
        back.select("esdb-2", Role::Follower).change("esdb-2").push(RollbackRequested::default());
        assert_eq!(of(&back).code, "rollingBack");
        back.push(awaited(Gate::DataUnknown));
        assert_eq!(of(&back).code, "approvalAwaited");
        let mut unverified = fold(&back.history);
        unverified.data_unknown.push((back.last(), "esdb-2".into()));
        let shown = held_by_a_person(test_history::UPDATE, &unverified, &[]).unwrap().line();
        assert!(shown.contains("cannot confirm that esdb-2 kept its data; first check"), "{shown}");
    }

    #[test]
    fn a_rollback_clears_only_an_earlier_pause() {
        let held = |builder: &HistoryBuilder| {
            held_by_a_person(test_history::UPDATE, &fold(&builder.history), &builder.history)
        };
        let mut builder = HistoryBuilder::planned();
        builder.push(PauseRequested::default()).push(PauseRequested::default()).push(UpdatePaused::default());
        builder.push(RollbackRequested::default());
        assert_eq!(held(&builder), None);
        builder.push(UpdatePaused::default());
        assert_eq!(held(&builder), None, "an older worker acknowledges a pause that was requested before the rollback");
        builder
            .push(PauseRequested { by: Some("ada".into()), why: None })
            .push(UpdatePaused { by: Some("ada".into()), why: None });
        let shown = held(&builder).unwrap().line();
        assert_eq!(
            shown,
            format!("paused: paused by ada; to continue: `esdb-rollout resume {}`", test_history::UPDATE)
        );
        let mut doubted = HistoryBuilder::planned();
        doubted.push(ApprovalAwaited { gate: Gate::DataUnknown, node: None, detail: String::new() });
        doubted.push(RollbackRequested::default());
        assert_eq!(held(&doubted).unwrap().code, "approvalAwaited");
        builder.push(CancelRequested::default());
        assert_eq!(held(&builder), None, "a cancelled update ends despite the pause");
    }

    #[test]
    fn a_rollback_request_drops_the_remedy_unless_an_older_worker_wrote_it() {
        let mut builder = HistoryBuilder::planned();
        builder.select("esdb-2", Role::Follower).change("esdb-2");
        let (code, found) = ("nodeSilent".to_owned(), "esdb-2 has not answered".to_owned());
        builder.push(UpdateParked { code, found, remedy: "read the log".into(), gate: None, unresponsive: Vec::new() });
        assert_eq!(of(&builder).line(), "nodeSilent: esdb-2 has not answered; read the log");
        builder.push(RollbackRequested::default());
        let noted = "nodeSilent: esdb-2 has not answered; a rollback has been requested";
        assert_eq!(of(&builder).line(), format!("{noted}; read the log"));
        let accepted =
            UpdateAccepted { request: test_history::request(), cluster_id: String::new(), spec: Some(Box::default()) };
        builder.history[2].body = Event::from(accepted).into();
        let history = builder.folded();
        assert_eq!(why(test_history::UPDATE, history.state(), &history, builder.now()).unwrap().line(), noted);
    }

    #[test]
    fn an_ended_update_waits_for_nothing() {
        let builder = HistoryBuilder::completed();
        assert_eq!(why(test_history::UPDATE, &fold(&builder.history), &builder.folded(), builder.now()), None);
    }
}
