//! What a preflight check returns: a verdict, and the text that stands for it in the plan digest.

/// The result of one check. Variants are ordered from best to worst.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CheckVerdict {
    /// The check does not apply.
    NotApplicable,
    /// The requirement is met.
    Passed(String),
    /// The result could not be determined.
    Unknown(String),
    /// The requirement is not met. Reported with the check's severity, but at most as `Warn`, so it never refuses
    /// the update.
    Warned(String),
    /// The requirement is not met.
    Failed(String),
    /// An observation is still missing, so the check must run again.
    Pending(String),
}

/// A verdict, and its text in the plan digest if that differs from the text that users see.
#[derive(Clone, Debug)]
pub(super) struct Finding {
    pub verdict: CheckVerdict,
    pub digest_text: Option<String>,
    /// The requirement and the remedy, if those of the check do not fit this finding.
    pub advice: Option<Advice>,
    /// Why the instances' owner accepts the finding, if they are tagged accordingly. That counts as a waiver.
    pub accepted_by_tag: Option<&'static str>,
}

/// A requirement and its remedy.
#[derive(Clone, Copy, Debug)]
pub(super) struct Advice {
    pub wanted: &'static str,
    pub remedy: &'static str,
}

impl Finding {
    pub const NOT_APPLICABLE: Self = Self::new(CheckVerdict::NotApplicable);

    const fn new(verdict: CheckVerdict) -> Self {
        Self { verdict, digest_text: None, advice: None, accepted_by_tag: None }
    }

    pub fn passed(text: String) -> Self {
        Self::new(CheckVerdict::Passed(text))
    }

    pub fn unknown(text: String) -> Self {
        Self::new(CheckVerdict::Unknown(text))
    }

    pub fn warned(text: String) -> Self {
        Self::new(CheckVerdict::Warned(text))
    }

    pub fn failed(text: String) -> Self {
        Self::new(CheckVerdict::Failed(text))
    }

    pub fn pending(text: String) -> Self {
        Self::new(CheckVerdict::Pending(text))
    }

    /// Fails if `bad` is true and passes otherwise, with the same text.
    pub fn failed_if(bad: bool, found: String) -> Self {
        if bad { Self::failed(found) } else { Self::passed(found) }
    }

    /// Fails with `problem` if there is one, and passes with `passed` otherwise.
    pub fn unless(problem: Option<String>, passed: &str) -> Self {
        match problem {
            Some(problem) => Self::failed(problem),
            None => Self::passed(passed.to_owned()),
        }
    }

    /// Sets the text that the plan digest hashes if this finding is a failure or a warning.
    ///
    /// A stored request or a script may carry a digest that an earlier release computed, and that digest must still
    /// match an unchanged cluster. A reworded finding therefore passes its original wording here, which never changes.
    /// An empty text leaves the finding out of the digest, for a failure that earlier releases did not detect.
    pub fn digested_as(self, text: String) -> Self {
        Self { digest_text: Some(text), ..self }
    }

    /// Replaces the check's requirement and remedy.
    pub fn advising(self, wanted: &'static str, remedy: &'static str) -> Self {
        Self { advice: Some(Advice { wanted, remedy }), ..self }
    }

    /// Returns the worst finding. Among equally bad ones, the one whose digest text sorts last wins, so rewording a
    /// finding does not change which one is hashed.
    pub fn worst(all: impl IntoIterator<Item = Self>) -> Self {
        let key = |finding: &Self| match (&finding.verdict, finding.digest_text.clone()) {
            (CheckVerdict::Warned(_), Some(text)) => CheckVerdict::Warned(text),
            (CheckVerdict::Failed(_), Some(text)) => CheckVerdict::Failed(text),
            (verdict, _) => verdict.clone(),
        };
        all.into_iter().max_by_key(key).unwrap_or(Self::NOT_APPLICABLE)
    }
}

/// The finding for a value that is missing from EC2's response.
pub(super) fn not_reported(what: String) -> Finding {
    Finding::unknown(format!("EC2 does not report {what}"))
}
