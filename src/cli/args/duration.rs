//! Parses the durations of the options.

use std::str::FromStr;
use std::time::Duration;

/// Parses a duration such as `90`, `90s`, `15m`, `1h30m` or `2d`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let text = text.trim().to_lowercase();
    let seconds = match f64::from_str(&text) {
        Ok(seconds) => Some(seconds),
        Err(_) => span(&text).map(|span| span.as_secs_f64()),
    };
    match seconds {
        Some(seconds) if seconds.is_finite() && (0.0..1e9).contains(&seconds) => Ok(Duration::from_secs_f64(seconds)),
        _ => Err("expected seconds, or a duration with units, such as 90, 15m or 1h30m".into()),
    }
}

/// Parses a duration with units, of which days are the largest. A final `M` is refused, because it may mean months.
pub(crate) fn span(text: &str) -> Option<jiff::SignedDuration> {
    let text = if text.ends_with('M') { text.to_owned() } else { text.to_lowercase() };
    let span: jiff::Span = text.parse().ok()?;
    span.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::app::names::update_id;

    #[test]
    fn ids_and_durations() {
        let id = "6f1c2a34-0000-4000-8000-000000000001";
        assert_eq!(update_id(id), update_id(&format!("clusterUpdate-{id}")));
        assert!(update_id("prod").unwrap_err().contains("list"));
        for (text, seconds) in [
            ("90", 90.0),
            ("1.5s", 1.5),
            ("15m", 900.0),
            ("0.5h", 1800.0),
            ("1h30m", 5400.0),
            ("1m00s", 60.0),
            ("1d", 86400.0),
        ] {
            assert_eq!(duration(text), Ok(Duration::from_secs_f64(seconds)));
        }
        for text in ["", "m", "-1", "-1d", "1mo", "inf"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }
}
