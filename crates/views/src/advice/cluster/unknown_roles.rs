//! Without gossip or a plan, a member may be a voter or a replica. These notices hold for every assignment of the roles.

use super::{Facts, NO_QUORUM, QUORUM_DELAY};
use crate::advice::notices::notice::{Notice, Severity};
use crate::domain::ids::NodeName;
use crate::domain::reason::Code;
use crate::observed::members::{self, Member};
use crate::text::names;
use crate::text::repair::Repair;

/// With fewer addresses than this and no configured number of voters, the addresses may be only a cluster's seeds.
const MIN_CLUSTER_SIZE: usize = 3;

impl Facts<'_> {
    pub(super) fn lost_quorum_with_any_roles(&self) -> Option<Notice> {
        if self.fewest_voters_down() <= self.spare_voters() {
            return None;
        }
        let notice = self.about_the_down(Code::QUORUM_LOST, NO_QUORUM, "too many voters, so it accepts no writes");
        Some(Notice { delay: QUORUM_DELAY, ..notice })
    }

    /// A voter whose role is known has a notice of its own.
    pub(super) fn voter_down_with_any_roles(&self) -> Option<Notice> {
        let has_known_voter = self.candidates_down().iter().any(|member| !member.is_role_unknown);
        if has_known_voter || self.fewest_voters_down() == 0 {
            return None;
        }
        Some(self.about_the_down(Code::VOTER_DOWN, "a voter is DOWN", "at least one voter"))
    }

    /// The members that are down and may be voters.
    fn candidates_down(&self) -> Vec<&Member> {
        self.unexpectedly_down().filter(|member| member.voter).collect()
    }

    /// How many voters are down if as many as possible of the members that are down are replicas.
    fn fewest_voters_down(&self) -> usize {
        if self.members.iter().all(|member| !member.is_role_unknown) {
            return 0;
        }
        let candidates = self.listed_voters();
        let maybe_up = candidates - self.candidates_down().len();
        match members::expected_voters(self.poll, self.history) {
            // Some voters are not listed, so any member may be a replica.
            Some(voters) if voters > candidates => 0,
            Some(voters) => voters.saturating_sub(maybe_up),
            None if maybe_up == 0 && candidates >= MIN_CLUSTER_SIZE => candidates,
            None => 0,
        }
    }

    fn about_the_down(&self, code: Code, title: &str, included: &str) -> Notice {
        let down = self.candidates_down();
        let nodes: Vec<NodeName> = down.iter().map(|member| member.name.clone()).collect();
        let message = format!("{} are down, and whatever their roles, that includes {included}", names(&nodes));
        let Repair { remedy, command } = self.repair(&down);
        let notice = Notice::new(Severity::Alert, code, None, message);
        Notice { title: Some(title.to_owned()), remedy: Some(remedy), command, ..notice }
    }
}
