//! Checks that no user but the operators can control updates.

use futures::future::join_all;

use super::findings::Findings;
use crate::app::access::verify::{Verdict, verify};
use crate::app::failure::Failure;
use crate::app::poll::store_terms;
use crate::cli::output::advice::init_command;
use crate::cli::wire::Adapters;
use crate::codec::access::{Method, Opening};
use crate::config::Config;
use crate::esdb::EventStoreLog;
use crate::ports::EventLog;
use crate::store::protection::Protection;
use crate::views::{Suggestion, Text};

const CHECK: &str = "write access";

pub(super) async fn check(config: &Config, user: Option<&str>, log: &EventStoreLog, findings: &mut Findings) {
    if let Err(failure) = check_clusters(config, user, log, findings).await {
        findings.fail(CHECK, failure, "correct that, and run `doctor` again");
    }
}

async fn check_clusters(
    config: &Config,
    user: Option<&str>,
    log: &EventStoreLog,
    findings: &mut Findings,
) -> Result<(), Failure> {
    let mut restricted = Config { clusters: Default::default(), ..config.clone() };
    let mut recorded = None;
    let mut is_refused = false;
    let read =
        async |cluster| (Protection::read(log, cluster).await, store_terms(config, Some(&Adapters), cluster).await);
    let (reads, supports_policies) = tokio::join!(join_all(config.clusters.keys().map(read)), log.supports_policies());
    for ((cluster, settings), (protection, terms)) in config.clusters.iter().zip(reads) {
        let protection = protection?;
        if let Some(reason) = protection.refusal(cluster, terms) {
            is_refused = true;
            findings.fail(CHECK, reason.found, Text::stored(&reason.remedy));
            continue;
        }

        match protection {
            Protection::Restricted(method) => {
                recorded = Some(method);
                restricted.clusters.insert(cluster.clone(), settings.clone());
            }
            Protection::Pending => findings.ok_with_summary(
                CHECK,
                format!("the first write will restrict the updates of {cluster} to operators"),
                "restricted by the first write",
            ),
            Protection::Open(Opening::NoUsers) => {}
            Protection::Open(opening) => {
                findings.note(CHECK, format!("{}, which `allow_open_store` accepts", opening.found(cluster)));
            }
        }
    }

    if let Some(method) = recorded {
        let verdict = verify(log, &restricted, method, supports_policies).await?;
        report(verdict, method, &init_command(user.unwrap_or("USER"), config), findings);
    } else if !is_refused && !log.has_users().await {
        findings.ok(CHECK, "no users: whoever can reach the event store can control updates");
    }
    Ok(())
}

fn report(verdict: Verdict, method: Method, admins_command: &Suggestion, findings: &mut Findings) {
    let means = match method {
        Method::StreamAcls => "stream ACLs",
        Method::StreamPolicies => "the stream policies",
        Method::DefaultAcl => "the default ACL",
    };
    match verdict {
        Verdict::InEffect => findings.ok(CHECK, format!("restricted to operators, by {means}")),
        Verdict::Unverified => {
            let way = match method {
                Method::StreamAcls => "run `doctor` with an admin's login, or `init` once as a member of $ops",
                Method::StreamPolicies | Method::DefaultAcl => "run `doctor` with an admin's login",
            };
            findings.note(
                CHECK,
                format!("unverified: this user cannot test the restriction by {means}. To test it, {way}"),
            );
        }
        Verdict::Unlocked(stream) => {
            let found = format!("{stream} has no lock that the server reads, so any database user can write it");
            findings.fail(CHECK, found, Suggestion::Bare("init"));
        }
        Verdict::Void => {
            let found = format!("the restriction by {means} has no effect, so any database user may control updates");
            findings.fail(CHECK, found, admins_command);
        }
    }
}
