//! The result that each case must have. A crash must not change how an update ends, or how often an instance is stopped.

use super::setups::{Apply, Canary, Misleading, Operation, PeerDenial, Setup};
use super::{Case, REPLICA};
use crate::groups::Incident;
use crate::lasting::Damage;
use crate::play::Played;
use crate::scenario::{Command, Cue};

/// The error says what is wrong with a run.
type Checked = Result<(), String>;

impl Case {
    /// Checks the invariants, and then the result that the setup must have.
    pub(super) fn check(&self, played: &Played) -> Checked {
        if let Some(violation) = played.violations.first() {
            return Err(format!("{}: {}", violation.rule, violation.what));
        }

        if self.is_excused(played) {
            return Ok(());
        }

        let setup = &self.setup;
        if setup.lost {
            self.check_data_loss(played)
        } else if setup.formatting {
            let has_failed = played.verdict == "UpdateFailed dataLost";
            ensure(has_failed || self.is_steered(), played, "a failure with dataLost")
        } else if let Some(times) = setup.refusals {
            self.check_refusals(times, played)
        } else if setup.forgotten {
            // A crash or a command may change what the termination meets.
            let has_failed = played.verdict == "UpdateFailed instanceForgotten";
            ensure(has_failed || !self.is_undisturbed(), played, "a failure with instanceForgotten")
        } else if setup.open || (setup.renamed && !setup.waived) {
            let is_rejected = played.verdict == "UpdateRejected" || self.is_steered();
            ensure(is_rejected && played.stops.iter().all(|stops| *stops == 0), played, "a rejection")
        } else if setup.unconfirmed {
            let has_failed = played.verdict == "UpdateFailed catchUpUnconfirmed";
            ensure(has_failed || !self.is_undisturbed(), played, "a failure with catchUpUnconfirmed")
        } else if setup.booked {
            self.check_bookings(played)
        } else if setup.accidents {
            self.check_accidents(played)
        } else if setup.overtaken {
            self.check_overtaken(played)
        } else if setup.undone {
            self.check_undo(played)
        } else if setup.mistaken {
            self.check_mistaken_replica(played)
        } else if let Some(incident) = setup.incident {
            self.check_group_incident(incident, played)
        } else if setup.doubted {
            self.check_code_and_stops("code=earlierDataUnknown", 3, played)
        } else if setup.replacing || matches!(setup.operation, Operation::Image | Operation::HeldImage) {
            self.check_code_and_stops("code=earlierDataUnknown", 0, played)
        } else if setup.operation == Operation::UnaskedRelease {
            self.check_code_and_stops("serverVersion", 0, played)
        } else if setup.unvalidated {
            self.check_code_and_stops("serverLicense", 3, played)
        } else if setup.closed && setup.canary.is_some() {
            self.check_code_and_stops("code=canaryNotElected", 1, played)
        } else if setup.closed {
            self.check_code_and_stops("code=leaderDoesNotResign", 2, played)
        } else if setup.operation == Operation::RefusedPatch {
            self.check_refused_patch(played)
        } else if setup.apply == Some(Apply::Superseded) {
            self.check_supersession(played)
        } else if setup.outage {
            self.check_outage(played)
        } else if let Some(fault) = setup.misleading {
            self.check_misleading_replica(fault, played)
        } else if setup.reverted {
            self.check_reverted_replica(played)
        } else if setup.stopped {
            self.check_stopped_cluster(played)
        } else if setup.starting {
            self.check_starting_voter(played)
        } else if self.must_fail_its_canary(played) {
            self.check_failed_canary(played)
        } else {
            self.check_hazards(played)?;
            self.check_parks(played)?;
            self.check_end(played)?;
            self.check_stops(played)
        }
    }

    fn command(&self) -> Option<Command> {
        self.steering.map(|(command, _)| command)
    }

    /// Whether an operator sends a command, which may change the result.
    fn is_steered(&self) -> bool {
        self.steering.is_some()
    }

    /// Whether there is neither a crash nor a command.
    fn is_undisturbed(&self) -> bool {
        !self.is_steered() && self.crash.is_none()
    }

