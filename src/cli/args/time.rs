//! Parses every time and duration of the options, and refuses what could be read in two ways.

use std::str::FromStr;
use std::time::Duration;

use crate::ports::{Clock, SystemClock};
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// Parses a duration such as `90`, `90s`, `15m`, `1h30m` or `2d`.
pub fn duration(text: &str) -> Result<Duration, String> {
    let text = text.trim();
    if may_be_months(text) {
        return Err("M could mean minutes or months; write m for minutes, or d for days".into());
    }

    let seconds = match f64::from_str(text) {
        Ok(seconds) => Some(seconds),
        Err(_) => span(text).map(|span| span.as_secs_f64()),
    };
    match seconds {
        Some(seconds) if seconds.is_finite() && (0.0..1e9).contains(&seconds) => Ok(Duration::from_secs_f64(seconds)),
        _ => Err("expected seconds, or a duration with units, such as 90, 15m or 1h30m".into()),
    }
}

/// Parses a duration with units, of which days are the largest.
pub(crate) fn span(text: &str) -> Option<jiff::SignedDuration> {
    // With a colon, it could be a time of day.
    if text.contains(':') || may_be_months(text) {
        return None;
    }
    let span: jiff::Span = text.to_lowercase().parse().ok()?;
    span.to_duration(jiff::SpanRelativeTo::days_are_24_hours()).ok()
}

fn may_be_months(text: &str) -> bool {
    text.strip_suffix('M').is_some_and(|number| f64::from_str(number.trim()).is_ok())
}

/// Parses a date and time, followed by a UTC offset or the name of a time zone.
pub(crate) fn moment(text: &str) -> Result<jiff::Timestamp, String> {
    let text = text.trim();
    let (local, zone) = match text.rsplit_once(' ') {
        Some((local, zone)) => (local.trim_end(), zone),
        None => (text, ""),
    };
    if let Some(cause) = ambiguity(text, local) {
        return Err(invalid_moment(cause));
    }
    if let Ok(at) = text.parse().or_else(|_| format!("{local}{zone}").parse()) {
        return Ok(at);
    }

    // `apply` recognises its unfinished update by the request, which must therefore be the same on every run.
    if let Some(span) = span(text)
        && let Ok(at) = SystemClock::start().wall().checked_add(span)
    {
        return Err(format!(
            "a duration would mean another time whenever the command is repeated; {text} from now is {at:.0}"
        ));
    }

    if text.parse::<jiff::civil::DateTime>().is_ok() {
        return Err(invalid_moment("it has no time zone; "));
    }
    if let Ok(local) = local.parse::<jiff::civil::DateTime>() {
        if let Ok(zone) = jiff::tz::TimeZoneDatabase::bundled().get(zone) {
            let at = zone.to_ambiguous_timestamp(local).unambiguous();
            return at.map_err(|_| invalid_moment("daylight saving time skips or repeats that time; "));
        }
        if zone.starts_with(char::is_alphabetic) {
            return Err(invalid_moment(&format!("`{zone}` is not an IANA time zone; ")));
        }
    }

    let cause = if is_impossible_date(text) {
        "that date does not exist; "
    } else if may_be_months(text) {
        "M could mean minutes or months; "
    } else if shape(text).starts_with("0:00") || shape(text).starts_with("00:00") {
        "it has no date; "
    } else if shape(text).contains(" 0:00") || shape(text).contains("T0:00") {
        "the hour needs two digits, as in 06:00; "
    } else {
        ""
    };
    Err(invalid_moment(cause))
}

/// Why a time could be read in two ways. `local` is its part before the last space.
fn ambiguity(text: &str, local: &str) -> Option<&'static str> {
    if shape(text).contains(" 00:00-00:00") {
        return Some("its end could be a second time or a UTC offset; ");
    }
    let has_two_zones = local != text && local.parse::<jiff::Timestamp>().is_ok();
    has_two_zones.then_some("it has two time zones; ")
}

/// `text` with a zero for each digit.
fn shape(text: &str) -> String {
    text.replace(|c: char| c.is_ascii_digit(), "0")
}

fn invalid_moment(cause: &str) -> String {
    format!("{cause}expected a date, time and zone, as YYYY-MM-DDTHH:MM:SSZ or 'YYYY-MM-DD HH:MM Europe/Madrid'")
}

/// Whether `text` starts like a date, but with a month or day that the calendar lacks.
fn is_impossible_date(text: &str) -> bool {
    let Some(date) = text.get(..10) else { return false };
    shape(date) == "0000-00-00" && date.parse::<jiff::civil::Date>().is_err()
}

/// Parses `--since`.
pub(crate) fn start_time(text: &str, now: Timestamp) -> Result<Timestamp, String> {
    let text = text.trim();
    if let Some(span) = span(text) {
        return now.checked_sub(span.abs()).map_err(|_| "that duration is too long".to_owned());
    }
    if let Ok(date) = jiff::civil::Date::strptime("%F", text)
        && let Ok(midnight) = date.to_zoned_datetime(TimeZone::UTC)
    {
        return Ok(midnight.timestamp());
    }
    moment(text).map_err(|error| format!("{error}; or a date, or a duration such as 12h or 30d"))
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
        for text in ["", "m", "-1", "-1d", "1mo", "inf", "1M", "18:00:00"] {
            assert!(duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_time_has_one_meaning_or_is_refused_with_the_cause() {
        for text in [
            "2027-11-26T02:00-05:00",
            "2027-11-26 02:00:00-05:00",
            "2027-11-26 02:00 -05:00",
            "2027-11-26 08:00 Europe/Berlin",
        ] {
            assert_eq!(moment(text).unwrap().to_string(), "2027-11-26T07:00:00Z", "{text}");
        }
        for (text, cause) in [
            ("2027-11-26 02:00-05:00", "a second time or a UTC offset"),
            ("2027-11-26 02:00-05:00 UTC", "a second time or a UTC offset"),
            ("2027-11-26T02:00+01:00 UTC", "two time zones"),
            ("2027-11-26 6:00 UTC", "the hour needs two digits"),
            ("6:00 UTC", "no date"),
            ("18:00:00", "no date"),
            ("1M", "minutes or months"),
        ] {
            assert!(moment(text).unwrap_err().contains(cause), "{text}: {:?}", moment(text));
        }
    }
}
