//! tests/layouts.md is the table, as far as `make test-long` has seen it. `INSTA_UPDATE=always` rewrites it.

use super::cells::{OPERATIONS, QuirkOperation};
use super::table::ROWS;
use crate::machines::finish;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;

const INTRODUCTION: &str = "\
# Test results by layout and version

<!-- Generated from tests/lab/quirks/table.rs and tests/long-results.txt. -->

[Supported layouts](../docs/layouts.md) sums this up for users. Each row is a real cluster in the [lab](../lab/README.md), and `make test-long` runs each operation on it.

- **works**: the command succeeds. Afterwards every member serves the right data from the right place, under its old name and URLs.
- **refused**: the plan stops and names the cause. Nothing is changed.
- **not seen**: it should work, or be refused, but that row's test has no recorded pass. The last column has the date and the commit of its last recorded run.

| column | command |
|---|---|
";

const OLD_CLUSTERS: &str = "
## Old Kubernetes versions

kubeadm has made these clusters [as their time made them](../lab/README.md#old-clusters), with three control-plane nodes and a worker. The daily
jobs are `doctor`, a backup and its drill, `restore etcd`, `replace-node` of a worker and of a control-plane node, `certs renew` and `patch`.
No test has 1.26 to 1.28.

| cluster | job | result | last run |
|---|---|---|---|
";

/// The tests of `ordinary::old_versions`, each with the first two cells of its row.
const OLD_TESTS: [(&str, &str); 5] = [
    (
        "daily_jobs_work_on_1_20",
        "1.20 with Docker | the daily jobs",
    ),
    ("daily_jobs_work_on_1_23", "1.23 | the daily jobs"),
    ("daily_jobs_work_on_1_29", "1.29 | the daily jobs"),
    (
        "one_upgrade_goes_from_1_20_to_1_25",
        "1.20 with Docker | the steps by hand, then one `upgrade` to 1.25",
    ),
    (
        "upgrades_go_from_1_29_to_1_37",
        "1.29 | `upgrade` to 1.37; with cgroup v1 in two parts",
    ),
];

const OTHER_CHECKS: &str = "
## Checks that others wrote

Some tests leave the verdict to other projects' programs.

| check | after or during | result | last run |
|---|---|---|---|
";

/// These tests, each with the first two cells of its row.
const OTHER_TESTS: [(&str, &str); 5] = [
    (
        "conformance::a_cluster_of_kubeadm_conforms_after_each_operation",
        "40 of Kubernetes' conformance tests | kubeadm, `replace-node` of every node, `upgrade`, `certs rotate`, `restore etcd`",
    ),
    (
        "conformance::a_cluster_conforms_after_apply_and_rebuild",
        "the same 40 | `apply`, `rebuild`",
    ),
    (
        "conformance::a_cluster_of_apply_passes_the_whole_suite",
        "all conformance tests that can run in the lab | `apply`",
    ),
    (
        "outside_client::a_patch_costs_fewer_requests_than_drain_and_reboot",
        "a client behind MetalLB, haproxy and keepalived | `patch` with reboots",
    ),
    (
        "systems::real_kernel::a_worker_with_ipvs_is_added_rebooted_and_replaced",
        "kube-proxy with IPVS on one worker | `add-node`, `patch` with a reboot, `replace-node --in-place`",
    ),
];

/// The last run of a long test.
struct LongTestRun {
    has_passed: bool,
    /// When it was, for the page.
    summary: String,
}

impl LongTestRun {
    /// Finds a test of the lab in the text of tests/long-results.txt.
    fn find(results: &str, test: &str) -> Self {
        let start = format!("kopsrun::lab {test} ");
        let line = results.lines().find_map(|line| line.strip_prefix(&start));
        match Vec::from_iter(line.unwrap_or_default().split(' '))[..] {
            [result, commit, date] => Self {
                has_passed: result == "passed",
                summary: format!("{result} {date}, `{commit}`"),
            },
            _ => Self {
                has_passed: false,
                summary: "none".to_owned(),
            },
        }
    }

    fn show_cell(&self, is_refused: bool) -> &'static str {
        match (self.has_passed, is_refused) {
            (true, false) => "works",
            (true, true) => "**refused**",
            (false, false) => "not seen",
            (false, true) => "**refusal** not seen",
        }
    }
}

