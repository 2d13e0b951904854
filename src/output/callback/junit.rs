//! The callback `junit`: writes a JUnit XML file for each playbook, with a test case for each task
//! on each host.

use super::loop_results::WholeResult;
use super::{CallbackSettings, TaskUnderWay};
use crate::journal::{EventRecord, RunEvent, TaskStatus};
use jiff::Timestamp;
use serde_json::Value;
use std::fmt::Write as _;
use std::io;
use std::path::Path;

/// Collects test cases until the recap.
pub(super) struct JunitCallback {
    settings: super::JunitSettings,
    playbook: String,
    play: String,
    started: Option<Timestamp>,
    cases: Vec<JunitCase>,
}

struct JunitCase {
    /// True if the task gathers facts (`setup` or `gather_facts`).
    gathers: bool,
    name: String,
    class: Option<String>,
    /// The duration in seconds.
    took: f64,
    end: JunitCaseEnd,
}

enum JunitCaseEnd {
    Ok(String),
    Failed { message: String, output: String },
    Skipped(String),
}

impl JunitCallback {
    pub(super) fn new(settings: super::JunitSettings) -> Self {
        Self {
            settings,
            playbook: String::new(),
            play: String::new(),
            started: None,
            cases: Vec::new(),
        }
    }

    pub(super) fn take(
        &mut self,
        record: &EventRecord,
        whole: Option<&WholeResult>,
        task: &TaskUnderWay,
        settings: &CallbackSettings,
    ) -> io::Result<()> {
        match &record.event {
            RunEvent::PlaybookStarted { path, .. } => {
                let stem = Path::new(path).file_stem().unwrap_or_default();
                self.playbook = stem.to_string_lossy().into_owned();
            }
            RunEvent::PlayStarted { name, .. } => self.play.clone_from(name),
            RunEvent::TaskStarted { .. } => self.started = Some(record.time),
            RunEvent::Included { path, .. } => {
                let end = JunitCaseEnd::Ok(path.clone());
                self.add("include", task, record.time, end);
            }
            RunEvent::Stats { .. } => return self.write(record.time),
            _ => {}
        }

        if let Some(whole) = whole {
            let end = self.end(whole, task, settings);
            self.add(&whole.host, task, record.time, end);
        }
        Ok(())
    }

    fn title(&self, task: &TaskUnderWay) -> String {
        let arguments = task.arguments.as_ref();
        match arguments.filter(|text| !text.is_empty() && !self.settings.hide_task_arguments) {
            Some(arguments) => format!("{} {arguments}", task.title()),
            None => task.title(),
        }
    }

    fn end(
        &self,
        whole: &WholeResult,
        task: &TaskUnderWay,
        settings: &CallbackSettings,
    ) -> JunitCaseEnd {
        let result = &whole.result;
        let mut failed = match whole.status {
            TaskStatus::Skipped => {
                let reason = result.get("skip_reason").and_then(Value::as_str);
                return JunitCaseEnd::Skipped(reason.unwrap_or("skipped").to_owned());
            }
            TaskStatus::Ok => false,
            TaskStatus::Changed => self.settings.fail_on_change,
            TaskStatus::Ignored => self.settings.fail_on_ignore,
            TaskStatus::Failed | TaskStatus::Rescued | TaskStatus::Unreachable => true,
        };

        let title = self.title(task);
        if failed && title.contains("EXPECTED FAILURE") {
            failed = false;
        } else if title.contains("TOGGLE RESULT") {
            failed = !failed;
        }

        let output = settings.format.result(result, false, Some(0));
        if !failed {
            return JunitCaseEnd::Ok(output);
        }
        let message = match result.get("msg") {
            Some(Value::String(text)) => text.clone(),
            Some(other) => other.to_string(),
            None => format!("rc={}", result.get("rc").unwrap_or(&Value::from(0))),
        };
        JunitCaseEnd::Failed { message, output }
    }

    fn add(&mut self, host: &str, task: &TaskUnderWay, now: Timestamp, end: JunitCaseEnd) {
        let title = self.title(task);
        let is_failure = matches!(end, JunitCaseEnd::Failed { .. });
        if !is_failure && !title.starts_with(&self.settings.test_case_prefix) {
            return;
        }
        let started = self.started.unwrap_or(now);
        self.cases.push(JunitCase {
            gathers: task.is_module("setup") || task.is_module("gather_facts"),
            name: format!("[{host}] {}: {title}", self.play),
            class: task.path().map(|path| self.class(path)),
            took: now.duration_since(started).as_secs_f64(),
            end,
        });
    }

