//! Makes the same unified diffs as Python's `difflib`, which Ansible uses. The longest common block
//! is matched first, then the parts before and after it. Ties are broken as in Python.

use std::collections::HashMap;
use std::ops::Range;

/// If the new text has at least this many lines, a line that makes up more than 1% of it cannot
/// start a match. This is the `autojunk` rule of `difflib`.
const MIN_AUTOJUNK_LINES: usize = 200;

#[derive(Clone, Copy, PartialEq, Eq)]
enum OpcodeKind {
    Equal,
    Replace,
    Delete,
    Insert,
}

/// An edit that turns the lines `a1..a2` of the old text into the lines `b1..b2` of the new text.
#[derive(Clone, Copy)]
struct DiffOpcode {
    kind: OpcodeKind,
    a1: usize,
    a2: usize,
    b1: usize,
    b2: usize,
}

/// Returns the lines of a unified diff, including line ends, with `context` lines around each
/// change. Returns no lines if both texts are equal.
pub fn unified_diff(
    a: &[String],
    b: &[String],
    from: &str,
    to: &str,
    context: usize,
) -> Vec<String> {
    let mut out = Vec::new();
    for group in group_opcodes(opcodes(a, b), context) {
        if out.is_empty() {
            out.push(format!("--- {from}\n"));
            out.push(format!("+++ {to}\n"));
        }
        let first = group[0];
        let last = group[group.len() - 1];
        out.push(format!(
            "@@ -{} +{} @@\n",
            range(first.a1, last.a2),
            range(first.b1, last.b2)
        ));

        for code in group {
            if code.kind == OpcodeKind::Equal {
                out.extend(a[code.a1..code.a2].iter().map(|line| format!(" {line}")));
                continue;
            }
            out.extend(a[code.a1..code.a2].iter().map(|line| format!("-{line}")));
            out.extend(b[code.b1..code.b2].iter().map(|line| format!("+{line}")));
        }
    }
    out
}

/// Formats a range of lines for the header of a hunk.
fn range(start: usize, stop: usize) -> String {
    match stop - start {
        1 => format!("{}", start + 1),
        0 => format!("{start},0"),
        length => format!("{},{length}", start + 1),
    }
}

/// Groups changes that are close together into hunks, with `context` equal lines around them.
fn group_opcodes(mut codes: Vec<DiffOpcode>, context: usize) -> Vec<Vec<DiffOpcode>> {
    if let Some(first) = codes
        .first_mut()
        .filter(|code| code.kind == OpcodeKind::Equal)
    {
        first.a1 = first.a1.max(first.a2.saturating_sub(context));
        first.b1 = first.b1.max(first.b2.saturating_sub(context));
    }
    if let Some(last) = codes
        .last_mut()
        .filter(|code| code.kind == OpcodeKind::Equal)
    {
        last.a2 = last.a2.min(last.a1 + context);
        last.b2 = last.b2.min(last.b1 + context);
    }

    let mut groups = Vec::new();
    let mut group = Vec::new();
    for mut code in codes {
        if code.kind == OpcodeKind::Equal && code.a2 - code.a1 > 2 * context {
            group.push(DiffOpcode {
                a2: code.a1 + context,
                b2: code.b1 + context,
                ..code
            });
            groups.push(std::mem::take(&mut group));
            code.a1 = code.a2 - context;
            code.b1 = code.b2 - context;
        }
        group.push(code);
    }

    groups.push(group);
    groups.retain(|group| group.iter().any(|code| code.kind != OpcodeKind::Equal));
    groups
}

/// Returns the edits that turn `a` into `b`, including the equal parts.
fn opcodes(a: &[String], b: &[String]) -> Vec<DiffOpcode> {
    let mut i = 0;
    let mut j = 0;
    let mut codes = Vec::new();
    for (ai, bj, size) in blocks(a, b) {
        let kind = match (i < ai, j < bj) {
            (true, true) => Some(OpcodeKind::Replace),
            (true, false) => Some(OpcodeKind::Delete),
            (false, true) => Some(OpcodeKind::Insert),
            (false, false) => None,
        };
        if let Some(kind) = kind {
            codes.push(DiffOpcode {
                kind,
                a1: i,
                a2: ai,
                b1: j,
                b2: bj,
            });
        }

        i = ai + size;
        j = bj + size;
        if size > 0 {
            codes.push(DiffOpcode {
                kind: OpcodeKind::Equal,
                a1: ai,
                a2: i,
                b1: bj,
                b2: j,
            });
        }
    }
    codes
}

