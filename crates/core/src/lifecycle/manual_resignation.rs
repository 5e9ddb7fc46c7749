//! How an operator makes a leader resign, if no worker can or may do that.

use crate::domain::ids::Address;
use crate::domain::words::shell_word;

/// The URL to which a POST makes the node at this address resign.
pub(crate) fn resign_url(address: &Address, uses_tls: bool) -> String {
    let scheme = if uses_tls { "https" } else { "http" };
    format!("{scheme}://{address}/admin/node/resign")
}

/// The advice on making a leader resign through this URL, and the command in it.
pub fn resign_by_hand(url: &str) -> (String, String) {
    let is_https = url.starts_with("https:");
    let login = if is_https { "--user admin " } else { "" };
    let ca = if is_https { "; add `--cacert FILE` for a private CA" } else { "" };

    let command = format!("curl {login}-X POST -d '' {}", shell_word(url));
    (format!("to make it resign: `{command}`{ca}"), command)
}
