//! The lines below a plan's steps.

use crate::text::line::Text;

/// The width of the longest label.
const LABEL_WIDTH: usize = 12;

/// A line that starts with its subject, so that the reader can skip it.
pub fn labelled(label: &str, text: impl Into<Text>) -> Text {
    Text::from(format!("{label:<LABEL_WIDTH$}  ")).then(text)
}

/// A note of a plan: a labelled line, and the sentence that JSON has for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fact {
    pub labelled: Text,
    pub sentence: String,
}

impl Fact {
    pub fn new(label: &str, text: &str, sentence: &str) -> Self {
        Self { labelled: labelled(label, text), sentence: sentence.to_owned() }
    }

    pub fn option(label: &str, text: &str) -> Self {
        Self::new(label, text, &format!("{}: {text}", label.to_lowercase()))
    }
}
