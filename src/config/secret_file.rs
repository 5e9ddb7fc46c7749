//! A file that holds a secret. Users paste the secret itself where its path belongs, so that path may be secret too.

use std::fmt;
use std::path::{Path, PathBuf};

use crate::esdb::file;

/// A secret's file. It is displayed as its key or flag, followed by its path only if that names a file or a variable.
#[derive(Clone, PartialEq, Eq)]
pub struct SecretFile {
    setting: String,
    path: PathBuf,
}

impl SecretFile {
    /// `setting` is the key or the flag whose value is `path`.
    pub fn new(setting: impl Into<String>, path: impl Into<PathBuf>) -> Self {
        Self { setting: setting.into(), path: path.into() }
    }

    /// The path, which must not be shown unless the file has been read.
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// The remedy if the file cannot be read.
    pub(crate) fn remedy(&self) -> &'static str {
        let for_a_file = if self.exists() {
            "correct the path, or the file's permissions"
        } else {
            "set it to the path of a file that holds the secret, or to env:NAME, and not to the secret itself"
        };
        file::remedy(&self.path, for_a_file)
    }

    /// The message for a `problem` with the file's contents.
    pub(crate) fn invalid_contents(&self, problem: &str) -> String {
        file::with_text_remedy(&self.path, &format!("{self}: {problem}"))
    }

    fn exists(&self) -> bool {
        self.path.symlink_metadata().is_ok()
    }
}

impl fmt::Display for SecretFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.exists() || file::variable(&self.path).is_some() {
            write!(f, "{} {}", self.setting, self.path.display())
        } else {
            f.write_str(&self.setting)
        }
    }
}

impl fmt::Debug for SecretFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
