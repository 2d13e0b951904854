//! `kopsrun util shadow replay`: replays a recording, and shows the differences.

use crate::cli::context::CommandContext;
use crate::cli::failure::{CliFailure, ExitKind};
use crate::cli::shared_args::OutputFormat;
use crate::commands::play::PlaybookArgs;
use crate::output::color::LineTone;
use crate::output::json::one_line;
use crate::output::report::ReportText;
use crate::output::result_text::escape_for_terminal;
use crate::runner::shadow::{
    self, AnsibleRecording, PlaybookComparison, ShadowFinding, ShadowReport, ShadowVerdict,
};
use clap::Args;
use serde_json::{Value as Json, json};
use std::path::{Path, PathBuf};

const EXAMPLES: &str = "\
Examples:
  kopsrun util shadow replay run.jsonl site.yml -i inventory.yml
  kopsrun util shadow replay run.jsonl site.yml -i inventory.yml -e @site-vars.yml --show-values
  kopsrun util shadow replay run.jsonl site.yml -i inventory.yml --output json";

/// The maximum number of hosts that are named in one finding of the text output.
const NAMED_HOSTS: usize = 5;

/// Replay a recording and report the differences
///
/// kopsrun runs the playbooks with the recorded results. It contacts no host and runs no module, not even on the controller.
/// Lookups such as pipe, url and password get their recorded values.
///
/// Give the playbooks and options of the recorded run. Only --check, --diff and -v are taken from the recording.
///
/// The exit code is 0 if all playbooks are the same, and 2 if not.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(super) struct ReplayShadowArgs {
    /// File written by `kopsrun util shadow record`
    #[arg(value_name = "RECORDING")]
    recording: PathBuf,
    #[command(flatten)]
    play: PlaybookArgs,
    /// Show the values that differ, which may be secrets
    #[arg(long = "show-values")]
    show_values: bool,
}

pub(super) fn run(args: &ReplayShadowArgs, context: &CommandContext) -> Result<u8, CliFailure> {
    let recording = AnsibleRecording::read(&context.path(&args.recording))?;
    let header = &recording.header;
    let version = header.ansible.clone();
    let options = escape_for_terminal(&header.options).into_owned();

    let playbooks = &args.play.playbooks;
    let recorded = header.playbooks.iter();
    let recorded = recorded.map(|path| Path::new(path).file_name());
    if !recorded.eq(playbooks.iter().map(|path| path.file_name())) {
        let message = "the recording is of other playbooks";
        let hint = format!("it was recorded with: {options}");
        return Err(CliFailure::new(ExitKind::Input, message).hint(hint));
    }

    context.add_playbook_dirs(playbooks);
    let request = args.play.request(context)?;
    let port = context.config.given_value("DEFAULT_REMOTE_PORT");
    let port = port.filter(|port| !port.is_empty());
    let replay = async { Ok(Box::pin(shadow::replay(request, recording, port)).await) };
    let mut report = crate::cli::block_on(context, replay)?;
    if context.cancel.is_cancelled() {
        let message = "the replay was interrupted";
        return Err(CliFailure::new(ExitKind::Interrupted, message));
    }

    let mut has_hidden_values = false;
    if !args.show_values {
        for playbook in &mut report.playbooks {
            for finding in &mut playbook.differences {
                has_hidden_values |= finding.values.take().is_some();
            }
            for finding in &mut playbook.not_compared {
                finding.values = None;
            }
        }
    }

    let mut verdicts = report.playbooks.iter().map(|playbook| playbook.verdict);
    let same = report.refusals.is_empty() && verdicts.all(|verdict| verdict == ShadowVerdict::Same);
    if context.format == OutputFormat::Json {
        context.print_json(&to_document(&report, playbooks, &version, same))?;
    } else {
        let mut text = to_text(&report, playbooks);
        if !same {
            text.gap();
            let source = format!("Recorded with ansible-core {version}: {options}");
            text.line(LineTone::Dim, &escape_for_terminal(&source));
            let advice = "The replay needs the same options and unchanged files.";
            text.line(LineTone::Dim, advice);
        }
        if has_hidden_values {
            let advice =
                "To see values and error messages, which may be secrets, add --show-values.";
            text.line(LineTone::Dim, advice);
        }
        context.print_report(&text)?;
    }
    Ok(if same { 0 } else { ExitKind::Failed.code() })
}

