//! Maintenance windows, defined by a cron pattern, a time zone and a duration.

use std::cell::RefCell;
use std::rc::Rc;

use croner::Cron;
use croner::parser::{CronParser, Seconds};
use jiff::tz::{TimeZone, TimeZoneDatabase};
use jiff::{SignedDuration, Timestamp, ZonedDateTime};

use crate::domain::reason::Code;
use crate::domain::words::count;
use crate::event::{Reason, UpdateRequested, Window};

/// The maximum duration of a window in minutes: one week.
const MINUTES_MAX: u32 = 7 * 24 * 60;

/// Validates a window, and returns its problems.
pub fn check(window: &Window) -> Vec<Reason> {
    let mut reasons = Vec::new();
    let mut bad = |found: String, wanted: &str| {
        let again = "repeat the request with a valid window (`start --window CRON/MINUTES/ZONE`)";
        reasons.push(Reason::of(Code::BAD_WINDOW, found, wanted, again));
    };
    match openings(window) {
        Err(error) => bad(
            format!("cron {:?}: {error}", window.cron),
            "minute, hour, day of month, month, day of week: `0 2 * * SAT`",
        ),
        Ok(openings) if never_opens(&openings) => {
            bad(format!("cron {:?}, which never opens", window.cron), "a date that exists: `0 2 * * SAT`");
        }
        Ok(_) => {}
    }
    if !(1..=MINUTES_MAX).contains(&window.minutes) {
        bad(format!("minutes {}", window.minutes), "from 1 to 10080 (one week)");
    }
    if zone(window).is_none() {
        bad(format!("timeZone {:?}", window.time_zone), "an IANA time zone name: `Europe/Madrid`");
    }
    reasons
}

/// Refuses a new request whose window restricts both day fields, because cron opens it on a day that matches either.
pub(crate) fn check_new(request: &UpdateRequested) -> Option<Reason> {
    let window = request.window.as_ref()?;
    // `check` reports a pattern that is invalid.
    let openings = openings(window).ok()?;
    let pattern = &openings.first()?.pattern;
    if pattern.is_dom_wildcard() || pattern.is_dow_wildcard() || pattern.matches_dom_and_dow() {
        return None;
    }

    Some(Reason::of(
        Code::BAD_WINDOW,
        format!("cron {:?}, which opens on each of its days of the month and on each of its weekdays", window.cron),
        "only one kind of day",
        "write the second Saturday as `0 2 * * SAT#2`, or require both days with a plus sign, as in `0 2 8-14 * +SAT`",
    ))
}

/// Shortens the full names of days and months in a pattern to the three letters that every worker reads.
pub fn with_short_names(cron: &str) -> String {
    const NAMES: &str = "MONDAY TUESDAY WEDNESDAY THURSDAY FRIDAY SATURDAY SUNDAY JANUARY FEBRUARY MARCH APRIL JUNE JULY \
        AUGUST SEPTEMBER OCTOBER NOVEMBER DECEMBER";
    let upper = cron.to_uppercase();
    let short = NAMES.split(' ').fold(upper.clone(), |cron, name| cron.replace(name, &name[..3]));
    if short == upper { cron.to_owned() } else { short }
}

/// Whether the window is open at `now`. An invalid window is never open.
///
/// A window opens at a local time. If daylight saving time skips that hour, it opens at the end of the hour; if the
/// hour occurs twice, it opens once. A window that opens every hour, or every few minutes, keeps its interval.
pub fn is_open(window: &Window, now: Timestamp) -> bool {
    let Ok(openings) = openings(window) else { return false };
    let Some(zone) = zone(window) else { return false };

    let local = now.to_zoned_datetime(zone);
    let last_opening = openings.iter().filter_map(|cron| cron.find_previous_occurrence(&local, true).ok()).max();
    let duration = SignedDuration::from_mins(i64::from(window.minutes.min(MINUTES_MAX)));
    last_opening.is_some_and(|at| now.duration_since(at.timestamp()) < duration)
}

/// The next opening after `now`, in the window's time zone. `None` if it never opens again.
pub fn next_opening(window: &Window, now: Timestamp) -> Option<ZonedDateTime> {
    let openings = openings(window).ok()?;
    let zone = zone(window)?;
    next(&openings, &now.to_zoned_datetime(zone))
}

/// A message with the next opening of a closed window. `None` if the window is open or never opens again.
pub fn closed(window: &Window, now: Timestamp) -> Option<String> {
    let at = next_opening(window, now)?;
    if is_open(window, now) {
        return None;
    }
    Some(format!("the maintenance window is closed; it opens {}", in_words(&at, now)))
}

