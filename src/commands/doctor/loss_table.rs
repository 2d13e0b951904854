//! Shows what the loss of each node and zone would do, as a table and as JSON.

use crate::output::color::LineTone;
use crate::output::report::ReportText;
use crate::output::table::TextTable;
use crate::reports::doctor::{LossForecast, LossScope, RecoveryPath};
use crate::step_engine::hint::quote_value;
use indexmap::IndexMap;
use serde_json::{Value as Json, json};

const EFFECTS: &str = "IF IT DIES NOW";
const RECOVERY_PATH: &str = "RECOVERY PATH";
/// The number of names in a row of alike nodes.
const MAX_NAMES: usize = 3;
/// The commands that give a recovery path by themselves.
const PREPARATIONS: [&str; 2] = ["backup create", "backup drill"];

/// Returns the cell of the recovery path. `host` is the argument for `replace-node`.
fn describe_path(recovery_path: &RecoveryPath, host: &str) -> String {
    match recovery_path {
        RecoveryPath::ReplaceNode => format!("replace-node {host}"),
        RecoveryPath::Recover => "recover".to_owned(),
        RecoveryPath::Unknown => "not checked".to_owned(),
        RecoveryPath::Missing(why) => {
            let is_advised = |line: &&str| {
                why.hints
                    .first()
                    .is_some_and(|hint| hint.ends_with_command(line))
            };
            match PREPARATIONS.into_iter().find(is_advised) {
                Some(command) => format!("run first: {command}"),
                None => "none: see the warning".to_owned(),
            }
        }
    }
}

fn has_recovery_path(loss: &LossForecast) -> bool {
    matches!(
        loss.recovery_path,
        RecoveryPath::ReplaceNode | RecoveryPath::Recover
    )
}

fn loses_data(loss: &LossForecast) -> bool {
    loss.lost_data
        .as_ref()
        .is_none_or(|names| !names.is_empty())
}

fn name_scope(scope: &LossScope) -> String {
    match scope {
        LossScope::Host(host) => host.clone(),
        LossScope::Zone(zone) => format!("zone {zone}"),
    }
}

fn list_names(alike: &[&LossForecast]) -> String {
    let names: Vec<_> = alike
        .iter()
        .take(MAX_NAMES)
        .map(|loss| name_scope(&loss.scope))
        .collect();
    match alike.len() - names.len() {
        0 => names.join(", "),
        more => format!("{} and {more} more", names.join(", ")),
    }
}

/// Draws one row for all nodes or zones with the same fate. If they need more than `max_lines`, the
/// most harmless rows are left out.
pub(super) fn draw_losses(losses: &[LossForecast], max_lines: usize) -> ReportText {
    let mut rows = IndexMap::<_, Vec<&LossForecast>>::new();
    for loss in losses {
        let is_zone = matches!(loss.scope, LossScope::Zone(_));
        let fate = (
            is_zone,
            &loss.effects,
            describe_path(&loss.recovery_path, ""),
        );
        rows.entry(fate).or_default().push(loss);
    }
    let mut rows: Vec<_> = rows.into_values().collect();
    rows.sort_by_key(|alike| (has_recovery_path(alike[0]), !loses_data(alike[0])));

    let mut shown = rows.len().min(max_lines);
    loop {
        let mut report = draw_rows(&rows[..shown]);
        if shown < rows.len() {
            let text = format!("and {} more rows; to see them: --all", rows.len() - shown);
            report.line(LineTone::Dim, &text);
        }
        if report.lines.len() <= max_lines || shown == 0 {
            return report;
        }
        shown -= 1;
    }
}

fn draw_rows(rows: &[Vec<&LossForecast>]) -> ReportText {
    let mut table = TextTable::new(["NODE", EFFECTS, RECOVERY_PATH]);
    for alike in rows {
        let loss = alike[0];
        let host = match &loss.scope {
            LossScope::Host(host) if alike.len() == 1 => quote_value(host),
            _ => "NODE".to_owned(),
        };
        table.row([
            list_names(alike),
            loss.effects.join("; "),
            describe_path(&loss.recovery_path, &host),
        ]);
        if loses_data(loss) {
            table.set_tone(EFFECTS, LineTone::ATTENTION);
        }
        if !has_recovery_path(loss) {
            table.set_tone(RECOVERY_PATH, LineTone::ATTENTION);
        }
    }

    let mut report = ReportText::default();
    if !rows.is_empty() {
        report.table(&table);
    }
    report
}

/// Adds the fields that only the JSON object of a loss has.
pub(super) fn add_json_fields(object: &mut Json, loss: &LossForecast) {
    if let LossScope::Zone(zone) = &loss.scope {
        object["zone"] = json!(zone);
    }
    object["effects"] = json!(loss.effects);
    object["lost_data"] = json!(loss.lost_data);
    object["recovery_path"] = json!(match loss.recovery_path {
        RecoveryPath::ReplaceNode => "replace-node",
        RecoveryPath::Recover => "recover",
        RecoveryPath::Missing(_) => "none",
        RecoveryPath::Unknown => "unknown",
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::color::AnsiPainter;

    #[test]
    fn alike_nodes_are_one_row_and_lost_data_come_first() {
        let make_loss = |number: usize| {
            let lost = (number >= 4000).then(|| format!("logs/data-{number}"));
            LossForecast {
                scope: LossScope::Host(format!("w{number}")),
                effects: vec![
                    lost.clone()
                        .unwrap_or_else(|| "no volume is lost".to_owned()),
                ],
                lost_data: Some(lost.into_iter().collect()),
                recovery_path: RecoveryPath::ReplaceNode,
            }
        };
        let draw = |count: usize| {
            let losses: Vec<_> = (0..count).map(make_loss).collect();
            draw_losses(&losses, 4).paint(AnsiPainter { on: false })
        };

        insta::assert_snapshot!(draw(4001), @r"
        NODE                      IF IT DIES NOW     RECOVERY PATH
        w4000                     logs/data-4000     replace-node w4000
        w0, w1, w2 and 3997 more  no volume is lost  replace-node NODE
        ");
        assert!(draw(5000).ends_with("and 999 more rows; to see them: --all\n"));
    }
}