    fn class(&self, path: &str) -> String {
        let mut class = match &self.settings.relative_to {
            Some(base) => relative(Path::new(path), base),
            None => path.to_owned(),
        };
        if self.settings.by_task_class
            && let Some((file, line)) = class.rsplit_once(':')
            && file.ends_with(".yml")
            && line.bytes().all(|byte| byte.is_ascii_digit())
        {
            class = file.trim_end_matches(".yml").to_owned();
        }
        class
    }

    fn write(&mut self, now: Timestamp) -> io::Result<()> {
        let mut cases = std::mem::take(&mut self.cases);
        if !self.settings.include_setup_tasks {
            cases.retain(|case| !case.gathers);
        }

        let seconds = now.as_microsecond() as f64 / 1e6;
        std::fs::create_dir_all(&self.settings.dir)?;
        let name = format!("{}-{seconds:.6}.xml", self.playbook);
        // Write and then rename, so that a collector of reports never finds a partial file.
        let target = self.settings.dir.join(&name);
        let temporary = self.settings.dir.join(format!(".{name}.new"));
        std::fs::write(&temporary, document(&self.playbook, &cases))?;
        std::fs::rename(temporary, target)
    }
}

/// Returns `path` relative to the directory `base`.
fn relative(path: &Path, base: &Path) -> String {
    let path: Vec<_> = path.components().collect();
    let base: Vec<_> = base.components().collect();
    let common = path.iter().zip(&base).take_while(|(a, b)| a == b).count();
    let up = base[common..].iter().map(|_| "..".into());
    let down = path[common..]
        .iter()
        .map(|part| part.as_os_str().to_string_lossy());
    let parts: Vec<std::borrow::Cow<'_, str>> = up.chain(down).collect();
    parts.join("/")
}

fn document(playbook: &str, cases: &[JunitCase]) -> String {
    let count = |is: fn(&JunitCaseEnd) -> bool| cases.iter().filter(|case| is(&case.end)).count();
    let failures = count(|end| matches!(end, JunitCaseEnd::Failed { .. }));
    let skipped = count(|end| matches!(end, JunitCaseEnd::Skipped(_)));
    let time: f64 = cases.iter().map(|case| case.took).sum();

    let head = format!("disabled=\"0\" errors=\"0\" failures=\"{failures}\"");
    let tests = format!("tests=\"{}\" time=\"{time}\"", cases.len());
    let mut out = format!(
        "<?xml version=\"1.0\" ?>\n<testsuites {head} {tests}>\n\t<testsuite {head} name=\"{}\" skipped=\"{skipped}\" \
         {tests}>\n",
        escape_xml(playbook)
    );
    for case in cases {
        write_case(&mut out, case);
    }
    out.push_str("\t</testsuite>\n</testsuites>\n");
    out
}

fn write_case(out: &mut String, case: &JunitCase) {
    let class = case.class.as_ref();
    let class = class.map(|class| format!("classname=\"{}\" ", escape_xml(class)));
    let _ = writeln!(
        out,
        "\t\t<testcase {}name=\"{}\" time=\"{}\">",
        class.unwrap_or_default(),
        escape_xml(&case.name),
        case.took
    );

    let _ = match &case.end {
        JunitCaseEnd::Ok(output) => {
            writeln!(out, "\t\t\t<system-out>{}</system-out>", escape_xml(output))
        }
        JunitCaseEnd::Skipped(reason) => {
            writeln!(out, "\t\t\t<skipped>{}</skipped>", escape_xml(reason))
        }
        JunitCaseEnd::Failed { message, output } => writeln!(
            out,
            "\t\t\t<failure message=\"{}\" type=\"failure\">{}</failure>",
            escape_xml(message),
            escape_xml(output)
        ),
    };
    out.push_str("\t\t</testcase>\n");
}

/// Escapes text for XML. Control characters that XML does not allow become U+FFFD.
fn escape_xml(text: &str) -> String {
    let mut out = String::new();
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '"' => out.push_str("&quot;"),
            '\n' | '\t' => out.push(c),
            c if (c as u32) < 0x20 => out.push('\u{fffd}'),
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_seen_from_a_directory() {
        let base = Path::new("/srv/plays/roles");
        assert_eq!(
            relative(Path::new("/srv/plays/site.yml:3"), base),
            "../site.yml:3"
        );
        assert_eq!(
            relative(Path::new("/srv/plays/roles/a.yml:3"), base),
            "a.yml:3"
        );
    }

    #[test]
    fn markup_in_names_is_text() {
        assert_eq!(
            escape_xml("a<b> & \"c\"\u{1}"),
            "a&lt;b&gt; &amp; &quot;c&quot;\u{fffd}"
        );
    }
}
