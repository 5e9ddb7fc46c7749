//! A spec combined with the configuration of its command. Validation, checks and the digest all use this type.

use super::catalogue::failed_check;
use super::digest;
use super::other_name::PlannedName;
use super::request::check_request;
use crate::domain::auto_scaling::GroupSurvey;
use crate::domain::cluster::ServerVersion;
use crate::domain::data_loss::Unreviewed;
use crate::domain::environment::Environment;
use crate::domain::inspection::Asked;
use crate::domain::reason::Code;
use crate::event::{Operation, Reason, Spec, UpdateRequested};

/// How much an operation disrupts a node, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Disruption {
    /// The node keeps serving.
    None,
    /// The server process restarts.
    Process,
    /// The machine reboots on the same host.
    Machine,
    /// The instance is stopped and started.
    Stop,
}

/// A spec, and the result of looking its command up in a configuration.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ResolvedSpec {
    spec: Spec,
    /// The disruption that the command declares, or why it is not allowed. `None` if it was not looked up.
    command: Option<Result<Disruption, Reason>>,
    /// The survey of the Auto Scaling groups.
    group_survey: GroupSurvey,
    /// The unreviewed data losses and doubts of the cluster's earlier updates, once the read has been attempted.
    data_losses: Option<Asked<Unreviewed>>,
    /// The names in the event store. They are read only while the cluster's own name has no plan.
    planned_names: Vec<PlannedName>,
    environment: Option<Environment>,
    /// Whether the probe would make the first write to the cluster, without consent. `None` if that was not read.
    probe_needs_consent: Option<Asked<bool>>,
    pub(super) counts_as_due: bool,
}

impl From<Spec> for ResolvedSpec {
    fn from(spec: Spec) -> Self {
        Self { spec, ..Self::default() }
    }
}

impl ResolvedSpec {
    /// Adds the result of looking up the command in the configuration.
    #[must_use]
    pub fn with_command(self, command: Result<Disruption, Reason>) -> Self {
        Self { command: Some(command), ..self }
    }

    /// Makes the checks fail that would only warn until a booking is due.
    #[must_use]
    pub fn counted_as_due(self) -> Self {
        Self { counts_as_due: true, ..self }
    }

    /// Sets the input of the preflight checks of Auto Scaling groups.
    pub fn set_group_survey(&mut self, survey: &GroupSurvey) {
        if self.group_survey != *survey {
            self.group_survey = survey.clone();
        }
    }

    pub(super) fn group_survey(&self) -> &GroupSurvey {
        &self.group_survey
    }

    /// Sets the data losses and doubts that the plan must report and record, or why they could not be read.
    pub fn set_data_losses(&mut self, losses: Asked<Unreviewed>) {
        self.data_losses = Some(losses);
    }

    pub fn data_losses(&self) -> Option<&Asked<Unreviewed>> {
        self.data_losses.as_ref()
    }

    pub fn set_planned_names(&mut self, names: Vec<PlannedName>) {
        self.planned_names = names;
    }

    pub(super) fn planned_names(&self) -> &[PlannedName] {
        &self.planned_names
    }

    /// Sets what this process knows about its AWS account, credentials and clock.
    pub fn set_environment(&mut self, environment: Environment) {
        self.environment = Some(environment);
    }

    pub(crate) fn environment(&self) -> Option<&Environment> {
        self.environment.as_ref()
    }

    pub fn set_probe_needs_consent(&mut self, needs_consent: Asked<bool>) {
        self.probe_needs_consent = Some(needs_consent);
    }

    pub fn probe_needs_consent(&self) -> Option<&Asked<bool>> {
        self.probe_needs_consent.as_ref()
    }

    pub fn spec(&self) -> &Spec {
        &self.spec
    }

    pub fn operation(&self) -> &Operation {
        &self.spec.operation
    }

    /// Whether the operation runs a command that has not been looked up in the configuration.
    pub fn is_unchecked(&self) -> bool {
        matches!(self.operation(), Operation::Run(_)) && self.command.is_none()
    }

    /// The disruption to each node. An unknown command is assumed to restart the machine.
    pub fn disruption(&self) -> Disruption {
        match (self.operation(), &self.command) {
            (Operation::Resize | Operation::Restart, _) => Disruption::Stop,
            (Operation::Run(_), Some(Ok(declared))) => *declared,
            (Operation::Reboot | Operation::Run(_), _) => Disruption::Machine,
            (Operation::Scavenge(_), _) => Disruption::None,
        }
    }

    /// The server version that a command must leave on each node.
    pub fn expected_version(&self) -> Option<&str> {
        let Operation::Run(run) = self.operation() else { return None };
        let expected =
            run.expected_version(matches!(self.command, Some(Ok(declared)) if declared >= Disruption::Process))?;

        // `--expect-version 26` must not hide that the argument names 26.2.3.
        let release = run.named_release().filter(|release| ServerVersion::satisfies(release, expected));
        Some(release.unwrap_or(expected))
    }

    /// The release line to which the nodes are restarted, if the operation names one. `26` counts as 26.0.
    pub fn upgrade_target(&self) -> Option<ServerVersion> {
        if self.disruption() == Disruption::None {
            return None;
        }
        ServerVersion::parse(&format!("{}.0", self.expected_version()?))
    }

    /// Validates the request independently of the cluster's state.
    pub fn validate(&self, request: &UpdateRequested, allowed_types: &[String]) -> Vec<Reason> {
        let mut reasons = check_request(self.operation(), request, allowed_types);
        if let Some(Err(refusal)) = &self.command {
            reasons.push(refusal.clone());
        }
        reasons
    }

    /// Refuses a new request whose digest belongs to another operation. That needs no survey.
    pub fn check_digest(&self, request: &UpdateRequested) -> Option<Reason> {
        let requested = request.plan_digest.as_ref()?;
        if digest::may_be_of(requested, self.operation()) {
            return None;
        }

        let found = format!("digest {requested} belongs to a different operation or different arguments");
        Some(failed_check(Code::PLAN_DIGEST_DIFFERS, found))
    }
}
