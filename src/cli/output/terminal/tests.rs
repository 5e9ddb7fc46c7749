use uuid::Uuid;

use super::Layout;
use crate::domain::ids::UpdateId;
use crate::views::screen::Screen;
use crate::views::{Audience, Reader, Suggestion, Text, Tone, text};

const UPDATE: UpdateId = UpdateId(Uuid::from_u128(0x6f1c_2a34_5b6c_4d7e_8f90_a1b2_c3d4_e5f6));
static SCRIPT: Audience = Audience::of(Reader::Script);
static PLAIN: Layout<'_> = Layout { width: 80, has_colour: false, audience: &SCRIPT };

#[test]
fn a_command_stays_on_one_line() {
    let command = "esdb-rollout apply --cluster 'a; b. c' --target-type m6i.xlarge --nodes esdb-1,esdb-2 --yes";
    let stored = format!("`{command}`");
    for shown in [Suggestion::Shell(command.into()).into(), Text::stored(&stored), Text::from(&stored)] {
        let fitted = PLAIN.screen(&text!("warning  the update has not ended; run: {}; or wait", &shown).into());
        assert_eq!(fitted, format!("warning  the update has not ended; run:\n{shown};\n         or wait"));
    }
}

#[test]
fn every_width_keeps_every_word_whole_and_colour_changes_nothing_else() {
    let why = "the 月末 run needs more memory, because esdb-2 was DOWN twice last week";
    let row = format!("{UPDATE}|prod|failed|2026-12-29 10:00:00Z||resize to m6i.xlarge|{why}");
    let titles = ["ID", "CLUSTER", "STATE", "REQUESTED", "BY", "OPERATION", "WHY"];
    let cell = |cell| if cell == "failed" { Tone::Bad.of(cell) } else { Text::from(cell) };
    let mut screen = Screen::of_table(&titles, [Vec::from_iter(row.split('|').map(cell))]);
    screen.push(text!("{UPDATE} {}: {why}; {why}", Tone::Waiting.of("needs your attention")));
    let text = screen.to_string();
    for width in 80..220 {
        let fitted = Layout { width, ..PLAIN }.screen(&screen);
        assert!(fitted.lines().all(|line| textwrap::core::display_width(line) <= width), "{width}\n{fitted}");
        for word in row.split(['|', ' ']).filter(|word| word.len() > 3) {
            assert_eq!(fitted.matches(word).count(), text.matches(word).count(), "{word}\n{fitted}");
        }
        let coloured = Layout { width, has_colour: true, ..PLAIN }.screen(&screen);
        assert!(coloured.contains("\x1b[31mfailed") && !coloured.contains("mDOWN"), "{coloured:?}");
        assert_eq!(anstream::adapter::strip_str(&coloured).to_string(), fitted);
    }
    assert_eq!(Layout { width: 240, ..PLAIN }.screen(&screen), text.trim_end());
}

#[test]
fn each_audience_gets_its_own_commands_and_times_but_the_same_words_of_a_user() {
    let why = format!("update {UPDATE}: `esdb-rollout cancel {UPDATE}`");
    let at: jiff::Timestamp = "2026-11-27T18:00:00Z".parse().unwrap();
    let screen = Screen::of_lines([
        text!("update {} starts at {}", UPDATE, Text::time(at)),
        Suggestion::Run(UPDATE).into(),
        Suggestion::Status(UPDATE).into(),
        Suggestion::Approve { update: UPDATE, answers: crate::domain::ids::Revision(9), is_requested: true }.into(),
        Text::stored(&format!("stored: `esdb-rollout retry {UPDATE}`, `aws ec2 start-instances` or `--nodes a`")),
        Text::quoted(&why),
    ]);
    let keyboard = Audience {
        has_short_ids: true,
        options: "--config a.toml ".into(),
        local_time: Some(at.to_zoned_datetime(jiff::tz::TimeZone::get("Europe/Madrid").unwrap())),
        ..Audience::of(Reader::KeyboardWithOffers)
    };

    let shown = |audience| Layout { width: 200, has_colour: false, audience }.screen(&screen);
    assert_eq!(
        shown(&keyboard),
        format!(
            "update 6f1c2a34 starts at Fri 27 Nov 19:00 (Europe/Madrid)
esdb-rollout --config a.toml resume 6f1c2a34
esdb-rollout --config a.toml status {UPDATE}
esdb-rollout --config a.toml approve 6f1c2a34
stored: `esdb-rollout --config a.toml retry 6f1c2a34`, `aws ec2 start-instances` or `--nodes a`
{why}"
        )
    );
    assert_eq!(
        shown(&SCRIPT),
        format!(
            "update {UPDATE} starts at 2026-11-27T18:00:00Z
esdb-rollout apply --update {UPDATE} --yes
esdb-rollout status {UPDATE}
esdb-rollout approve {UPDATE} --answers 9
stored: `esdb-rollout retry {UPDATE}`, `aws ec2 start-instances` or `--nodes a`
{why}"
        )
    );
}
