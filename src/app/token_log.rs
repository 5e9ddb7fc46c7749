//! Records a token's owner in the origin of their commands.

use crate::codec::add_origin;
use crate::domain::ids::StreamName;
use crate::domain::origin::Origin;
use crate::ports::wrapper::LogWrapper;
use crate::ports::{AppendError, Appended, EventLog, Expected, NewEvent};

/// The event store, for the commands of a token's owner.
pub(crate) struct TokenLog<'a> {
    pub log: &'a dyn EventLog,
    pub owner: &'a str,
}

impl LogWrapper for TokenLog<'_> {
    fn inner(&self) -> &dyn EventLog {
        self.log
    }

    async fn append(
        &self,
        stream: &StreamName,
        expected: Expected,
        mut events: Vec<NewEvent>,
    ) -> Result<Appended, AppendError> {
        add_origin(&mut events, &Origin { token_owner: Some(self.owner.to_owned()), ..Origin::default() });
        self.log.append(stream, expected, events).await
    }
}
