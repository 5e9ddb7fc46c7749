//! The lines below a plan's steps.

use crate::text::plain;

/// The width of the longest label.
const LABEL_WIDTH: usize = 12;

/// A line of a terminal that starts with its subject, so that the reader can skip it.
pub fn labelled(label: &str, text: &str) -> String {
    format!("{label:<LABEL_WIDTH$}  {text}")
}

/// One fact about a plan, worded for a terminal and for a pipe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Fact {
    pub labelled: String,
    pub sentence: String,
}

impl Fact {
    pub fn new(label: &str, text: &str, sentence: &str) -> Self {
        Self { labelled: plain(&labelled(label, text)), sentence: plain(sentence) }
    }

    /// An option of the request, which a pipe gets as `label: text`.
    pub fn option(label: &str, text: &str) -> Self {
        Self::new(label, text, &format!("{}: {text}", label.to_lowercase()))
    }
}