/// Returns the common blocks in order, as (start in `a`, start in `b`, length). Adjacent blocks are
/// joined, and an empty block marks the end.
fn blocks(a: &[String], b: &[String]) -> Vec<(usize, usize, usize)> {
    let mut anchors: HashMap<&str, Vec<usize>> = HashMap::new();
    for (at, line) in b.iter().enumerate() {
        anchors.entry(line).or_default().push(at);
    }
    if b.len() >= MIN_AUTOJUNK_LINES {
        let most = b.len() / 100 + 1;
        anchors.retain(|_, places| places.len() <= most);
    }

    let mut open = vec![(0, a.len(), 0, b.len())];
    let mut found = Vec::new();
    while let Some((alo, ahi, blo, bhi)) = open.pop() {
        let (i, j, size) = longest(a, b, &anchors, alo..ahi, blo..bhi);
        if size == 0 {
            continue;
        }
        found.push((i, j, size));
        if alo < i && blo < j {
            open.push((alo, i, blo, j));
        }
        if i + size < ahi && j + size < bhi {
            open.push((i + size, ahi, j + size, bhi));
        }
    }

    found.sort_unstable();
    let mut joined: Vec<(usize, usize, usize)> = Vec::new();
    for (i, j, size) in found {
        match joined.last_mut() {
            Some((i1, j1, size1)) if *i1 + *size1 == i && *j1 + *size1 == j => *size1 += size,
            _ => joined.push((i, j, size)),
        }
    }
    joined.push((a.len(), b.len(), 0));
    joined
}

/// Returns the longest common block within two ranges, as (start in `a`, start in `b`, length). If
/// there are several, returns the one that starts first.
fn longest(
    a: &[String],
    b: &[String],
    anchors: &HashMap<&str, Vec<usize>>,
    a_range: Range<usize>,
    b_range: Range<usize>,
) -> (usize, usize, usize) {
    let Range {
        start: alo,
        end: ahi,
    } = a_range;
    let Range {
        start: blo,
        end: bhi,
    } = b_range;
    let mut i = alo;
    let mut j = blo;
    let mut size = 0;

    // The lengths of the blocks that end at the previous line of `a`, by their last line in `b`.
    let mut before: HashMap<usize, usize> = HashMap::new();
    for (a_index, line) in a.iter().enumerate().take(ahi).skip(alo) {
        let mut now = HashMap::new();
        for &b_index in anchors.get(line.as_str()).into_iter().flatten() {
            if b_index < blo {
                continue;
            }
            if b_index >= bhi {
                break;
            }
            let length = b_index
                .checked_sub(1)
                .and_then(|left| before.get(&left))
                .unwrap_or(&0)
                + 1;
            now.insert(b_index, length);
            if length > size {
                i = a_index + 1 - length;
                j = b_index + 1 - length;
                size = length;
            }
        }
        before = now;
    }

    // Extend the block over adjacent equal lines, which were too frequent to be in `anchors`.
    while i > alo && j > blo && a[i - 1] == b[j - 1] {
        i -= 1;
        j -= 1;
        size += 1;
    }
    while i + size < ahi && j + size < bhi && a[i + size] == b[j + size] {
        size += 1;
    }
    (i, j, size)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(text: &str) -> Vec<String> {
        text.split_inclusive('\n').map(str::to_owned).collect()
    }

    #[test]
    fn changes_far_apart_are_hunks_of_their_own() {
        let old: String = (0..20).map(|n| format!("{n}\n")).collect();
        let new = old.replace("\n3\n", "\nthree\n").replace("\n16\n", "\n");
        let text = unified_diff(&lines(&old), &lines(&new), "a", "b", 2).concat();
        insta::assert_snapshot!(text, @r"
        --- a
        +++ b
        @@ -2,5 +2,5 @@
         1
         2
        -3
        +three
         4
         5
        @@ -15,5 +15,4 @@
         14
         15
        -16
         17
         18
        ");
    }

    #[test]
    fn equal_texts_have_no_diff() {
        let same = lines("a\nb\n");
        assert!(unified_diff(&same, &same, "a", "b", 3).is_empty());
    }

    #[test]
    fn an_empty_side_counts_no_lines() {
        let text = unified_diff(&[], &lines("a\nb\n"), "a", "b", 3).concat();
        assert_eq!(text, "--- a\n+++ b\n@@ -0,0 +1,2 @@\n+a\n+b\n");
    }
}
