//! A database user's name and password, and the two forms of a credentials file.

use std::fmt;
use std::io::ErrorKind;

use serde_json::Value;

use super::{ConfigError, Problem, SecretFile, text};

const FORMS: &str = r#"one line `user:password`, or JSON with "username" and "password""#;

/// A user name and password. `Debug` output omits the password.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// The user name.
    pub user: String,
    /// The password, in plain text.
    pub password: String,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("user", &self.user).field("password", &"…").finish()
    }
}

/// The source of a user name and password.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginSource {
    /// A credentials file.
    File(SecretFile),
    /// Credentials that were already read from the environment.
    Given(Login),
}

impl LoginSource {
    /// Returns the credentials, reading the file if there is one.
    pub fn load(&self) -> Result<Login, ConfigError> {
        let file = match self {
            LoginSource::Given(login) => return Ok(login.clone()),
            LoginSource::File(file) => file,
        };

        let bad = |found: String, remedy: &str| {
            ConfigError::one(Problem {
                file: None,
                key: file.to_string(),
                expected: FORMS.into(),
                found,
                remedy: remedy.into(),
            })
        };

        let bytes = text::read(file.path()).map_err(|error| match error.kind() {
            ErrorKind::FileTooLarge => bad(format!("more than {} MiB", text::MAX_FILE_MIB), "correct the path"),
            _ => bad(text::unreadable(&error), file.remedy()),
        })?;
        let text = text::decode(&bytes).map_err(|found| bad(found, text::REMEDY))?;
        Login::parse(&text).ok_or_else(|| bad("another format (not shown)".into(), "write it in one of these forms"))
    }
}

impl Login {
    /// Parses the contents of a credentials file.
    pub(crate) fn parse(contents: &str) -> Option<Self> {
        // Blank lines are no part of it, but a password may end with a space.
        let contents = &Vec::from_iter(contents.lines().filter(|line| !line.trim().is_empty())).join("\n");
        let contents = contents.trim_end_matches('\r');
        // A user name never starts with a quote, so these quotes enclose everything.
        let contents = if contents.starts_with(['"', '\'']) { text::unquoted(contents) } else { contents };

        let login = if is_meant_as_json(contents) { Self::from_json(contents)? } else { Self::from_line(contents)? };
        // HTTP's basic authentication ends the name at the first colon.
        if login.user.is_empty() || login.user.contains(':') || login.password.is_empty() {
            return None;
        }
        Some(login)
    }

    fn from_line(line: &str) -> Option<Self> {
        if line.contains('\n') {
            return None;
        }
        let (user, password) = line.split_once(':')?;
        Some(Self { user: user.to_owned(), password: password.to_owned() })
    }

    /// Secrets Manager's console writes this form, and may add other fields.
    fn from_json(json: &str) -> Option<Self> {
        let fields: Value = serde_json::from_str(json).ok()?;
        Some(Self { user: fields["username"].as_str()?.to_owned(), password: fields["password"].as_str()?.to_owned() })
    }
}

/// Invalid JSON counts too, as when a shell has removed its quotes. Its colon would make it pass for a login.
fn is_meant_as_json(contents: &str) -> bool {
    let contents = contents.trim();
    let Some(inside) = contents.strip_prefix(['{', '[']) else { return false };
    inside.trim_start().starts_with(['"', '\'']) || inside.ends_with(['}', ']'])
}
