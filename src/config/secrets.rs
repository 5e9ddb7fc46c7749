//! Masks the secrets of a program's environment in its output, before that is stored or shown.

use percent_encoding::percent_decode_str;

const MASK: &[u8] = b"***";

/// Shorter values, such as `yes`, are too common to be masked.
const MIN_CHARS: usize = 8;

/// The variables whose values are no secret, and help to explain a failure.
const SPARED: [&str; 10] = [
    "PATH",
    "HOME",
    "AWS_REGION",
    "AWS_DEFAULT_REGION",
    "AWS_PROFILE",
    "AWS_DEFAULT_PROFILE",
    "AWS_CONFIG_FILE",
    "AWS_SHARED_CREDENTIALS_FILE",
    "AWS_WEB_IDENTITY_TOKEN_FILE",
    "AWS_CA_BUNDLE",
];

#[derive(Default)]
pub(crate) struct Secrets(Vec<String>);

impl Secrets {
    /// Adds each line of the value of a configured variable.
    pub fn add_value(&mut self, name: &str, value: &str) {
        if !SPARED.contains(&name) {
            value.lines().for_each(|line| self.add(line.trim()));
        }
    }

    /// Adds a value that the configuration takes from the worker's environment. It is masked even if it is short.
    pub fn add_inherited_value(&mut self, name: &str, value: &str) {
        self.add_value(name, value);

        let whole = value.trim();
        if !SPARED.contains(&name) && !whole.is_empty() {
            self.add_of_any_length(whole);
        }
    }

    /// Adds the password of a variable that has a proxy's URL.
    pub fn add_proxy_password(&mut self, name: &str, value: &str) {
        if !name.to_ascii_uppercase().ends_with("_PROXY") {
            return;
        }
        let authority = value.split_once("://").map_or(value, |(_, authority)| authority);
        let Some((login, _)) = authority.rsplit_once('@') else { return };
        let Some((_, password)) = login.split_once(':') else { return };

        // With its delimiters, a password of any length can be recognised.
        self.0.push(format!(":{password}@"));
        self.add(password);
        self.add(&percent_decode_str(password).decode_utf8_lossy());
    }

    fn add(&mut self, secret: &str) {
        if secret.chars().count() >= MIN_CHARS {
            self.add_of_any_length(secret);
        }
    }

    fn add_of_any_length(&mut self, secret: &str) {
        self.0.push(secret.to_owned());
        // A shell's trace prints a quote like this.
        self.0.push(secret.replace('\'', r"'\''"));
    }

    /// The length of the longest secret, in bytes.
    pub fn max_len(&self) -> usize {
        self.0.iter().map(String::len).max().unwrap_or(0)
    }

    /// The masked text of `output[from..]`. The bytes before `from` reveal a secret that begins there.
    pub fn mask(&self, output: &[u8], from: usize) -> String {
        // Secrets may overlap, so all are found before any is replaced.
        let mut is_secret = vec![false; output.len()];
        for secret in self.0.iter().map(String::as_bytes) {
            for (start, _) in output.windows(secret.len()).enumerate().filter(|(_, window)| *window == secret) {
                is_secret[start..start + secret.len()].fill(true);
            }
        }

        let mut masked = Vec::new();
        for at in from..output.len() {
            if !is_secret[at] {
                masked.push(output[at]);
            } else if at == from || !is_secret[at - 1] {
                masked.extend_from_slice(MASK);
            }
        }
        String::from_utf8_lossy(&masked).into_owned()
    }
}
