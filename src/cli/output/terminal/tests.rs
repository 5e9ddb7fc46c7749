use super::Layout;
use crate::views::screen::{Screen, Text};

const ID: &str = "6f1c2a34-5b6c-4d7e-8f90-a1b2c3d4e5f6";
const PLAIN: Layout = Layout { width: 80, has_colour: false, has_short_ids: false };

#[test]
fn a_command_stays_on_one_line() {
    let command = "esdb-rollout apply --cluster 'a; b. c' --target-type m6i.xlarge --nodes esdb-1,esdb-2 --yes";
    for quoted in [command.to_owned(), format!("`{command}`")] {
        let fitted = PLAIN.text(&format!("warning  the update has not ended; run: {quoted}; or wait"));
        assert_eq!(fitted, format!("warning  the update has not ended; run:\n{quoted};\n         or wait"));
    }
}

#[test]
fn a_quoted_command_ends_at_its_backtick() {
    let first = format!("`esdb-rollout resume {ID}`");
    let second = format!("`esdb-rollout apply --update {ID}`");
    assert_eq!(PLAIN.text(&format!("run: {first}, then {second}")), format!("run: {first}, then\n  {second}"));
}

#[test]
fn every_width_keeps_every_word_whole_and_colour_changes_nothing_else() {
    let why = "the 月末 run needs more memory, because esdb-2 was DOWN twice last week";
    let row = format!("{ID}|prod|failed|2026-12-29 10:00:00Z||resize to m6i.xlarge|{why}");
    let titles = ["ID", "CLUSTER", "STATE", "REQUESTED", "BY", "OPERATION", "WHY"];
    let mut screen = Screen::of_table(&titles, [Vec::from_iter(row.split('|'))]);
    screen.push(format!("{ID}: {why}; {why}"));
    let text = screen.to_string();
    for width in 80..220 {
        let fitted = Layout { width, ..PLAIN }.screen(&screen);
        assert!(fitted.lines().all(|line| textwrap::core::display_width(line) <= width), "{width}\n{fitted}");
        for word in row.split(['|', ' ']).filter(|word| word.len() > 3) {
            assert_eq!(fitted.matches(word).count(), text.matches(word).count(), "{word}\n{fitted}");
        }
        let coloured = Layout { width, has_colour: true, ..PLAIN }.screen(&screen);
        assert!(coloured.contains("\x1b[31mDOWN") && coloured.contains("\x1b[31mfailed"), "{coloured:?}");
        assert_eq!(anstream::adapter::strip_str(&coloured).to_string(), fitted);
    }
    assert_eq!(Layout { width: 220, ..PLAIN }.screen(&screen), text.trim_end());
}

#[test]
fn users_words_are_only_wrapped() {
    let why = format!("update {ID} is DOWN: `esdb-rollout list`");
    let mut screen = Screen::of_table(&["WHY"], [vec![Text::quoted(&why)]]);
    screen.push(Text::from("why: ").then(Text::quoted(&why)));
    screen.push(format!("ada froze prod ({why}); to end the freeze: ask ada"));
    let fitted = Layout { width: 200, has_colour: true, has_short_ids: true }.screen(&screen);
    assert_eq!(fitted, screen.to_string().trim_end());
}

#[test]
fn an_id_stays_whole_where_it_is_introduced_or_needed_without_a_leader() {
    let kept = format!("update {ID}\nesdb-rollout apply --update {ID}\nesdb-rollout status {ID}\n");
    let text = format!("{kept}update {ID} waits: `esdb-rollout approve {ID} --answers 9`");
    assert_eq!(
        Layout { has_short_ids: true, ..PLAIN }.text(&text),
        kept + "update 6f1c2a34 waits: `esdb-rollout approve 6f1c2a34 --answers 9`"
    );
}
