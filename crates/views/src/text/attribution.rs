//! The wording for who wrote an event. `by` is only what its writer stated, so it is shown with the event's origin.

use crate::domain::origin::Origin;
use crate::foreground::BY_APPLY;

const UNKNOWN_USER: &str = "an unknown user";
const NO_ORIGIN: &str = "no origin recorded";

/// A stated name, and the origin of the event that states it. Each result is a user's text.
#[derive(Clone, Copy, Debug)]
pub struct Attribution<'a> {
    pub by: Option<&'a str>,
    pub origin: Option<&'a Origin>,
}

impl Attribution<'_> {
    /// `cto, as stated by ada (login ops, on laptop)`, if the origin does not confirm the name.
    pub fn if_different(self) -> Option<String> {
        let origin = self.origin?;
        if self.by.is_some() && (self.by == origin.actor() || self.by == Some(BY_APPLY)) {
            return None;
        }
        Some(self.with(origin, brief_origin(origin)))
    }

    /// What a status shows instead of the name, unless the origin confirms that.
    pub fn if_unconfirmed(self) -> Option<String> {
        match (self.by, self.origin) {
            (Some(by), None) if by != BY_APPLY => Some(format!("{by} ({NO_ORIGIN})")),
            _ => self.if_different(),
        }
    }

    /// The name, with as much of the origin as a status shows.
    pub fn brief(self) -> String {
        self.if_unconfirmed().unwrap_or_else(|| self.by.unwrap_or(UNKNOWN_USER).to_owned())
    }

    /// The name, with every part of the origin.
    pub fn full(self) -> String {
        match self.origin {
            Some(origin) => self.with(origin, full_origin(origin)),
            None => format!("{} ({NO_ORIGIN})", self.by.unwrap_or(UNKNOWN_USER)),
        }
    }

    fn with(self, origin: &Origin, described: String) -> String {
        match self.by {
            Some(by) if Some(by) == origin.actor() => described,
            Some(BY_APPLY) => format!("{BY_APPLY}, run by {described}"),
            Some(by) => format!("{by}, as stated by {described}"),
            None => described,
        }
    }
}

/// `ada (login ops, on laptop)`
pub fn brief_origin(origin: &Origin) -> String {
    let token = origin.token_owner.as_ref().map(|_| "page token".to_owned());
    describe(origin, [token, labelled("login", &origin.login), labelled("on", &origin.host)])
}

/// `ada (uid 1000, login ops, on laptop, commit 0123456789ab)`
fn full_origin(origin: &Origin) -> String {
    let token = origin.token_owner.as_ref().map(|_| match &origin.user {
        Some(user) => format!("page token, served by {user}"),
        None => "page token".to_owned(),
    });
    // Without a name, the user ID takes its place.
    let uid = if origin.actor().is_some() { labelled("uid", &origin.uid) } else { None };
    let login = labelled("login", &origin.login);
    let sudo = if token.is_none() && origin.sudo_user.is_some() { labelled("sudo as", &origin.user) } else { None };
    describe(origin, [token, sudo, uid, login, labelled("on", &origin.host), labelled("commit", &origin.commit)])
}

fn labelled(label: &str, part: &Option<impl std::fmt::Display>) -> Option<String> {
    part.as_ref().map(|part| format!("{label} {part}"))
}

fn describe(origin: &Origin, details: impl IntoIterator<Item = Option<String>>) -> String {
    let name = match (origin.actor(), origin.uid) {
        (Some(name), _) => name.to_owned(),
        (None, Some(uid)) => format!("uid {uid}"),
        (None, None) => UNKNOWN_USER.to_owned(),
    };
    let details = Vec::from_iter(details.into_iter().flatten());
    if details.is_empty() { name } else { format!("{name} ({})", details.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stands_alone_only_if_the_origin_confirms_it() {
        let ada = Origin {
            login: Some("ops".into()),
            user: Some("ada".into()),
            sudo_user: None,
            uid: Some(1000),
            host: Some("laptop".into()),
            commit: Some("abc".into()),
            token_owner: None,
        };
        let token = Origin { token_owner: Some("bob".into()), ..ada.clone() };
        let container = Origin { uid: Some(65532), ..Origin::default() };
        let details = "uid 1000, login ops, on laptop, commit abc";

        for (by, origin, brief, full) in [
            (Some("ada"), Some(&ada), "ada", format!("ada ({details})")),
            (
                Some("cto"),
                Some(&ada),
                "cto, as stated by ada (login ops, on laptop)",
                format!("cto, as stated by ada ({details})"),
            ),
            (Some("apply"), Some(&ada), "apply", format!("apply, run by ada ({details})")),
            (Some("bob"), Some(&token), "bob", format!("bob (page token, served by ada, {details})")),
            (Some("ci"), Some(&container), "ci, as stated by uid 65532", "ci, as stated by uid 65532".into()),
            (None, Some(&container), "uid 65532", "uid 65532".into()),
            (Some("cto"), None, "cto (no origin recorded)", "cto (no origin recorded)".into()),
            (None, None, "an unknown user", "an unknown user (no origin recorded)".into()),
        ] {
            let attribution = Attribution { by, origin };
            assert_eq!(attribution.brief(), brief);
            assert_eq!(attribution.full(), full);
        }
    }
}
