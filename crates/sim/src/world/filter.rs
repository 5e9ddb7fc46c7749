//! Server-side filters for `$all`, by prefix or regular expression.

use regex_lite::Regex;

use crate::model::Filter;

/// A validated filter that can be matched against events.
#[derive(Clone, Debug)]
pub struct CompiledFilter {
    on: On,
    test: Test,
}

#[derive(Clone, Copy, Debug)]
enum On {
    Stream,
    Type,
}

#[derive(Clone, Debug)]
enum Test {
    Prefixes(Vec<String>),
    Regex(Regex),
}

impl CompiledFilter {
    /// Compiles a filter. Returns an error message if its regular expression is invalid.
    pub fn compile(filter: &Filter) -> Result<CompiledFilter, String> {
        Ok(match filter {
            Filter::StreamPrefix(p) => CompiledFilter { on: On::Stream, test: Test::Prefixes(p.clone()) },
            Filter::TypePrefix(p) => CompiledFilter { on: On::Type, test: Test::Prefixes(p.clone()) },
            Filter::StreamRegex(r) => CompiledFilter { on: On::Stream, test: Test::Regex(regex(r)?) },
            Filter::TypeRegex(r) => CompiledFilter { on: On::Type, test: Test::Regex(regex(r)?) },
        })
    }

    /// Creates a filter that matches streams with one of these prefixes.
    pub fn stream_prefixes(prefixes: &[&str]) -> CompiledFilter {
        CompiledFilter { on: On::Stream, test: Test::Prefixes(prefixes.iter().map(|p| (*p).to_owned()).collect()) }
    }

    /// Returns whether an event with this stream and type matches.
    pub fn matches(&self, stream: &str, event_type: &str) -> bool {
        let text = match self.on {
            On::Stream => stream,
            On::Type => event_type,
        };
        match &self.test {
            Test::Prefixes(prefixes) => prefixes.iter().any(|p| text.starts_with(p.as_str())),
            Test::Regex(regex) => regex.is_match(text),
        }
    }
}

/// Compiles a client's regular expression. Look-around and backreferences are rejected, although the real server's .NET
/// engine supports them.
fn regex(pattern: &str) -> Result<Regex, String> {
    Regex::new(pattern).map_err(|error| format!("invalid regular expression `{pattern}`: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn regex_filters_match_anywhere_and_reject_invalid_patterns() {
        let table = [
            (r"^[^\$].*", "$system", false),
            (r"^[^\$].*", "orders-1", true),
            (r"^(clusterUpdate|updatedCluster)-", "updatedCluster-x", true),
            (r"^(clusterUpdate|updatedCluster)-", "my-clusterUpdate-x", false),
            (r"^order-\d{2,3}$", "order-1", false),
            (r"^order-\d{2,3}$", "order-123", true),
            (r"^order-\d{2,3}$", "order-1234", false),
            (r"a.*?b+c?$", "xxaZZbb", true),
            (r"^(a*)*$", "aaaaaaaaaaaaaaaab", false),
            (r"x|y", "zzy", true),
            (r"", "anything", true),
        ];
        for (pattern, text, expected) in table {
            let filter = CompiledFilter::compile(&Filter::StreamRegex(pattern.into())).expect(pattern);
            assert_eq!(filter.matches(text, ""), expected, "{pattern} on {text}");
        }
        for bad in ["(a", "a)", "[a", "*a", "a{x}", r"\", "(?!a)"] {
            assert!(CompiledFilter::compile(&Filter::TypeRegex(bad.into())).is_err(), "{bad}");
        }
    }
}
