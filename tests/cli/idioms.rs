//! The code of the cluster tool has paragraphs and plain idioms (STYLE.md, "Let the code breathe").
//! The checks rely on the layout that rustfmt gives.

use crate::tidy::sources;
use fancy_regex::Regex;
use std::fs;
use std::path::Path;

const PLACES: [&str; 11] = [
    "src",
    "crates/backup/src",
    "crates/cluster/src",
    "crates/healing/src",
    "crates/facts/src",
    "crates/operations/src",
    "crates/reports/src",
    "crates/state/src",
    "crates/step-engine/src",
    "crates/steps/src",
    "crates/tools/src",
];

/// Each pattern with what to write in its place.
const TRICKS: [(&str, &str); 4] = [
    (
        r"let \([\w, ]+\) = \([^()\n]+, [^()\n]+\);",
        "one `let` each",
    ),
    (r"\.filter\(\|_\| ", "an `if`"),
    (r"::from_iter\(", "`.collect()` or `vec![]`"),
    (
        r"(?m)(fn \w+\(|^ +)\([\w, ]+\): ",
        "separate parameters, or a struct",
    ),
];

/// The number of lines from which a function needs a blank line.
const LONGEST_PARAGRAPH: usize = 30;

fn list_tricks(text: &str, tricks: &[(Regex, &str)]) -> Vec<String> {
    let mut found = Vec::new();
    for (pattern, instead) in tricks {
        for hit in pattern.find_iter(text) {
            let hit = hit.expect("a match");
            let line = text[..hit.start()].matches('\n').count() + 1;
            found.push(format!("{line}: write {instead}"));
        }
    }
    found
}

/// Returns the long functions that have several statements and no blank line.
fn list_walls(text: &str) -> Vec<String> {
    let indent_of = |line: &str| line.len() - line.trim_start().len();
    let lines: Vec<&str> = text.lines().collect();

    let mut walls = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        if !line.contains("fn ") || !line.ends_with(['(', '{']) || line.contains("//") {
            continue;
        }
        let indent = indent_of(line);
        let mut rest = lines[index..].iter();
        rest.find(|line| indent_of(line) == indent && line.ends_with(['{', ';']));

        let body: Vec<_> = rest
            .take_while(|line| indent_of(line) != indent || line.trim() != "}")
            .collect();
        let statements = body
            .iter()
            .filter(|line| indent_of(line) == indent + 4 && line.ends_with(';'));
        if body.len() > LONGEST_PARAGRAPH && statements.count() > 2 && !body.contains(&&"") {
            walls.push(format!(
                "{}: put a blank line between its thoughts",
                index + 1
            ));
        }
    }
    walls
}

fn compile_tricks() -> [(Regex, &'static str); 4] {
    TRICKS.map(|(pattern, instead)| (Regex::new(pattern).expect("a pattern"), instead))
}

#[test]
fn the_code_has_paragraphs_and_no_tricks() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let tricks = compile_tricks();

    let mut wrong = Vec::new();
    for path in PLACES.iter().flat_map(|place| sources(&root.join(place))) {
        let text = fs::read_to_string(&path).expect("a source");
        let findings = [list_tricks(&text, &tricks), list_walls(&text)].concat();
        wrong.extend(
            findings
                .iter()
                .map(|finding| format!("{}:{finding}", path.display())),
        );
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn each_check_finds_its_sample() {
    let samples = "let (a, b) = (x, y);\nname.filter(|_| flag)\nVec::from_iter(all)\nfn f((a, b): (u8, u8)) {\n";
    assert_eq!(list_tricks(samples, &compile_tricks()).len(), TRICKS.len());

    let statements = "    step();\n".repeat(16);
    assert_eq!(
        list_walls(&format!("fn f() {{\n{statements}{statements}}}\n")).len(),
        1
    );
    assert!(list_walls(&format!("fn f() {{\n{statements}\n{statements}}}\n")).is_empty());
}
