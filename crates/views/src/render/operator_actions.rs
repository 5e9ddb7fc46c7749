//! The line for an operator's action.

use jiff::Timestamp;

use crate::recorded::operator_actions::OperatorAction;
use crate::text::line::Text;
use crate::text::screen::ago;

impl OperatorAction {
    fn outcome(&self) -> String {
        format!("{}{}", self.action, if self.refused { " (refused)" } else { "" })
    }

    /// A sentence such as `ada cancelled the update 2m ago: wrong type`.
    pub(crate) fn line(&self, now: Timestamp) -> Text {
        let why = self.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        Text::quoted(self.attribution.as_deref().or(self.by.as_deref()).unwrap_or("an unknown user"))
            .then(format!(" {} {}", self.outcome(), ago(self.at, now)))
            .then(Text::quoted(&why))
    }
}
