//! What a subcommand works with: the configuration, the event store, the clock, the clusters and the output.

use std::time::Duration;

use tokio::time::timeout;

use crate::app::bookings::booking_lines;
use crate::app::failure::Failure;
use crate::app::kept_nodes;
use crate::app::poll::{ClusterClients, poller, store_terms};
use crate::app::submit::{SeenCluster, gossiped_members};
use crate::cli::output::keyboard::Keyboard;
use crate::cli::output::print::{PLAIN, Printer, note};
use crate::config::Config;
use crate::domain::availability::ClusterPoll;
use crate::domain::ids::{Address, ClusterName, UpdateId};
use crate::event::PlannedMember;
use crate::ports::{Clock, EventLog};
use crate::store::status::{Intervals, StatusReader};
use crate::store::tracked::{Tracked, UpdateError};
use crate::views::Text;
use crate::views::screen::Screen;
use crate::worker::ClusterPoller;

/// The time limit for asking EC2.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
pub struct Client<'a> {
    pub config: &'a Config,
    pub log: &'a dyn EventLog,
    pub clock: &'a dyn Clock,
    /// Without them, everything comes from the event store.
    pub clients: Option<&'a dyn ClusterClients>,
    pub keyboard: Option<&'a Keyboard>,
    pub out: &'a Printer,
}

impl<'a> Client<'a> {
    /// The client of a script that has only the event store.
    pub fn new(config: &'a Config, log: &'a dyn EventLog, clock: &'a dyn Clock) -> Self {
        Self { config, log, clock, clients: None, keyboard: None, out: &PLAIN }
    }

    pub(crate) fn note(&self, message: impl Into<Screen>) {
        self.out.note(message);
    }

    pub(crate) fn is_brief(&self) -> bool {
        self.out.audience.is_brief
    }

    pub(crate) async fn read(&self, update: UpdateId) -> Result<Tracked, UpdateError> {
        Tracked::read(self.log, self.clock, update).await
    }

    /// A reader for a command that reads once.
    pub(crate) fn reader(&self) -> StatusReader {
        StatusReader::new(self.config.scope(), Intervals::default()).read_by(&self.out.audience)
    }

    /// Reads the status of an update that a command has just acted on. That takes seconds if its worker seems unresponsive.
    pub(crate) async fn read_status(&self, tracked: &Tracked) -> StatusReader {
        let mut reader = self.reader();
        reader.read_or_log(tracked, self.log, self.clock).await;
        reader
    }

    /// Names the bookings of a cluster, other than the update that a command has `requested`.
    pub(crate) async fn note_bookings(&self, cluster: &ClusterName, requested: Option<UpdateId>) {
        self.note(booking_lines(cluster, requested, self.log, self.clock).await);
    }

    /// The note for the status of an ended rollback: which nodes still have the undone type.
    pub(crate) async fn kept_nodes(&self, tracked: &Tracked) -> Vec<Text> {
        match Box::pin(kept_nodes::read(tracked, self.log, self.clock)).await {
            Ok(Some(kept)) => [vec![Text::default()], kept_nodes::advice(&kept)].concat(),
            Ok(None) => Vec::new(),
            Err(failure) => vec![format!("cannot check whether a node still has the undone type: {failure}").into()],
        }
    }

    /// `None` if the cluster is not configured on this machine.
    pub fn poller(&self, name: &ClusterName) -> Option<Result<ClusterPoller, Failure>> {
        let cluster = self.config.clusters.get(name)?;
        let clients = self.clients?;
        Some(clients.admin(cluster).map(|admin| poller(cluster, admin)))
    }

    pub(crate) async fn see(&self, name: &ClusterName) -> SeenCluster {
        let (members, terms) = tokio::join!(self.members(name), store_terms(self.config, self.clients, name));
        SeenCluster { members, types: Default::default(), terms }
    }

    /// The addresses of a cluster's members. Empty if this machine cannot ask its nodes.
    pub async fn members(&self, name: &ClusterName) -> Vec<Address> {
        let Some(cluster) = self.config.clusters.get(name) else { return Vec::new() };
        let Some(clients) = self.clients else { return Vec::new() };
        match clients.admin(cluster) {
            Ok(admin) => gossiped_members(&*admin, &cluster.seeds).await,
            Err(error) => {
                tracing::debug!(%error, "cannot create the client for the cluster's nodes");
                Vec::new()
            }
        }
    }

    /// Polls the cluster of an update whose status that can change: its stream lacks whatever happened while no process
    /// ran it, and a node that it left down may be back.
    pub async fn for_status(&self, tracked: &Tracked, reader: &StatusReader) -> Option<ClusterPoll> {
        let state = tracked.state();
        let is_under_way = state.plan.is_some() && state.end.is_none();
        if !is_under_way && reader.status(tracked, None, self.clock).problem().is_none() {
            return None;
        }
        self.poll(tracked.cluster()?, reader.members(tracked)).await
    }

    /// Asks the nodes, and EC2 about those that are silent or that neither a plan nor the configuration names.
    pub async fn poll(&self, name: &ClusterName, planned: &[PlannedMember]) -> Option<ClusterPoll> {
        let mut poller = match self.poller(name)? {
            Ok(poller) => poller,
            Err(error) => {
                note(&format!("cannot ask the nodes of {name}: {error}"));
                return None;
            }
        };

        let poll = poller.poll(planned, self.clock).await;
        let lacks_names = planned.is_empty() && poll.nodes.iter().any(|node| node.name.is_none());
        if lacks_names || poll.unresponsive().next().is_some() {
            // Yields the error, if a call fails.
            let describe = async {
                let clients = self.clients?;
                let cluster = self.config.clusters.get(name)?;
                let fleet = clients.fleet(cluster).await?;
                match poller.describe_silent(planned, &*fleet).await {
                    Ok(()) if lacks_names => poller.name_nodes(&*fleet).await.err(),
                    Ok(()) => None,
                    Err(error) => Some(error),
                }
            };
            let result = timeout(DESCRIBE_TIMEOUT, describe).await;
            if !matches!(result, Ok(None)) {
                tracing::debug!(?result, "cannot describe the instances of the nodes");
            }
        }

        Some(poller.latest().clone())
    }
}
