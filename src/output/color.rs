//! Colours, and only where a terminal shows them.

/// What a line means; each has the colour that Ansible gives it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineTone {
    Plain,
    Good,
    Changed,
    Bad,
    Skipped,
    Unreachable,
    /// What only people who look for mistakes want to know.
    Debug,
    Verbose,
    Warning,
    Strong,
    Dim,
}

impl LineTone {
    /// A state that works now and needs attention: yellow.
    pub const ATTENTION: Self = Self::Changed;
}

/// Paints text, or leaves it as it is.
#[derive(Debug, Clone, Copy)]
pub struct AnsiPainter {
    pub on: bool,
}

impl AnsiPainter {
    /// Every line of the text on its own, as Ansible paints it.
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
