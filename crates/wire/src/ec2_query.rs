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
        let decoded = |part: &[u8]| {
            let mut bytes = Vec::with_capacity(part.len());
            let mut rest = part;
            while let Some((&first, tail)) = rest.split_first() {
                let hex = tail
                    .get(..2)
                    .and_then(|h| std::str::from_utf8(h).ok())
                    .and_then(|h| u8::from_str_radix(h, 16).ok());
                match (first, hex) {
                    (b'%', Some(byte)) => {
                        bytes.push(byte);
                        rest = &tail[2..];
                        continue;
                    }
                    (b'+', _) => bytes.push(b' '),
                    (other, _) => bytes.push(other),
                }
                rest = tail;
            }
            String::from_utf8_lossy(&bytes).into_owned()
        };
        let pairs = form.split(|&b| b == b'&').filter(|pair| !pair.is_empty());
        Parameters(
            pairs
                .map(|pair| {
                    let at = pair.iter().position(|&b| b == b'=').unwrap_or(pair.len());
                    (decoded(&pair[..at]), decoded(pair.get(at + 1..).unwrap_or_default()))
                })
                .collect(),
        )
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
            let key = self.get(&format!("Tag.{i}.Key"))?.to_owned();
            Some((key, self.get(&format!("Tag.{i}.Value")).map(str::to_owned)))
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
        (1..)
            .map_while(|i| {
                Some((self.get(&format!("Filter.{i}.Name"))?.to_owned(), self.list(&format!("Filter.{i}.Value"))))
            })
            .collect()
    }
}

/// Returns the requested page of a list, and the `nextToken` element if more items follow.
pub(super) fn paged<'a, T>(all: &'a [T], parameters: &Parameters) -> Result<(&'a [T], String), Ec2Fault> {
    let number = |name: &str| {
        parameters
            .get(name)
            .map(str::parse::<usize>)
            .transpose()
            .map_err(|_| fault("InvalidParameterValue", format!("Invalid value for {name}.")))
    };
    let start = number("NextToken")?.unwrap_or(0).min(all.len());
    let end = number("MaxResults")?.map_or(all.len(), |most| (start + most.max(1)).min(all.len()));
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
    fn texts_are_escaped() {
        assert_eq!(text("a", "<&>\"'\u{1}"), "<a>&lt;&amp;&gt;&quot;&apos;\u{fffd}</a>");
        assert_eq!(element("a b=\"c\"", "x"), "<a b=\"c\">x</a>");
    }
}