/// Formats a future time: `Sat 26 Dec 02:00 (Europe/Madrid), in 5 days`.
pub fn in_words(at: &ZonedDateTime, now: Timestamp) -> String {
    let minutes = at.timestamp().duration_since(now).as_secs_f64() / 60.0;
    let ahead = match minutes {
        ..99.5 => count(minutes.ceil().max(1.0) as usize, "minute"),
        ..2880.0 => count((minutes / 60.0).round() as usize, "hour"),
        _ => count((minutes / 1440.0).round() as usize, "day"),
    };
    format!("{}, in {ahead}", date(at, now))
}

/// Like [`in_words`], without the relative time, which soon becomes outdated.
pub fn date(at: &ZonedDateTime, now: Timestamp) -> String {
    let is_this_year = at.year() == now.to_zoned_datetime(at.time_zone().clone()).year();
    at.strftime(if is_this_year { "%a %-d %b %H:%M (%Q)" } else { "%a %-d %b %Y %H:%M (%Q)" }).to_string()
}

fn next(openings: &[Cron], now: &ZonedDateTime) -> Option<ZonedDateTime> {
    openings.iter().filter_map(|cron| cron.find_next_occurrence(now, false).ok()).min()
}

fn never_opens(openings: &[Cron]) -> bool {
    next(openings, &Timestamp::UNIX_EPOCH.to_zoned_datetime(TimeZone::UTC)).is_none()
}

/// A pattern and its openings.
struct Parsed {
    cron: String,
    openings: Rc<[Cron]>,
}

/// The result of [`parse_openings`]. Every decision asks for the same window, so the latest result is kept.
fn openings(window: &Window) -> Result<Rc<[Cron]>, String> {
    thread_local! {
        static LATEST: RefCell<Option<Parsed>> = const { RefCell::new(None) };
    }

    LATEST.with_borrow_mut(|latest| {
        if let Some(parsed) = latest
            && parsed.cron == window.cron
        {
            return Ok(Rc::clone(&parsed.openings));
        }

        let openings: Rc<[Cron]> = parse_openings(window)?.into();
        *latest = Some(Parsed { cron: window.cron.clone(), openings: Rc::clone(&openings) });
        Ok(openings)
    })
}

/// Splits the pattern into one pattern per time of day. The `croner` crate handles daylight saving time only for such
/// patterns: it postpones an opening in a skipped hour, and opens once in a repeated hour. A pattern with `*` as its
/// hour or minute needs no such handling, and is kept whole.
fn parse_openings(window: &Window) -> Result<Vec<Cron>, String> {
    let parser = CronParser::builder().seconds(Seconds::Disallowed).build();
    let parse = |text: &str| parser.parse(text).map_err(|e| e.to_string());
    let whole = parse(&window.cron)?;
    let minutes = &whole.pattern.minutes;
    let hours = &whole.pattern.hours;
    if minutes.from_wildcard || hours.from_wildcard || minutes.values().len() * hours.values().len() == 1 {
        return Ok(vec![whole]);
    }

    // The search for a date that does not exist covers 3,000 years, so it must not be repeated for each time of day.
    if never_opens(std::slice::from_ref(&whole)) {
        return Ok(Vec::new());
    }

    let days = window.cron.split_whitespace().skip(2).collect::<Vec<_>>().join(" ");
    let mut openings = Vec::new();
    for hour in hours.values() {
        for minute in minutes.values() {
            openings.push(parse(&format!("{minute} {hour} {days}"))?);
        }
    }
    Ok(openings)
}

