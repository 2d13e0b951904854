//! Clusters as people really run them (`lab quirk`) against the operations. Each cell of the table works, or is refused in the plan by
//! the quirk's name with nothing changed. Needs root and the lab. `CASES=restore,renew` runs only these columns.
#![allow(clippy::print_stdout, reason = "people read the cells of a row")]
#![allow(
    clippy::disallowed_methods,
    reason = "settings of tests come from the environment"
)]

mod cells;
mod cluster;
mod events;
mod kubernetes;
mod page;
mod table;

use cells::{OPERATIONS, QuirkOperation};
use cluster::QuirkyCluster;
use std::time::Instant;
use table::QuirkRow;

#[test]
#[ignore = "make test-full"]
fn a_cluster_with_several_quirks_goes_through_all_operations() {
    run_row("several", &table::SEVERAL);
}

fn chosen_operations() -> Vec<QuirkOperation> {
    let Ok(names) = std::env::var("CASES") else {
        return OPERATIONS.to_vec();
    };
    let find = |name: &str| {
        let found = OPERATIONS.into_iter().find(|one| one.name() == name);
        found.unwrap_or_else(|| panic!("CASES takes {:?}", OPERATIONS.map(QuirkOperation::name)))
    };
    names.split(',').map(find).collect()
}

/// One cluster serves all cells. Only where a cell leaves it broken, the next one gets a new cluster.
fn run_row(name: &str, row: &QuirkRow) {
    let operations = chosen_operations();
    let (mut kept, mut failures) = (None, Vec::new());
    for (index, &operation) in operations.iter().enumerate() {
        let mut cluster = kept.take().unwrap_or_else(|| {
            // Debian has these two, so nothing is built.
            let version = if operations[index..].contains(&QuirkOperation::Upgrade) {
                "34"
            } else {
                "35"
            };
            QuirkyCluster::start(name, row, version)
        });
        let began = Instant::now();
        let result = cells::run_cell(&mut cluster, operation);
        let word = match (&result, row.refusal(operation)) {
            (Err(_), _) => "FAILED",
            (Ok(()), Some(_)) => "refused",
            (Ok(()), None) => "works",
        };
        let (column, took) = (operation.name(), began.elapsed().as_secs());
        println!("cell {name} {column}: {word} ({took} s)");
        if let Err(why) = result {
            failures.push(format!("=== {name} {column}: {why}"));
        }
        if word == "works" || cluster.find_faults().is_empty() {
            kept = Some(cluster);
        } else if word == "FAILED" && std::env::var_os("KOPSRUN_KEEP_LABS").is_some() {
            panic!("{}", failures.join("\n"));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
