//! What a plan makes of a dry run that EC2 answers with neither success nor a denial.

use std::collections::BTreeMap;
use std::sync::Arc;

use esdb_rollout_core::domain::ec2::classify;
use esdb_rollout_core::domain::ids::{InstanceId, InstanceType};
use esdb_rollout_core::domain::inspection::{IamAction, Inspection, Unanswered};
use esdb_rollout_core::ports::wrapper::FleetWrapper;
use esdb_rollout_core::ports::{Fleet, FleetError};
use esdb_rollout_rig::{Rig, quick_world, request};
use esdb_rollout_views::plan::PlanView;

/// Answers the dry run of a type change with an error code.
struct FailingDryRun {
    inner: Arc<dyn Fleet>,
    code: &'static str,
}

impl FleetWrapper for FailingDryRun {
    fn inner(&self) -> &dyn Fleet {
        &*self.inner
    }

    async fn inspect(&self, instances: &BTreeMap<InstanceId, Vec<InstanceType>>) -> Inspection {
        let error = FleetError {
            call: IamAction::Modify.to_string(),
            class: classify(self.code),
            code: self.code.into(),
            message: "EC2's own words".into(),
            request_id: None,
        };

        let mut inspection = self.inner.inspect(instances).await;
        inspection.rights.insert(IamAction::Modify, Unanswered::from(error).into());
        inspection
    }
}

#[tokio::test(start_paused = true, crate = "esdb_rollout_rig::seeded")]
async fn an_error_is_quoted_and_only_a_denial_or_the_free_plan_refuses() {
    for (code, verdict, advice) in [
        ("UnauthorizedOperation", "refused", "IAM"),
        ("FreeTierRestrictionError", "refused", "paid plan"),
        ("IncorrectInstanceState", "readyWithWarnings", "the real call"),
        ("SomethingNew", "readyWithWarnings", "the real call"),
    ] {
        let rig = Rig::new(quick_world(767));
        let request = request("m6i.xlarge");
        let rig = Rig { fleet: Arc::new(FailingDryRun { inner: rig.fleet.clone(), code }), ..rig.share() };
        let handle = rig.worker(0).clusters.values().next().unwrap().clone();

        let assessment = rig.preview(&handle, &request, &[]).await.assessment;
        let plan = PlanView::new(
            &request,
            request.spec.clone().into(),
            &assessment,
            vec![],
            Default::default(),
            None,
            rig.clock.wall(),
        );
        let text = plan.text(false);

        assert_eq!(serde_json::json!(plan.verdict), verdict, "{text}");
        assert!(text.contains(&format!("{code}: EC2's own words")), "{text}");
        assert!(text.contains(advice), "{text}");
        assert_eq!(text.contains("IAM"), advice == "IAM", "only a denial mentions IAM: {text}");
    }
}
