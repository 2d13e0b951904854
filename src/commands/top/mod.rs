//! `kopsrun top`: the cluster on a terminal, all the time.

mod source;

use super::status;
use crate::cli::block_on;
use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::operation_args::OperationArgs;
use crate::operations::checks::cluster_status::ClusterOverview;
use crate::output::color::LineTone;
use crate::output::report::ReportText;
use clap::Args;
use jiff::Timestamp;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEventKind, KeyModifiers};
use ratatui::layout::{Constraint, Layout};
use ratatui::style::{Color, Modifier, Style};
use ratatui::text::{Line, Span, Text};
use ratatui::widgets::{Block, Paragraph, Wrap};
use ratatui::{DefaultTerminal, Frame};
use source::TopSource;
use std::path::PathBuf;
use std::time::Duration;
use tokio::sync::mpsc;

/// Show a live view of the cluster in the terminal
#[derive(Debug, Args)]
#[command(
    after_help = "Examples:\n  kopsrun top -i inventory.yml\n  kopsrun top --url https://controller1:8620 --token-file token --ca-file tls.crt    read from kopsrun serve\n\nShows nodes, etcd, certificates, backups and runs. Press q to quit."
)]
pub(crate) struct TopArgs {
    /// Read the status from a `kopsrun serve` daemon instead of the hosts
    #[arg(long, value_name = "URL", requires = "token_file")]
    url: Option<String>,
    /// File with the token for the daemon
    #[arg(long = "token-file", value_name = "FILE", requires = "url")]
    token_file: Option<PathBuf>,
    /// File with the daemon's CA certificate or self-signed certificate
    #[arg(long = "ca-file", value_name = "FILE", requires = "url")]
    ca_file: Option<PathBuf>,
    /// Refresh interval in seconds
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    every: u64,
    #[command(flatten)]
    operation: OperationArgs,
}

/// What is on the screen.
#[derive(Default)]
struct TopScreen {
    /// The last answer, and when it came.
    answer: Option<(TopAnswer, Timestamp)>,
    scroll: u16,
}

type TopAnswer = Result<Box<ClusterOverview>, String>;

enum TopUpdate {
    Seen(TopAnswer),
    Key(KeyCode),
    Redraw,
}

pub(super) fn run(args: &TopArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    if !context.terminal || !context.interactive {
        let why = "kopsrun top needs an interactive terminal";
        return Err(
            CliFailure::new(ExitKind::Usage, why).hint("to print the status once: kopsrun status")
        );
    }
    let source = TopSource::new(args, context)?;
    let every = Duration::from_secs(args.every);
    block_on(context, async {
        let (say, mut news) = mpsc::channel(16);
        let keys = say.clone();
        // Ends with the process: reading keys can't be cancelled.
        std::thread::spawn(move || listen(&keys));
        let looking = tokio::spawn(async move {
            loop {
                let answer = source.read_overview().await.map(Box::new);
                if say.send(TopUpdate::Seen(answer)).await.is_err() {
                    return;
                }
                tokio::time::sleep(every).await;
            }
        });
        let mut terminal = ratatui::init();
        let drawn = watch(&mut terminal, &mut news, context).await;
        ratatui::restore();
        looking.abort();
        let failed = |error: std::io::Error| {
            CliFailure::new(
                ExitKind::Broken,
                format!("cannot draw on the terminal: {error}"),
            )
        };
        drawn.map(|()| 0).map_err(failed)
    })
}

fn listen(say: &mpsc::Sender<TopUpdate>) {
    while let Ok(event) = event::read() {
        let news = match event {
            Event::Key(key) if key.kind != KeyEventKind::Press => continue,
            // The terminal sends no signal while it is drawn on.
            Event::Key(key) if key.modifiers.contains(KeyModifiers::CONTROL) => match key.code {
                KeyCode::Char('c') => TopUpdate::Key(KeyCode::Esc),
                _ => continue,
            },
            Event::Key(key) => TopUpdate::Key(key.code),
            Event::Resize(..) => TopUpdate::Redraw,
            _ => continue,
        };
        if say.blocking_send(news).is_err() {
            return;
        }
    }
}

