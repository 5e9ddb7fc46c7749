//! Parses node addresses in the forms that users paste: EventStoreDB settings or browser URLs, with or without a port.

use std::net::Ipv6Addr;

use super::text::unquoted;
use crate::domain::ids::Address;

/// EventStoreDB's default HTTP port.
const DEFAULT_PORT: u16 = 2113;

/// A node address, and the TLS setting that its URL scheme implies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ParsedAddress {
    pub(crate) address: Address,
    /// `true` for `https://`, `false` for `http://`, and `None` without a scheme.
    pub(crate) tls: Option<bool>,
}

/// The reason why a string is not a valid address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InvalidAddress {
    /// A description of the input, without secrets.
    pub(crate) found: String,
    pub(crate) remedy: &'static str,
}

/// Parses a list of addresses separated by commas (as in EventStoreDB's settings), semicolons or whitespace.
pub(crate) fn parse_list(text: &str) -> impl Iterator<Item = Result<ParsedAddress, InvalidAddress>> {
    text.split(|c: char| c == ',' || c == ';' || c.is_whitespace()).filter(|part| !part.is_empty()).map(parse)
}

/// Parses a single address.
pub(crate) fn parse(text: &str) -> Result<ParsedAddress, InvalidAddress> {
    let text = unquoted(text);
    if text.contains('@') {
        return Err(InvalidAddress {
            found: "credentials before the host".to_owned(),
            remedy: "write only host:port, and put the credentials in `credentials_file`",
        });
    }

    let bad = || InvalidAddress { found: format!("`{text}`"), remedy: "write host and port" };
    let (tls, authority) = match text.split_once("://") {
        // Without a scheme, the text after a slash may be a CIDR prefix length rather than a URL path, so keep it.
        None => (None, text.strip_suffix('/').unwrap_or(text)),
        Some((scheme, rest)) => {
            let tls = match scheme.to_ascii_lowercase().as_str() {
                "https" => true,
                "http" => false,
                _ => return Err(bad()),
            };
            (Some(tls), rest.split(['/', '?', '#']).next().unwrap_or(rest))
        }
    };

    let address = host_and_port(authority).ok_or_else(bad)?;
    Ok(ParsedAddress { address, tls })
}

fn host_and_port(text: &str) -> Option<Address> {
    if let Some(bracketed) = text.strip_prefix('[') {
        let (host, after) = bracketed.split_once(']')?;
        let host: Ipv6Addr = host.parse().ok()?;
        if after.is_empty() {
            return Some(Address::new(host.to_string(), DEFAULT_PORT));
        }
        let digits = after.strip_prefix(':')?;
        return port(digits).map(|port| Address::new(host.to_string(), port));
    }

    // In an IPv6 address without brackets, the last group is the port if the rest is still a valid address.
    if let Some((host, digits)) = text.rsplit_once(':')
        && let Some(host) = parse_host(host)
        && let Some(port) = port(digits)
    {
        return Some(Address::new(host, port));
    }

    parse_host(text).map(|host| Address::new(host, DEFAULT_PORT))
}

fn port(digits: &str) -> Option<u16> {
    digits.parse().ok().filter(|port| *port > 0)
}

/// Validates a host. Names keep their case, because nodes are identified by the exact name that they advertise.
fn parse_host(text: &str) -> Option<String> {
    let is_name = !text.is_empty() && text.chars().all(|c| c.is_alphanumeric() || "-._".contains(c));
    if is_name { Some(text.to_owned()) } else { text.parse::<Ipv6Addr>().ok().map(|ip| ip.to_string()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_hosts_urls_and_ipv6_addresses() {
        let table = [
            ("10.0.1.11:2113", "10.0.1.11:2113", None),
            (" a:2114 ", "a:2114", None),
            ("'a:2114'", "a:2114", None),
            ("a", "a:2113", None),
            ("a:1/", "a:1", None),
            ("https://a:1", "a:1", Some(true)),
            ("HTTPS://Esdb-1.Internal/", "Esdb-1.Internal:2113", Some(true)),
            ("http://a:1/web/index.html#/dashboard", "a:1", Some(false)),
            ("[fd00::1]:2114", "[fd00::1]:2114", None),
            ("https://[FD00:0::1]", "[fd00::1]:2113", Some(true)),
            ("2001:db8::1", "[2001:db8::1]:2113", None),
            ("fd00::1:2114", "[fd00::1]:2114", None),
        ];
        for (text, address, tls) in table {
            let found = parse(text).unwrap_or_else(|e| panic!("{text}: {e:?}"));
            assert_eq!((found.address.to_string().as_str(), found.tls), (address, tls), "{text}");
        }
        for text in
            ["", "a:", "a:0", "a:65536", "a:b", "10.0.1.0/24", "esdb://a:1", "[a]:1", "[::1", "a:1:2", "https://"]
        {
            assert_eq!(parse(text).unwrap_err().found, format!("`{text}`"));
        }
        assert!(!parse("admin:secret@a:1").unwrap_err().found.contains("secret"));
    }

    #[test]
    fn splits_a_list_of_addresses() {
        let found = |text: &str| parse_list(text).map(|w| w.unwrap().address.to_string()).collect::<Vec<_>>();
        assert_eq!(found("a:1,b:2"), ["a:1", "b:2"]);
        assert_eq!(found(" a, https://b:2/;c\n"), ["a:2113", "b:2", "c:2113"]);
        assert!(found(" , ").is_empty());
    }
}
