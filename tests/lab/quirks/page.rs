//! docs/layouts.md is the table. `INSTA_UPDATE=always` rewrites it.

use super::cells::{OPERATIONS, QuirkOperation};
use super::table::ROWS;
use crate::machines::finish;
use std::collections::BTreeMap;
use std::fmt::Write;
use std::fs;
use std::path::Path;
use std::process::Command;

const INTRODUCTION: &str = "\
# Supported etcd layouts

<!-- Generated from tests/lab/quirks/table.rs. -->

Look up how your etcd is set up. Each row is a real cluster in the [lab](../lab/README.md), and `make test-long` runs each operation on it.

- **works**: the command succeeds. Afterwards every member serves the right data from the right place, under its old name and URLs.
- **refused**: the plan stops and names the cause. Nothing is changed.

The control plane and the kubelet need their usual names, such as `kube-apiserver.service` or `/etc/kubernetes/manifests/kube-apiserver.yaml`.
With another name, or a copy beside the manifest, backups work. But that node is not upgraded, removed or copied, and such a control plane is
not stopped for a restore. `kopsrun doctor` says what it has recognised on your hosts, and what would be refused.

| column | command |
|---|---|
";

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

fn render_page(sentences: &BTreeMap<&str, &str>) -> Result<String, std::fmt::Error> {
    let mut page = INTRODUCTION.to_owned();
    for operation in OPERATIONS {
        writeln!(page, "| {} | {} |", operation.name(), describe(operation))?;
    }
    let columns = OPERATIONS.map(QuirkOperation::name).join(" | ");
    writeln!(page, "\n## Layouts\n\n| layout | description | {columns} |")?;
    writeln!(page, "|---|---|{}", "---|".repeat(OPERATIONS.len()))?;
    for (name, row) in ROWS {
        let name = name.replace('_', "-");
        let sentence = row.sentence.unwrap_or_else(|| sentences[name.as_str()]);
        let cells = OPERATIONS.map(|one| row.refusal(one).map_or("works", |_| "**refused**"));
        writeln!(page, "| `{name}` | {sentence} | {} |", cells.join(" | "))?;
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
    let page = render_page(&sentences).expect("a string");
    let path = root.join("docs/layouts.md");
    if std::env::var("INSTA_UPDATE").is_ok_and(|value| value == "always") {
        fs::write(&path, &page).expect("written");
    }
    assert!(
        fs::read_to_string(&path).is_ok_and(|text| text == page),
        "docs/layouts.md is out of date; run this test with INSTA_UPDATE=always"
    );
}
