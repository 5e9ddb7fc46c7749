//! Request parsing and XML rendering for the EC2 Query API.

use esdb_rollout_core::domain::ids::InstanceId;
use esdb_rollout_core::domain::instance::InstanceState;

use esdb_rollout_sim::model::{Ec2Fault, fault};

pub(super) const OWNER: &str = "123456789012";

/// Tag keys with optional values.
pub(super) type Tags = Vec<(String, Option<String>)>;

/// The fields of a form, in their order.
#[derive(Debug)]
pub(super) struct Parameters(Vec<(String, String)>);

impl Parameters {
    pub(super) fn parse(form: &[u8]) -> Parameters {
        Parameters(form_urlencoded::parse(form).into_owned().collect())
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    pub(super) fn flag(&self, name: &str) -> bool {
        self.get(name).is_some_and(|v| v.eq_ignore_ascii_case("true"))
    }

    /// The values of `name.1`, `name.2`, ….
    pub(super) fn list(&self, name: &str) -> Vec<String> {
        (1..).map_while(|i| self.get(&format!("{name}.{i}"))).map(str::to_owned).collect()
    }

    /// Returns the resources and tags of a tagging request. Only instances can be tagged.
    pub(super) fn tagged(&self) -> Result<(Vec<InstanceId>, Tags), Ec2Fault> {
        let ids: Vec<InstanceId> = self.list("ResourceId").into_iter().map(InstanceId).collect();
        if ids.is_empty() {
            return Err(fault("MissingParameter", "The request must contain the parameter resourceIdSet"));
        }

        let tag = |i: usize| {
            let key = self.get(&format!("Tag.{i}.Key"))?;
            let value = self.get(&format!("Tag.{i}.Value"));
            Some((key.to_owned(), value.map(str::to_owned)))
        };
        let tags: Tags = (1..).map_while(tag).collect();
        if let Some((key, _)) = tags.iter().find(|(key, _)| key.starts_with("aws:")) {
            let message = format!("Tag keys starting with 'aws:' are reserved for internal use: {key}");
            return Err(fault("InvalidParameterValue", message));
        }
        Ok((ids, tags))
    }

    /// Returns the instance ids of a request, and fails if there are none.
    pub(super) fn instances(&self) -> Result<Vec<InstanceId>, Ec2Fault> {
        let ids: Vec<InstanceId> = self.list("InstanceId").into_iter().map(InstanceId).collect();
        if ids.is_empty() {
            Err(fault("MissingParameter", "The request must contain the parameter InstanceId"))
        } else {
            Ok(ids)
        }
    }

    /// Returns each filter's name and values. A filter matches if any of its values does.
    pub(super) fn filters(&self) -> Vec<(String, Vec<String>)> {
        let filter = |i: usize| {
            let name = self.get(&format!("Filter.{i}.Name"))?;
            Some((name.to_owned(), self.list(&format!("Filter.{i}.Value"))))
        };
        (1..).map_while(filter).collect()
    }

    /// Returns an optional number, and fails if the parameter is something else.
    fn number(&self, name: &str) -> Result<Option<usize>, Ec2Fault> {
        let Some(value) = self.get(name) else { return Ok(None) };
        value.parse().map(Some).map_err(|_| fault("InvalidParameterValue", format!("Invalid value for {name}.")))
    }
}

/// Returns the error for a filter that an action does not support.
pub(super) fn invalid_filter(name: &str) -> Ec2Fault {
    fault("InvalidParameterValue", format!("The filter '{name}' is invalid"))
}

/// Returns the requested page of a list, and the `nextToken` element if more items follow.
pub(super) fn paged<'a, T>(all: &'a [T], parameters: &Parameters) -> Result<(&'a [T], String), Ec2Fault> {
    let next_token = parameters.number("NextToken")?;
    let max_results = parameters.number("MaxResults")?;

    let start = next_token.unwrap_or(0).min(all.len());
    let end = match max_results {
        Some(max_results) => start.saturating_add(max_results.max(1)).min(all.len()),
        None => all.len(),
    };
    let next = if end < all.len() { text("nextToken", &end.to_string()) } else { String::new() };
    Ok((&all[start..end], next))
}

pub(super) fn state(state: InstanceState) -> String {
    let code = match state {
        InstanceState::Pending => 0,
        InstanceState::Running => 16,
        InstanceState::ShuttingDown => 32,
        InstanceState::Terminated => 48,
        InstanceState::Stopping => 64,
        InstanceState::Stopped | InstanceState::Unrecognized => 80,
    };
    text("code", &code.to_string()) + &text("name", &state.to_string())
}

/// Wraps XML in an element. `tag` may include attributes.
pub(super) fn element(tag: &str, inside: &str) -> String {
    let name = tag.split(' ').next().unwrap_or(tag);
    format!("<{tag}>{inside}</{name}>")
}

/// Escapes text and wraps it in an element.
pub(super) fn text(tag: &str, inside: &str) -> String {
    let mut escaped = String::with_capacity(inside.len());
    for c in inside.chars() {
        match c {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&apos;"),
            // XML 1.0 cannot represent these characters.
            c if c.is_control() && !matches!(c, '\t' | '\n' | '\r') => escaped.push('\u{fffd}'),
            c => escaped.push(c),
        }
    }
    format!("<{tag}>{escaped}</{tag}>")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forms_are_decoded() {
        let p = Parameters::parse(b"Action=StopInstances&InstanceId.1=i-1&InstanceId.2=i%2D2&Filter.1.Name=tag%3AName&Filter.1.Value.1=a+b&X=%zz");
        assert_eq!(p.get("Action"), Some("StopInstances"));
        assert_eq!(p.list("InstanceId"), ["i-1", "i-2"]);
        assert_eq!(p.filters(), [("tag:Name".to_owned(), vec!["a b".to_owned()])]);
        assert_eq!(p.get("X"), Some("%zz"));
    }

    #[test]
    fn a_sign_is_no_digit_of_an_escape() {
        assert_eq!(Parameters::parse(b"X=%+5%2B").get("X"), Some("% 5+"));
    }

    #[test]
    fn the_largest_page_size_returns_the_rest() {
        let parameters = Parameters::parse(format!("NextToken=1&MaxResults={}", usize::MAX).as_bytes());
        let (page, next) = paged(&[1, 2, 3], &parameters).unwrap();
        assert_eq!((page, next.as_str()), (&[2, 3][..], ""));
    }

    #[test]
    fn texts_are_escaped() {
        assert_eq!(text("a", "<&>\"'\u{1}"), "<a>&lt;&amp;&gt;&quot;&apos;\u{fffd}</a>");
        assert_eq!(element("a b=\"c\"", "x"), "<a b=\"c\">x</a>");
    }
}
