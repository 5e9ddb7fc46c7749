//! Keeps a client within its cluster's AWS account. Instance IDs are unique, so no call can change another account's
//! instance unless it was described. Addresses, names and tags are not unique.

use super::Ec2Fleet;
use super::fleet::{fleet_error, from_sdk_error, non_empty};
use crate::domain::environment::WRONG_ACCOUNT;
use crate::ports::{Fleet, FleetError};

/// The smallest page that EC2 accepts.
const SMALLEST_PAGE: i32 = 5;

impl Ec2Fleet {
    /// Sets the ID of the only account whose instances and groups this client describes.
    #[must_use]
    pub fn in_account(mut self, account: Option<String>) -> Self {
        self.configured_account = account;
        self
    }

    /// Notes the owner in a response, and fails if the account is wrong.
    pub(super) fn check_owner(&self, owner: Option<String>) -> Result<(), FleetError> {
        if owner.is_some() {
            self.clients.account.send_replace(owner);
        }

        match self.account().mismatch() {
            Some(mismatch) => Err(fleet_error("DescribeInstances", WRONG_ACCOUNT, mismatch)),
            None => Ok(()),
        }
    }

    /// Checks the account for a response that names no owner, unless it is known to be right.
    pub(super) async fn confirm_account(&self) -> Result<(), FleetError> {
        if self.account().found == self.configured_account { Ok(()) } else { self.look_up_account().await }
    }

    /// Checks the owner of any instance. If the region has none, many sources of credentials name their account.
    pub(super) async fn look_up_account(&self) -> Result<(), FleetError> {
        if self.configured_account.is_none() {
            return Ok(());
        }

        let mut pages = self.client().describe_instances().into_paginator().page_size(SMALLEST_PAGE).items().send();
        let first = pages.try_next().await.map_err(|e| from_sdk_error("DescribeInstances", e))?;
        let owner = match first {
            Some(reservation) => non_empty(&reservation.owner_id),
            None => self.account_of_credentials(),
        };
        self.check_owner(owner)
    }

    fn account_of_credentials(&self) -> Option<String> {
        let credentials = self.clients.signing.current()?;
        credentials.account_id().map(|id| id.as_str().to_owned())
    }
}