/// Looks up the time zone in the bundled database, so that every worker gets the same result.
fn zone(window: &Window) -> Option<TimeZone> {
    TimeZoneDatabase::bundled().get(&window.time_zone).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(cron: &str, minutes: u32, time_zone: &str) -> Window {
        Window { cron: cron.into(), minutes, time_zone: time_zone.into() }
    }

    #[test]
    fn a_window_follows_local_time_across_daylight_saving_changes() {
        let nights = window("0 2 * * SAT,SUN", 180, "Europe/Madrid");
        let rows = [
            // Madrid is UTC+2 in summer.
            (&nights, "2026-07-03T23:59:59Z", false),
            (&nights, "2026-07-04T00:00:00Z", true),
            (&nights, "2026-07-04T02:59:59Z", true),
            (&nights, "2026-07-04T03:00:00Z", false),
            (&nights, "2026-07-06T00:30:00Z", false),
            // It is UTC+1 in winter.
            (&nights, "2026-01-03T00:30:00Z", false),
            (&nights, "2026-01-03T01:00:00Z", true),
            // On this Sunday the clocks go from 02:00 to 03:00. The window opens at 03:00, for its full duration.
            (&nights, "2026-03-29T00:59:59Z", false),
            (&nights, "2026-03-29T01:00:00Z", true),
            (&nights, "2026-03-29T03:59:59Z", true),
            (&nights, "2026-03-29T04:00:00Z", false),
            (&window("30 2 * * *", 20, "America/New_York"), "2027-03-14T07:00:00Z", true),
            (&window("30 2 * * *", 20, "America/New_York"), "2027-03-14T07:20:00Z", false),
            (&window("0 2,14 * * *", 60, "Europe/Madrid"), "2027-03-28T01:30:00Z", true),
            // On this Sunday 02:00 occurs twice. The first occurrence counts.
            (&nights, "2026-10-25T00:00:00Z", true),
            (&nights, "2026-10-25T02:59:59Z", true),
            (&nights, "2026-10-25T03:00:00Z", false),
            (&window("0 1-2 * * *", 60, "Europe/Madrid"), "2026-10-25T01:30:00Z", false),
            // An hourly window opens in both occurrences of the hour.
            (&window("0 * * * *", 10, "Europe/Madrid"), "2026-10-25T00:05:00Z", true),
            (&window("0 * * * *", 10, "Europe/Madrid"), "2026-10-25T00:15:00Z", false),
            (&window("0 * * * *", 10, "Europe/Madrid"), "2026-10-25T01:05:00Z", true),
            // A window can span midnight.
            (&window("30 23 * * *", 60, "UTC"), "2026-07-04T00:29:00Z", true),
            (&window("30 23 * * *", 60, "UTC"), "2026-07-04T00:30:00Z", false),
            // An invalid window is never open.
            (&window("every night", 60, "UTC"), "2026-07-04T00:29:00Z", false),
            (&window("* * * * *", 1, "Mars/Olympus"), "2026-07-04T00:29:00Z", false),
        ];
        for (window, now, open) in rows {
            assert_eq!(is_open(window, now.parse().unwrap()), open, "{window:?} at {now}");
        }
    }

    #[test]
    fn each_invalid_field_is_reported() {
        assert_eq!(check(&window("0 2 * * SAT", 60, "Europe/Madrid")), []);
        let found: Vec<String> = check(&window("0 2 * *", 0, "Mars/Olympus"))
            .into_iter()
            .map(|r| format!("{} {}", r.code, r.found))
            .collect();
        assert_eq!(found.len(), 3, "{found:?}");
        assert!(found.iter().all(|f| f.starts_with("badWindow")), "{found:?}");
        assert_eq!(check(&window("0 0 2 * * SAT", 60, "UTC")).len(), 1, "a seconds field is not allowed");
    }

    #[test]
    fn a_window_that_never_opens_is_refused_but_a_rare_one_is_not() {
        for (cron, refused) in
            [("0 2 30 2 *", true), ("0 2 31 4,6 *", true), ("0 2 29 2 *", false), ("0 2 31 * *", false)]
        {
            let found = check(&window(cron, 60, "UTC"));
            assert_eq!(found.first().is_some_and(|r| r.found.ends_with("never opens")), refused, "{cron}: {found:?}");
            assert_eq!(next_opening(&window(cron, 60, "UTC"), Timestamp::UNIX_EPOCH).is_none(), refused, "{cron}");
        }
        assert_eq!(openings(&window("0-59 0-23 30 2 *", 1, "UTC")).unwrap().len(), 0, "nothing is left to search");
    }

    #[test]
    fn the_next_opening_is_formatted_with_its_relative_time() {
        let now: Timestamp = "2026-12-21T00:45:00Z".parse().unwrap();
        let rows = [
            ("0 2 * * SAT", "Europe/Madrid", "Sat 26 Dec 02:00 (Europe/Madrid), in 5 days"),
            ("0 20 * * *", "Europe/Madrid", "Mon 21 Dec 20:00 (Europe/Madrid), in 18 hours"),
            ("0 2 * * *", "UTC", "Mon 21 Dec 02:00 (UTC), in 75 minutes"),
            ("46 0 * * *", "UTC", "Mon 21 Dec 00:46 (UTC), in 1 minute"),
            ("0 2 * * SAT", "America/New_York", "Sat 26 Dec 02:00 (America/New_York), in 5 days"),
            // Daylight saving time skips 02:00 on this day.
            ("0 2 28 3 *", "Europe/Madrid", "Sun 28 Mar 2027 03:00 (Europe/Madrid), in 97 days"),
        ];
        for (cron, time_zone, expected) in rows {
            let at = next_opening(&window(cron, 60, time_zone), now).unwrap();
            assert_eq!(in_words(&at, now), expected);
            assert!(is_open(&window(cron, 60, time_zone), at.timestamp()), "{cron} in {time_zone}");
        }
    }
}
