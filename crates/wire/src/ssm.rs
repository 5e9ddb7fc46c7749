//! The part of Systems Manager that the packaged patch script uses, served on the EC2 endpoint in AWS JSON 1.1.
//!
//! Every instance lacks patches at first. The first `AWS-RunPatchBaseline` on it therefore reboots it, and later ones
//! change nothing. A simulated node has no shell, so the only other command is the script that holds the server's
//! package, which succeeds without running.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{FromRequest, Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use esdb_rollout_core::domain::instance::InstanceState;
use esdb_rollout_sim::model::{Ec2Fault, fault};
use esdb_rollout_sim::world::{SimWorld, World};
use serde::Deserialize;
use serde_json::{Value, json};
use uuid::Uuid;

const PATCH_DOCUMENT: &str = "AWS-RunPatchBaseline";
const SHELL_DOCUMENT: &str = "AWS-RunShellScript";
/// The line with which `ssm-patch.sh` calls `packaging/upkeep/node/hold.sh`.
const HOLD_CALL: &str = "\nhold_server </dev/null\n";

/// The fields of all supported requests.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Parameters {
    instance_id: Option<String>,
    instance_ids: Vec<String>,
    command_id: Option<String>,
    document_name: String,
    comment: String,
    parameters: Value,
    filters: Vec<Filter>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Filter {
    key: String,
    values: Vec<String>,
}

/// A command for one instance.
struct Command {
    id: String,
    node: usize,
    document: &'static str,
    comment: String,
    output: &'static str,
    /// When its reboot is over, in the world's time.
    ends_at: Duration,
    is_cancelled: bool,
}

impl Command {
    fn status(&self, world: &World) -> &'static str {
        if self.is_cancelled {
            "Cancelled"
        } else if world.now() < self.ends_at {
            "InProgress"
        } else {
            "Success"
        }
    }

    fn as_command(&self, world: &World) -> Value {
        json!({
            "CommandId": self.id, "DocumentName": self.document, "Comment": self.comment,
            "InstanceIds": [world.instance_of(self.node)], "Status": self.status(world),
        })
    }

    fn as_invocation(&self, world: &World) -> Value {
        let status = self.status(world);
        let output = if status == "Success" { self.output } else { "" };
        json!({
            "CommandId": self.id, "DocumentName": self.document, "Comment": self.comment,
            "InstanceId": world.instance_of(self.node), "Status": status, "StatusDetails": status,
            "CommandPlugins": [{ "Name": "PatchLinux", "Status": status, "Output": output }],
        })
    }
}

#[derive(Default)]
struct SystemsManager {
    commands: Vec<Command>,
}

impl SystemsManager {
    fn perform(&mut self, world: &mut World, action: &str, request: Parameters) -> Result<Value, Ec2Fault> {
        match action {
            "DescribeInstanceInformation" => instance_information(world, &request.filters),
            "ListCommands" => {
                let commands = self.selected(world, &request).map(|command| command.as_command(world));
                Ok(json!({ "Commands": Value::from_iter(commands) }))
            }
            "ListCommandInvocations" => {
                let invocations = self.selected(world, &request).map(|command| command.as_invocation(world));
                Ok(json!({ "CommandInvocations": Value::from_iter(invocations) }))
            }
            "CancelCommand" => self.cancel(world, &request),
            "SendCommand" => self.send(world, request),
            _ => Err(unsupported(format!("does not support {action}"))),
        }
    }

    /// Returns the commands that match the request's command ID and instance ID, newest first.
    fn selected(&self, world: &World, request: &Parameters) -> impl Iterator<Item = &Command> {
        self.commands.iter().rev().filter(|command| {
            request.command_id.as_ref().is_none_or(|id| *id == command.id)
                && request.instance_id.as_ref().is_none_or(|id| id == world.instance_of(command.node).as_str())
        })
    }

    fn cancel(&mut self, world: &World, request: &Parameters) -> Result<Value, Ec2Fault> {
        let command = self.commands.iter_mut().find(|command| request.command_id.as_ref() == Some(&command.id));
        let command = command.ok_or_else(|| fault("InvalidCommandId", "no command has this ID"))?;
        if world.now() < command.ends_at {
            command.is_cancelled = true;
        }
        Ok(json!({}))
    }

