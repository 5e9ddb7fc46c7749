//! The user accounts of a secure cluster, and the HTTP routes that manage them. The responses follow the server's source
//! (`UsersController`, `UserManagementService`). `users` decides who may call them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::extract::{Path, State};
use axum::http::header::LOCATION;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use percent_encoding::utf8_percent_encode;
use serde::Deserialize;
use serde_json::{Value, json};

use super::atom::NAME;
use super::headers::{build_response, not_found, other_method};
use super::node::Node;
use super::security::Security;
use super::users::Caller;
use esdb_rollout_sim::world::User;

/// The values of `Access-Control-Allow-Methods`.
const COLLECTION: &str = "POST, OPTIONS";
const ACCOUNT: &str = "GET, PUT, OPTIONS";

/// The current users of a cluster, by name. All its nodes share them. An insecure cluster has none.
#[derive(Clone, Debug, Default)]
pub(super) struct Accounts(Arc<Mutex<BTreeMap<String, Arc<User>>>>);

impl Accounts {
    /// Creates the accounts of the initial users.
    pub(super) fn of(security: &Security) -> Accounts {
        let users = security.users.iter().map(|user| (user.name.clone(), Arc::clone(user))).collect();
        Accounts(Arc::new(Mutex::new(users)))
    }

    pub(super) fn find(&self, name: &str) -> Option<Arc<User>> {
        self.lock().get(name).cloned()
    }

    /// Adds a user. If the name exists with the same password, this succeeds and changes nothing.
    fn create(&self, user: User) -> Outcome {
        let mut users = self.lock();
        match users.get(&user.name) {
            Some(existing) if existing.password == user.password => Outcome::Created,
            Some(_) => Outcome::Conflict,
            None => {
                users.insert(user.name.clone(), Arc::new(user));
                Outcome::Created
            }
        }
    }

    fn set_groups(&self, name: &str, groups: Vec<String>) -> Outcome {
        let mut users = self.lock();
        let Some(user) = users.get_mut(name) else { return Outcome::NotFound };
        Arc::make_mut(user).groups = groups;
        Outcome::Done
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Arc<User>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Done,
    Created,
    NotFound,
    Conflict,
}

/// The body of a request that creates a user.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NewUser {
    #[serde(alias = "loginName")]
    login_name: String,
    #[serde(alias = "password")]
    password: String,
    #[serde(alias = "groups")]
    groups: Option<Vec<String>>,
}

/// The body of a request that changes a user.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Change {
    #[serde(alias = "groups")]
    groups: Option<Vec<String>>,
}

/// The routes below `/users`. The list of users is not simulated.
pub(super) fn router() -> Router<Node> {
    let not_simulated = |State(node): State<Node>| async move { not_found(&node.version) };
    let others = |State(node): State<Node>, method: Method| async move { other_method(&node, &method, ACCOUNT) };
    Router::new()
        .route("/users", post(create).fallback(not_simulated))
        .route("/users/", post(create).fallback(not_simulated))
        .route("/users/{login}", get(read).put(change).fallback(others))
}

/// Returns an account. `$current` stands for the caller's.
async fn read(State(node): State<Node>, Extension(caller): Extension<Caller>, Path(login): Path<String>) -> Response {
    let user = match caller {
        Caller::User(user) if login == "$current" => Some(user),
        Caller::User(_) | Caller::System | Caller::Anonymous => node.accounts.find(&login),
    };
    let Some(user) = user else { return respond(&node, ACCOUNT, Outcome::NotFound, json!({ "data": null })) };

    let data = json!({ "loginName": user.name, "groups": user.groups, "disabled": false });
    respond(&node, ACCOUNT, Outcome::Done, json!({ "data": data }))
}

async fn create(State(node): State<Node>, Json(new): Json<NewUser>) -> Response {
    if node.security.is_none() {
        return not_found(&node.version);
    }

    let name = new.login_name;
    let user = User { name: name.clone(), password: new.password, groups: new.groups.unwrap_or_default() };
    let outcome = node.accounts.create(user);
    let response = respond(&node, COLLECTION, outcome, json!({ "loginName": name }));
    if outcome != Outcome::Created {
        return response;
    }

    let address = node.world.with(|w| w.address(node.n).to_string());
    let location = format!("https://{address}/users/{}", utf8_percent_encode(&name, NAME));
    ([(LOCATION, location)], response).into_response()
}

/// Replaces a user's groups.
async fn change(State(node): State<Node>, Path(login): Path<String>, Json(change): Json<Change>) -> Response {
    let outcome = node.accounts.set_groups(&login, change.groups.unwrap_or_default());
    respond(&node, ACCOUNT, outcome, json!({ "loginName": login }))
}

/// Builds a response whose body is the object `body` with the fields that report the outcome.
fn respond(node: &Node, methods: &'static str, outcome: Outcome, mut body: Value) -> Response {
    let (status, error) = match outcome {
        Outcome::Done => (StatusCode::OK, "Success"),
        Outcome::Created => (StatusCode::CREATED, "Success"),
        Outcome::NotFound => (StatusCode::NOT_FOUND, "NotFound"),
        Outcome::Conflict => (StatusCode::CONFLICT, "Conflict"),
    };
    body["success"] = status.is_success().into();
    body["error"] = error.into();
    build_response(&node.version, status, Some(methods), Some("application/json; charset=utf-8"), format!("{body:#}"))
}