fn to_document(report: &ShadowReport, paths: &[PathBuf], version: &str, same: bool) -> Json {
    let refusals = report.refusals.iter().map(|fault| {
        let place = fault.place.as_ref().map(ToString::to_string);
        json!({ "message": fault.message, "place": place, "hints": fault.hints })
    });
    let playbooks = paths.iter().zip(&report.playbooks).map(|(path, playbook)| {
        let mut entry = json!(playbook);
        entry["playbook"] = path.to_string_lossy().into();
        entry
    });
    json!({
        "same": same,
        "ansible": version,
        "refusals": refusals.collect::<Json>(),
        "playbooks": playbooks.collect::<Json>(),
    })
}

fn to_text(report: &ShadowReport, paths: &[PathBuf]) -> ReportText {
    let mut text = ReportText::default();
    for fault in &report.refusals {
        let place = fault.place.as_ref().map(|place| format!("{place}: "));
        let line = format!("{}{}", place.unwrap_or_default(), fault.message);
        text.field("refused", LineTone::Bad, &line);
        for hint in &fault.hints {
            text.field("", LineTone::Dim, hint);
        }
    }

    for (path, playbook) in paths.iter().zip(&report.playbooks) {
        let (tone, verdict) = describe_verdict(playbook);
        text.gap();
        text.line(tone, &format!("{}: {verdict}", path.display()));
        for finding in &playbook.differences {
            add_finding(&mut text, "  differs", LineTone::Bad, finding);
        }
        for finding in &playbook.not_compared {
            add_finding(&mut text, "  unchecked", LineTone::ATTENTION, finding);
        }
    }
    text
}

fn describe_verdict(playbook: &PlaybookComparison) -> (LineTone, String) {
    let (tone, verdict) = match playbook.verdict {
        ShadowVerdict::Same => (LineTone::Good, "same tasks, arguments and outcomes"),
        ShadowVerdict::Differs => (LineTone::Bad, "kopsrun differs from Ansible"),
        ShadowVerdict::Undecided => (LineTone::ATTENTION, "undecided"),
        ShadowVerdict::NotReplayed => return (LineTone::Dim, "not replayed".to_owned()),
    };
    let hosts = playbook.hosts;
    let results = playbook.results;
    let unchecked = playbook.not_compared.len();
    let counts = format!("hosts: {hosts}, results replayed: {results}, unchecked: {unchecked}");
    (tone, format!("{verdict} ({counts})"))
}

fn add_finding(text: &mut ReportText, label: &str, tone: LineTone, finding: &ShadowFinding) {
    // Names, messages and values may come from the recording, so their control characters are
    // escaped.
    let mut field =
        |name: &str, tone, line: &str| text.field(name, tone, &escape_for_terminal(line));

    let mut subject: Vec<String> = finding.place.iter().cloned().collect();
    subject.extend(finding.task.iter().map(|name| format!("[{name}]")));
    let (named, rest) = finding.hosts.split_at(finding.hosts.len().min(NAMED_HOSTS));
    if !named.is_empty() {
        subject.push(format!("on {}", named.join(", ")));
    }
    if !rest.is_empty() {
        subject.push(format!("and {} more", rest.len()));
    }

    if subject.is_empty() {
        field(label, tone, &finding.message);
    } else {
        field(label, tone, &subject.join(" "));
        field("", LineTone::Plain, &finding.message);
    }
    if let Some(doubt) = &finding.doubt {
        field("", LineTone::Dim, &format!("possible cause: {doubt}"));
    }
    if let Some(values) = &finding.values {
        field("    Ansible", LineTone::Plain, &one_line(&values.ansible));
        field("    kopsrun", LineTone::Plain, &one_line(&values.kopsrun));
    }
}
