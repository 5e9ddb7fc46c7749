//! The table of operators' actions, and the line for one of them.

use jiff::Timestamp;

use crate::recorded::operator_actions::OperatorAction;
use crate::text::screen::{Screen, Text, ago};

impl OperatorAction {
    fn outcome(&self) -> String {
        format!("{}{}", self.action, if self.refused { " (refused)" } else { "" })
    }

    /// A sentence such as `ada cancelled the update 2m ago: wrong type`.
    pub(crate) fn line(&self, now: Timestamp) -> Text {
        let why = self.why.as_ref().map(|why| format!(": {why}")).unwrap_or_default();
        Text::quoted(self.by.as_deref().unwrap_or("an unknown user"))
            .then(format!(" {} {}", self.outcome(), ago(self.at, now)))
            .then(Text::quoted(&why))
    }
}

pub(crate) fn table(actions: &[OperatorAction]) -> Screen {
    let row = |action: &OperatorAction| {
        vec![
            action.at.strftime("%F %TZ").to_string().into(),
            Text::quoted(action.by.as_deref().unwrap_or("unknown")),
            action.outcome().into(),
            Text::quoted(action.why.as_deref().unwrap_or_default()),
        ]
    };
    Screen::of_table(&["TIME", "BY", "ACTION", "WHY"], actions.iter().map(row))
}
