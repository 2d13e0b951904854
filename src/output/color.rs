//! ANSI colours, which are used only if a terminal shows them.

/// The meaning of a line. Each has the colour that Ansible gives it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineTone {
    Plain,
    Good,
    Changed,
    Bad,
    Skipped,
    Unreachable,
    /// Details that are only useful for debugging.
    Debug,
    Verbose,
    Warning,
    Strong,
    Dim,
}

impl LineTone {
    /// Yellow, for a state that still works but needs attention.
    pub const ATTENTION: Self = Self::Changed;
}

/// Colours text if `on` is true. Otherwise leaves it unchanged.
#[derive(Debug, Clone, Copy)]
pub struct AnsiPainter {
    pub on: bool,
}

impl AnsiPainter {
    /// Colours each line of `text` separately, as Ansible does.
    pub fn text(self, tone: LineTone, text: &str) -> String {
        let code = match tone {
            LineTone::Plain => return text.to_owned(),
            LineTone::Good => "0;32",
            LineTone::Changed => "0;33",
            LineTone::Bad => "0;31",
            LineTone::Skipped => "0;36",
            LineTone::Unreachable => "1;31",
            LineTone::Debug => "1;30",
            LineTone::Verbose => "0;34",
            LineTone::Warning => "1;35",
            LineTone::Strong => "1",
            LineTone::Dim => "2",
        };

        if !self.on {
            return text.to_owned();
        }
        let lines = text.split('\n');
        let lines: Vec<String> = lines
            .map(|line| format!("\x1b[{code}m{line}\x1b[0m"))
            .collect();
        lines.join("\n")
    }
}
