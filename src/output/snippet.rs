//! Draws a diagnostic with its source line, a mark under the location, and hints.

use crate::language::source_location::Diagnostic;
use annotate_snippets::renderer::DecorStyle;
use annotate_snippets::{AnnotationKind, Group, Level, Renderer, Snippet};
use std::ops::Range;

/// The number of lines that are shown before and after the marked line.
const CONTEXT_LINES: usize = 2;

/// Formats a diagnostic as an error. The text ends with a line break.
///
/// The file is read again here, so that values need not carry their source. If the file no longer
/// exists, only the location is shown.
pub fn draw(fault: &Diagnostic, color: bool) -> String {
    render_diagnostic(fault, Level::ERROR, color)
}

/// Like [`draw`], but formats the diagnostic as a warning, after which the run continues.
pub fn draw_warning(fault: &Diagnostic, color: bool) -> String {
    render_diagnostic(fault, Level::WARNING, color)
}

fn render_diagnostic(fault: &Diagnostic, level: Level<'static>, color: bool) -> String {
    let mut group = Group::with_title(level.primary_title(fault.headline().to_owned()));
    let source = fault
        .place
        .as_ref()
        .filter(|place| place.line > 0)
        .and_then(|place| Some((place, std::fs::read_to_string(&place.file).ok()?)));
    match (&source, &fault.place) {
        (Some((place, text)), _) => {
            let (excerpt, first_line, span) =
                excerpt(text, place.line as usize, place.column as usize);
            group = group.element(
                Snippet::source(excerpt)
                    .line_start(first_line)
                    .path(place.file.display().to_string())
                    .fold(false)
                    .annotation(AnnotationKind::Primary.span(span)),
            );
        }
        (None, Some(place)) => {
            group = group.element(Level::NOTE.message(format!("in {place}")));
        }
        (None, None) => {}
    }

    if fault.words.is_some() {
        group = group.element(Level::NOTE.message(fault.message.clone()));
    }
    for hint in &fault.hints {
        group = group.element(Level::HELP.message(hint.clone()));
    }

    let renderer = if color {
        Renderer::styled()
    } else {
        Renderer::plain()
    };
    let mut text = renderer.decor_style(DecorStyle::Ascii).render(&[group]);
    text.push('\n');
    text
}

/// Returns the lines around `line` (counted from 1), the number of the first of them, and the byte
/// range to mark in the excerpt.
fn excerpt(text: &str, line: usize, column: usize) -> (String, usize, Range<usize>) {
    let lines: Vec<&str> = text.lines().collect();
    let line = line.clamp(1, lines.len().max(1));
    let first = line.saturating_sub(CONTEXT_LINES).max(1);
    let last = (line + CONTEXT_LINES).min(lines.len());

    let mut excerpt = String::new();
    let mut span = 0..0;
    for number in first..=last {
        let content = lines.get(number - 1).copied().unwrap_or_default();
        if number == line {
            let start = content
                .char_indices()
                .nth(column.saturating_sub(1))
                .map_or(content.len(), |(at, _)| at);
            let token = content[start..]
                .char_indices()
                .find(|(_, c)| c.is_whitespace())
                .map_or(content.len() - start, |(at, _)| at);
            span = excerpt.len() + start..excerpt.len() + start + token.max(1);
        }
        excerpt.push_str(content);
        excerpt.push('\n');
    }
    span.end = span.end.min(excerpt.len().max(span.start));
    (excerpt, first, span)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::language::source_location::SourceLocation;
    use std::path::Path;
    use std::sync::Arc;

    #[test]
    fn shows_the_line_and_the_hint() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("site.yml");
        std::fs::write(
            &path,
            "- hosts: all\n  tasks:\n    - copyy: {}\n    - ping:\n",
        )
        .unwrap();
        let file: Arc<Path> = Arc::from(path.as_path());
        let fault = Diagnostic::new("there is no module `copyy`")
            .at(&SourceLocation::new(&file, 3, 7))
            .hint("did you mean `copy`?");
        let text = draw(&fault, false).replace(path.to_str().unwrap(), "site.yml");
        insta::assert_snapshot!(text, @r"
        error: there is no module `copyy`
         --> site.yml:3:7
          |
        1 | - hosts: all
        2 |   tasks:
        3 |     - copyy: {}
          |       ^^^^^^
        4 |     - ping:
          |
          = help: did you mean `copy`?
        ");
    }

    #[test]
    fn a_place_past_the_end_of_its_file_is_still_drawn() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("short.yml");
        std::fs::write(&path, "").unwrap();
        let file: Arc<Path> = Arc::from(path.as_path());
        assert!(
            draw(
                &Diagnostic::new("nothing here").at(&SourceLocation::new(&file, 9, 9)),
                false
            )
            .contains("nothing here")
        );
    }
}