    /// Whether only the invariants can judge this run.
    fn is_excused(&self, played: &Played) -> bool {
        // The node is started with its previous type, unless a crash keeps it stopped until the denial ends.
        let failed_during_denial = self.setup.denial.is_some() && played.verdict == "UpdateFailed storeLost";

        // Only a crash causes the rerun that is refused.
        let may_be_rerun = self.setup.operation == Operation::RefusedRerun && self.crash.is_some();
        let failed_in_rerun = may_be_rerun && played.verdict == "UpdateFailed taskFailed";

        // The lost quorum may fail the update.
        let loses_the_store = self.setup.apply == Some(Apply::Storeless);

        failed_during_denial || failed_in_rerun || loses_the_store
    }

    /// The second update changes the other two voters, once the operator has retried it.
    fn check_data_loss(&self, played: &Played) -> Checked {
        if self.is_steered() {
            return Ok(());
        }

        let was_parked = played.trace.contains("gate=dataLoss");
        ensure(played.verdict == "UpdateFailed dataLost", played, "a failure with dataLost")?;
        ensure(was_parked, played, "a park of the second update")?;
        ensure(played.trace.contains(" is deleted") == self.setup.deleted, played, "the setup's deletion")?;
        ensure(played.stops == [1, 1, 1], played, "one stop of each node")
    }

    fn check_refusals(&self, times: u32, played: &Played) -> Checked {
        if self.is_steered() {
            return Ok(());
        }

        // After two refusals, the last stop is the operator's.
        let most = 2 + times;
        let start_intents = played.trace.matches(" InstanceStartRequested ").count();
        let start_calls = played.trace.matches(" calls: start ").count();
        let least = if self.crash.is_none() {
            most
        } else if start_calls < start_intents {
            // The crash has kept the node stopped, so every attempt may fall within the first stop for the change back.
            2
        } else {
            // The crash may have lost a refusal, which saves a stop.
            most - 1
        };

        ensure(played.trace.contains("NodeRolledBack esdb-1 type=m6i.large"), played, "the previous type")?;
        ensure((least..=most).contains(&played.stops[0]), played, &format!("{least} to {most} stops of esdb-1"))?;
        ensure(played.stops[1..] == [0, 0], played, "no stop of another node")
    }

    /// A command may free the cluster for the booking that would miss its limit.
    fn check_bookings(&self, played: &Played) -> Checked {
        if self.is_steered() {
            return Ok(());
        }

        for code in ["startMissed", "overwritesLaterResize"] {
            let mut reasons = played.histories.values().flatten().flat_map(|entry| entry.list("reasons"));
            ensure(reasons.any(|reason| reason["code"] == code), played, &format!("a rejection with {code}"))?;
        }
        ensure(played.stops == [2, 2, 2], played, "two stops of each node")
    }

    fn check_accidents(&self, played: &Played) -> Checked {
        if self.is_steered() {
            return Ok(());
        }

        let entries = || played.histories.values().flatten();
        for code in ["alreadyBooked", "unknownInstanceType"] {
            let mut reasons = entries().flat_map(|entry| entry.list("reasons"));
            ensure(reasons.any(|reason| reason["code"] == code), played, &format!("a rejection with {code}"))?;
        }
        let count = |kind: &str| entries().filter(|entry| entry.kind == kind).count();
        ensure(count("CancelRequested") == 1 && count("UpdateSuperseded") == 0, played, "one plain cancellation")?;
        ensure(count("UpdateCompleted") == 2 && played.verdict != "UpdateCompleted", played, "two completed bookings")
    }

    fn check_overtaken(&self, played: &Played) -> Checked {
        if self.is_steered() {
            return Ok(());
        }

        let mut reasons = played.histories.values().flatten().flat_map(|entry| entry.list("reasons"));
        ensure(reasons.any(|reason| reason["code"] == "overwritesLaterResize"), played, "a rejected rollback")?;
        ensure(played.stops == [2, 2, 2], played, "two stops of each node")
    }

    /// The rule `undo` judges the types.
    fn check_undo(&self, played: &Played) -> Checked {
        if self.is_steered() {
            return Ok(());
        }

        ensure(played.trace.contains("is told AlreadyRolledBack"), played, "a refusal of the repeated rollback")?;
        ensure(played.stops == [2, 2, 2], played, "two stops of each node")
    }