    fn send(&mut self, world: &mut World, request: Parameters) -> Result<Value, Ec2Fault> {
        let option = |name: &str| request.parameters[name][0].as_str();
        let is_hold = option("commands").is_some_and(|script| script.contains(HOLD_CALL));
        let is_install = option("Operation") == Some("Install") && option("RebootOption") != Some("NoReboot");
        let document = if is_hold { SHELL_DOCUMENT } else { PATCH_DOCUMENT };
        if request.document_name != document || !(is_hold || is_install) {
            return Err(unsupported(format!("runs only {PATCH_DOCUMENT}, with Install and RebootIfNeeded")));
        }

        let [instance] = &request.instance_ids[..] else {
            return Err(unsupported("sends a command to exactly one instance ID".to_owned()));
        };
        let node = (0..world.node_count()).find(|n| world.instance_of(*n).as_str() == instance && is_online(world, *n));
        let node = node.ok_or_else(|| fault("InvalidInstanceId", format!("{instance} is not a running instance")))?;

        let is_patched = self.commands.iter().any(|command| command.node == node && command.document == PATCH_DOCUMENT);
        let (output, duration) = if is_hold {
            ("a simulated node has no package to hold", Duration::ZERO)
        } else if is_patched {
            ("no simulated patch is missing", Duration::ZERO)
        } else {
            world.restart_from_inside(node, world.config().boot);
            ("installed the simulated patches and rebooted", world.config().boot)
        };

        let command = Command {
            id: Uuid::from_u128(self.commands.len() as u128 + 1).to_string(),
            node,
            document,
            comment: request.comment,
            output,
            ends_at: world.now() + duration,
            is_cancelled: false,
        };
        let response = json!({ "Command": command.as_command(world) });
        self.commands.push(command);
        Ok(response)
    }
}

fn is_online(world: &World, node: usize) -> bool {
    world.instance_state(node) == InstanceState::Running
}

fn instance_information(world: &World, filters: &[Filter]) -> Result<Value, Ec2Fault> {
    if filters.iter().any(|filter| filter.key != "InstanceIds") {
        return Err(unsupported("filters only by InstanceIds".to_owned()));
    }

    let is_selected = |n: &usize| filters.iter().all(|filter| filter.values.contains(&world.instance_of(*n).0));
    let instances = (0..world.node_count()).filter(is_selected).map(|n| {
        let ping = if is_online(world, n) { "Online" } else { "ConnectionLost" };
        json!({ "InstanceId": world.instance_of(n), "PingStatus": ping })
    });
    Ok(json!({ "InstanceInformationList": Value::from_iter(instances) }))
}

fn unsupported(limit: String) -> Ec2Fault {
    fault("ValidationException", format!("the simulated cluster's Systems Manager {limit}"))
}

/// Adds Systems Manager to the router of the other AWS services.
pub(super) fn add_to(router: Router, world: SimWorld) -> Router {
    router.layer(from_fn_with_state((world, Arc::default()), respond))
}

async fn respond(
    State((world, service)): State<(SimWorld, Arc<Mutex<SystemsManager>>)>,
    request: Request,
    next: Next,
) -> Response {
    let target = request.headers().get("x-amz-target").and_then(|target| target.to_str().ok());
    let Some(action) = target.and_then(|target| target.strip_prefix("AmazonSSM.")).map(str::to_owned) else {
        return next.run(request).await;
    };

    let parameters = match Bytes::from_request(request, &()).await {
        Ok(body) => serde_json::from_slice(&body).map_err(|error| error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    let result = match parameters {
        Ok(parameters) => {
            world.with(|w| service.lock().unwrap_or_else(PoisonError::into_inner).perform(w, &action, parameters))
        }
        Err(error) => Err(fault("SerializationException", error)),
    };

    let (status, body) = match result {
        Ok(body) => (StatusCode::OK, body),
        Err(fault) => (StatusCode::BAD_REQUEST, json!({ "__type": fault.code, "message": fault.message })),
    };
    (status, [(CONTENT_TYPE, "application/x-amz-json-1.1")], body.to_string()).into_response()
}