fn describe(operation: QuirkOperation) -> &'static str {
    match operation {
        QuirkOperation::Status => "`etcd status`",
        QuirkOperation::Doctor => "`doctor`",
        QuirkOperation::ReplaceMachine => "`replace-node` on an empty machine, without a backup",
        QuirkOperation::Upgrade => "`etcd upgrade` from 3.4 to 3.5",
        QuirkOperation::Backup => "`backup create`",
        QuirkOperation::Drill => "`backup drill`",
        QuirkOperation::Rotate => "`certs rotate`, then with `--commit`",
        QuirkOperation::Renew => "`certs renew --only etcd`",
        QuirkOperation::ReplaceInPlace => "`replace-node --discard-data` on the same machine",
        QuirkOperation::Restore => "`restore etcd`",
    }
}

fn render_page(sentences: &BTreeMap<&str, &str>, results: &str) -> Result<String, std::fmt::Error> {
    let mut page = INTRODUCTION.to_owned();
    for operation in OPERATIONS {
        writeln!(page, "| {} | {} |", operation.name(), describe(operation))?;
    }
    let columns = OPERATIONS.map(QuirkOperation::name).join(" | ");
    writeln!(
        page,
        "\n## Layouts\n\n| layout | description | {columns} | last run |"
    )?;
    writeln!(page, "|---|---|---|{}", "---|".repeat(OPERATIONS.len()))?;
    for (name, row) in ROWS {
        let run = LongTestRun::find(results, &format!("quirks::table::{name}"));
        let name = name.replace('_', "-");
        let sentence = row.sentence.unwrap_or_else(|| sentences[name.as_str()]);
        let cells = OPERATIONS.map(|one| run.show_cell(row.refusal(one).is_some()));
        let cells = cells.join(" | ");
        writeln!(
            page,
            "| `{name}` | {sentence} | {cells} | {} |",
            run.summary
        )?;
    }

    for (heading, module, tests) in [
        (OLD_CLUSTERS, "ordinary::old_versions::", OLD_TESTS),
        (OTHER_CHECKS, "", OTHER_TESTS),
    ] {
        page += heading;
        for (test, cells) in tests {
            let run = LongTestRun::find(results, &format!("{module}{test}"));
            let result = run.show_cell(false);
            writeln!(page, "| {cells} | {result} | {} |", run.summary)?;
        }
    }
    Ok(page)
}

#[test]
fn the_page_of_layouts_shows_the_table() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let list = finish(Command::new(root.join("lab/lab")).arg("quirk")).stdout;
    let lines = list.lines().filter_map(|line| line.split_once(' '));
    let sentences = BTreeMap::from_iter(lines.map(|(name, rest)| (name, rest.trim_start())));
    for quirk in sentences.keys() {
        let has_row = ROWS.iter().any(|(_, row)| row.has(quirk));
        assert!(has_row, "the quirk {quirk} has no row");
    }
    let results = fs::read_to_string(root.join("tests/long-results.txt")).expect("the results");
    let page = render_page(&sentences, &results).expect("a string");
    let path = root.join("tests/layouts.md");
    if std::env::var("INSTA_UPDATE").is_ok_and(|value| value == "always") {
        fs::write(&path, &page).expect("written");
    }
    assert!(
        fs::read_to_string(&path).is_ok_and(|text| text == page),
        "tests/layouts.md is out of date; run this test with INSTA_UPDATE=always"
    );
}

/// The users' page lists only the layouts on which something is refused.
#[test]
fn the_page_for_users_names_each_layout_with_a_refusal() {
    let page = include_str!("../../../docs/layouts.md");
    for (name, row) in ROWS {
        let is_named = page.contains(&format!("(`{}`)", name.replace('_', "-")));
        assert_eq!(is_named, !row.refused.is_empty(), "docs/layouts.md: {name}");
    }
}
