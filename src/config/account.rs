//! The AWS account that owns a cluster's instances: `aws_account`.

use toml::Value;

use super::{ConfigReader, Section};

/// Reads `aws_account` from a cluster's section. The hyphens with which the AWS console shows an ID are ignored.
pub(super) fn read(reader: &mut ConfigReader, cluster: &mut Section) -> Option<String> {
    cluster.take(reader, "aws_account", "an account ID of 12 digits, such as \"123456789012\"", |value| {
        let id = match value {
            Value::Integer(number) => number.to_string(),
            text => text.as_str()?.trim().replace('-', ""),
        };
        let is_valid = id.len() == 12 && id.bytes().all(|b| b.is_ascii_digit());
        is_valid.then_some(id)
    })
}