    fn check_mistaken_replica(&self, played: &Played) -> Checked {
        ensure(played.stops[..3] == [0; 3], played, "no stop of a voter")?;
        if self.is_steered() {
            return Ok(());
        }

        let is_open = played.trace.contains("is opened for [Down(1)]") && !played.trace.contains(" is resolved");
        ensure(is_open, played, "an open incident for the missing voter")
    }

    /// The invariants judge the group. A crash or a command may avoid the incident, or lose the race.
    fn check_group_incident(&self, incident: Incident, played: &Played) -> Checked {
        if !self.is_undisturbed() {
            return Ok(());
        }

        let event = match incident {
            Incident::Superseded | Incident::SupersededTwice => "GroupLeftSuspended",
            Incident::LiftedWithoutStore => "GroupSuspensionRestored",
            Incident::LiftedAfterAdoption => "GroupSuspensionLifted",
        };
        ensure(played.trace.contains(event), played, event)?;
        ensure(!played.trace.contains("its group terminates"), played, "no terminated member")
    }

    fn check_code_and_stops(&self, code: &str, stops: u32, played: &Played) -> Checked {
        if self.is_steered() {
            return Ok(());
        }

        ensure(played.trace.contains(code), played, code)?;
        ensure(total_stops(played) == stops, played, &format!("{stops} stops in total"))
    }

    /// The invariants judge the wait for the restart.
    fn check_refused_patch(&self, played: &Played) -> Checked {
        let was_cancelled = self.is_steered() && played.verdict == "UpdateCancelled";
        ensure(was_cancelled || played.verdict == "UpdateFailed taskFailed", played, "a failure with taskFailed")
    }

    fn check_supersession(&self, played: &Played) -> Checked {
        if self.is_steered() {
            return Ok(());
        }

        ensure(played.trace.contains("UpdateCompleted"), played, "the completion of the superseding update")
    }

    /// A restart loses the quorum during the outage, which may fail the update.
    fn check_outage(&self, played: &Played) -> Checked {
        if !self.is_undisturbed() {
            return Ok(());
        }

        let event = if self.setup.operation == Operation::Restart { "QuorumLost" } else { "MemberDown" };
        ensure(played.trace.contains(event), played, event)
    }

    /// Without an event store, the current node is started with the type that it has. That fails its resize or rollback.
    fn check_stopped_cluster(&self, played: &Played) -> Checked {
        let has_failed = match played.verdict.as_str() {
            "UpdateFailed storeLost" => self.crash.is_some(),
            "UpdateFailed rollBackFailed" => self.crash.is_some() && self.command() == Some(Command::Rollback),
            _ => false,
        };
        if !has_failed {
            self.check_end(played)?;
        }
        self.check_stops(played)
    }

    fn check_misleading_replica(&self, fault: Misleading, played: &Played) -> Checked {
        let (code, verdict, stops) = match fault {
            Misleading::Unreachable => ("code=nodeNotReached", "UpdateCompleted", 0),
            Misleading::Replaced => ("code=otherInstanceTerminated", "UpdateCancelled", 1),
        };

        if !self.is_steered() {
            ensure(played.trace.contains(code), played, code)?;
            ensure(played.verdict == verdict, played, verdict)?;
        }

        // No command may lead to a stop of a replica that is only unreachable.
        if !self.is_steered() || fault == Misleading::Unreachable {
            ensure(played.stops[REPLICA] == stops, played, &format!("{stops} stops of the replica"))?;
        }
        Ok(())
    }

    fn check_reverted_replica(&self, played: &Played) -> Checked {
        if self.is_steered() {
            return Ok(());
        }

        ensure(played.trace.matches(" UpdatePaused by ").count() == 1, played, "one pause")?;
        ensure(played.verdict == "UpdateCompleted", played, "UpdateCompleted")?;
        // The replica's second stop is the operator's.
        ensure(played.stops == [1, 1, 1, 2], played, "one stop of each node by the update")
    }

    /// The stops are not counted, because the operator's stop adds to the update's.
    fn check_starting_voter(&self, played: &Played) -> Checked {
        if self.is_steered() {
            return Ok(());
        }

        // While that voter is down, a start that was lost in the crash is repeated with the previous type.
        let before_failure = played.trace.split(" InstanceStartFailed ").next().unwrap_or_default();
        let since_intent = before_failure.rsplit(" InstanceStartRequested ").next().unwrap_or_default();
        let was_never_called = since_intent.contains(" WorkerAssigned ") && !since_intent.contains("calls: start ");
        let lost_a_start = was_never_called && played.verdict == "UpdateFailed startDidNotHappen";

        ensure(lost_a_start || played.verdict == "UpdateCompleted", played, "UpdateCompleted")
    }

