//! Hides users' reasons from the patterns that complete, abbreviate and colour our own text, so that they are only
//! wrapped. A reason is found by our words around it, because many such sentences were stored by a worker.

use std::sync::LazyLock;

use regex_lite::Regex;

use super::pattern;
use super::table::Table;

/// Hidden ASCII characters move to this private-use plane, where they keep their width.
const PLANE: u32 = 0xF_0000;

/// Each sentence that quotes a reason. Its group includes the reason, and none of our commands.
static QUOTATION: LazyLock<Regex> = LazyLock::new(|| {
    let sentences = [
        r"(?:^by: |^why: |^WAIVED: |\bwaived by )(.*)",
        r"\bpaused by (.*); to continue: `esdb-rollout (?:resume|apply --update) [0-9a-f-]{36}`$",
        r"\bpaused by (.*)",
        r" (?:froze|shortens the freeze) (.*); to (?:end the freeze|restore its end time): ",
        r"^[\d :-]+Z +\d+ +(?:(?:Update|Pause|Resume|Cancel|Rollback|Retry)Requested|ApprovalGranted|CheckWaived) (.*)",
        r"^[\d :-]+Z +\d+ +Update(?:Resumed|Cancelled|Paused +by) (.*)",
    ];
    pattern(&sentences.join("|"))
});

/// Hides the reasons in sentences, and in a table's last column if its title is `WHY`.
pub(super) fn hide(text: &str) -> String {
    let (mut lines, mut hidden) = (text.split('\n').peekable(), Vec::new());
    while let Some(line) = lines.next() {
        let quoted = QUOTATION.captures(line).and_then(|found| found.iter().skip(1).flatten().next());
        hidden.push(match quoted {
            Some(part) => format!("{}{}{}", &line[..part.start()], masked(part.as_str()), &line[part.end()..]),
            None => line.to_owned(),
        });
        let Some(column) = line.strip_suffix("WHY").map(str::len) else { continue };
        let rows = Table::read(line, &mut lines.clone()).map_or(0, |table| table.rows());
        for row in lines.by_ref().take(rows) {
            let (cells, why) = row.split_at(row.char_indices().nth(column).map_or(row.len(), |(at, _)| at));
            hidden.push(format!("{cells}{}", masked(why)));
        }
    }
    hidden.join("\n")
}

fn masked(text: &str) -> String {
    let mask = |c: char| char::from_u32(PLANE + u32::from(c)).filter(|_| c.is_ascii_graphic());
    text.chars().map(|c| mask(c).unwrap_or(c)).collect()
}

/// Reverses [`hide`].
pub(super) fn reveal(text: &str) -> String {
    let unmask = |c: char| char::from_u32(u32::from(c).checked_sub(PLANE)?).filter(char::is_ascii_graphic);
    text.chars().map(|c| unmask(c).unwrap_or(c)).collect()
}