async fn watch(
    terminal: &mut DefaultTerminal,
    news: &mut mpsc::Receiver<TopUpdate>,
    context: &CommandContext,
) -> std::io::Result<()> {
    let mut screen = TopScreen::default();
    loop {
        terminal.draw(|frame| draw(&screen, context.color, frame))?;
        let news = tokio::select! {
            news = news.recv() => news,
            () = context.cancel.cancelled() => None,
        };
        match news {
            None => return Ok(()),
            Some(TopUpdate::Redraw) => {}
            Some(TopUpdate::Seen(answer)) => screen.answer = Some((answer, Timestamp::now())),
            Some(TopUpdate::Key(key)) => match key {
                KeyCode::Char('q') | KeyCode::Esc => return Ok(()),
                KeyCode::Down | KeyCode::Char('j') => {
                    screen.scroll = screen.scroll.saturating_add(1);
                }
                KeyCode::Up | KeyCode::Char('k') => screen.scroll = screen.scroll.saturating_sub(1),
                KeyCode::PageDown => screen.scroll = screen.scroll.saturating_add(20),
                KeyCode::PageUp => screen.scroll = screen.scroll.saturating_sub(20),
                KeyCode::Home => screen.scroll = 0,
                _ => {}
            },
        }
    }
}

fn style(tone: LineTone) -> Style {
    match tone {
        LineTone::Good => Style::new().fg(Color::Green),
        LineTone::ATTENTION => Style::new().fg(Color::Yellow),
        LineTone::Bad => Style::new().fg(Color::Red).add_modifier(Modifier::BOLD),
        LineTone::Strong => Style::new().add_modifier(Modifier::BOLD),
        LineTone::Dim => Style::new().add_modifier(Modifier::DIM),
        _ => Style::new(),
    }
}

fn draw(screen: &TopScreen, color: bool, frame: &mut Frame<'_>) {
    let rows = Layout::vertical([Constraint::Min(1), Constraint::Length(1)]).split(frame.area());
    let title = match &screen.answer {
        Some((_, at)) => format!(" kopsrun, updated {} UTC ", at.strftime("%T")),
        None => " kopsrun, checking the cluster… ".to_owned(),
    };
    let block = Block::bordered().title(title);
    let mut report = ReportText::with_width(block.inner(rows[0]).width.into());
    match &screen.answer {
        Some((Ok(overview), at)) => status::draw(&mut report, overview, &[], *at),
        Some((Err(why), _)) => report.field("PROBLEM", LineTone::Bad, why),
        None => {}
    }
    let span = |(tone, text)| match color {
        true => Span::styled(text, style(tone)),
        false => Span::raw(text),
    };
    let lines = report.lines.into_iter();
    let text: Text<'_> = lines
        .map(|line| line.into_iter().map(span).collect::<Line<'_>>())
        .collect();
    let last = u16::try_from(text.lines.len())
        .unwrap_or(u16::MAX)
        .saturating_sub(1);
    let page = Paragraph::new(text)
        .block(block)
        // For words that are longer than a line.
        .wrap(Wrap { trim: false })
        .scroll((screen.scroll.min(last), 0));
    frame.render_widget(page, rows[0]);
    frame.render_widget(Line::from(" q: quit, arrows: scroll "), rows[1]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use ratatui::Terminal;
    use ratatui::backend::TestBackend;

    #[test]
    fn what_needs_a_look_stands_out() {
        let node = |name, ready| {
            serde_json::json!({
                "name": name, "ready": ready, "roles": ["control-plane", "etcd"], "version": "v1.34.3", "address": "192.168.100.101",
                "taints": [],
            })
        };
        let overview = serde_json::json!({
            "kubernetes": { "version": "v1.34.3", "nodes": [node("PROBLEM", "True"), node("node2", "Unknown")] },
            "certificates_soon": 0, "runs": [],
            "problems": ["the kubelet on node2 has stopped reporting, and this sentence is longer than a line"],
        });
        let overview = serde_json::from_value(overview).expect("an overview");
        let screen = TopScreen {
            answer: Some((Ok(overview), Timestamp::UNIX_EPOCH)),
            scroll: 0,
        };
        let mut terminal = Terminal::new(TestBackend::new(80, 14)).expect("a terminal");
        let drawn = terminal.draw(|frame| draw(&screen, true, frame));
        drawn.expect("drawn");
        let text = terminal.backend().to_string();
        for words in ["192.168.100.101", "heartbeat)", "longer than a line"] {
            assert!(text.contains(words), "{words} is cut off: {text}");
        }
        let buffer = terminal.backend().buffer();
        assert_eq!(buffer[(1, 2)].fg, Color::Reset, "a name is not a state");
        assert_eq!(buffer[(10, 2)].fg, Color::Green, "{text}");
        assert_eq!(buffer[(10, 3)].fg, Color::Red, "{text}");
    }
}