    /// A cancellation or a rollback may end the update before the verdict on a canary that is too small.
    fn must_fail_its_canary(&self, played: &Played) -> bool {
        let may_end_early = !matches!(self.command(), None | Some(Command::Pause));
        let has_ended_early = may_end_early && played.verdict != "UpdateFailed canaryFailed";
        self.setup.canary.is_some_and(Canary::is_too_small) && !has_ended_early
    }

    fn check_failed_canary(&self, played: &Played) -> Checked {
        ensure(played.verdict == "UpdateFailed canaryFailed", played, "a failure with canaryFailed")?;
        if self.command() == Some(Command::Cancel) {
            return Ok(());
        }

        ensure(total_stops(played) == 2, played, "one stop for the canary's change, and one for its rollback")
    }

    /// Each hazard must take effect, or the setup would test nothing.
    fn check_hazards(&self, played: &Played) -> Checked {
        if !self.setup.hazards || !self.is_undisturbed() {
            return Ok(());
        }

        for effect in ["handedOver", "gate=clock", "gate=credentials", "gate=clusterSize"] {
            ensure(played.trace.contains(effect), played, effect)?;
        }
        Ok(())
    }

    /// A denial of peers and a missing restart each park the update.
    fn check_parks(&self, played: &Played) -> Checked {
        let gate = match self.setup {
            _ if self.is_steered() => return Ok(()),
            Setup { denies_peers: Some(PeerDenial::DeniedStaysUnknown), .. } => "code=catchUpStalled",
            Setup { denies_peers: Some(_), .. } => "gate=peerCalls",
            Setup { operation: Operation::NoRestart, .. } => "gate=restart",
            _ => return Ok(()),
        };
        ensure(played.trace.contains(gate), played, gate)
    }

    fn check_end(&self, played: &Played) -> Checked {
        // A start that was lost in a crash is retried, unless the update was cancelled or rolled back. In that case the
        // node gets its previous type, and the final event reports the lost start.
        const LOST_START: &str = "UpdateFailed startDidNotHappen";

        let ends: &[&str] = match self.steering {
            None | Some((Command::Pause, _)) => &["UpdateCompleted"],
            Some((_, Cue::SecondNode)) => &["UpdateCancelled", LOST_START],
            // The command may come after the end, or before there is anything to roll back.
            Some(_) => &["UpdateCancelled", LOST_START, "UpdateCompleted"],
        };
        ensure(ends.contains(&played.verdict.as_str()), played, &ends.join(" or "))
    }

    fn check_stops(&self, played: &Played) -> Checked {
        let per_change = u32::from(matches!(self.setup.operation, Operation::Resize | Operation::Restart));
        let least = if played.verdict == "UpdateCompleted" { per_change } else { 0 };
        let by_the_update = if self.command() == Some(Command::Rollback) { 2 * per_change } else { per_change };

        // A cancellation gives a node that does not catch up its previous type.
        let may_change_back =
            self.setup.denies_peers == Some(PeerDenial::DeniedStaysUnknown) && self.command() == Some(Command::Cancel);

        for (n, stops) in played.stops.iter().enumerate() {
            let by_the_fault = u32::from(n == REPLICA && self.setup.replica == Some(Damage::NeverStarts));
            let by_the_operator = u32::from(self.setup.stopped);
            let by_the_cancellation = u32::from(n == 0 && may_change_back);
            let most = by_the_update + by_the_fault + by_the_operator + by_the_cancellation;
            ensure((least..=most).contains(stops), played, &format!("{least} to {most} stops of node {n}"))?;
        }
        Ok(())
    }
}

fn ensure(is_met: bool, played: &Played, expected: &str) -> Checked {
    if is_met {
        return Ok(());
    }
    Err(format!("expected {expected}; ended as {}, with {:?} stops", played.verdict, played.stops))
}

fn total_stops(played: &Played) -> u32 {
    played.stops.iter().sum()
}
