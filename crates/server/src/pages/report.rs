//! A run as one file, which needs neither the daemon nor other files.

use super::{TEMPLATES, format, timeline};
use crate::run_details::from_events;
use kopsrun_journal::{EventRecord, RunSummary};
use minijinja::value::Serde;
use minijinja::{Error, context};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WrittenReport {
    Html,
    Markdown,
}

pub fn report(
    run: &RunSummary,
    records: &[EventRecord],
    form: WrittenReport,
) -> Result<String, Error> {
    let mut details = from_events(run, records);
    let timelines = timeline::draw_timelines(&details);
    details.run.line = format::shorten_command(&details.run.line);
    let plays = std::mem::take(&mut details.plays);
    let name = match form {
        WrittenReport::Html => "run.html",
        WrittenReport::Markdown => "report.md",
    };
    TEMPLATES.get_template(name)?.render(context! {
        layout => "alone.html",
        style => include_str!("style.css"),
        run => Serde(&details),
        plays => Serde(&plays),
        timelines => Serde(timelines),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run_details::read_finished_run;
    use kopsrun_journal::{RunEnd, RunMeta};

    #[test]
    fn a_report_needs_no_other_file_and_runs_no_script() {
        let meta = RunMeta::new("play", &["site.yml".to_owned()], Vec::new());
        let lines = r#"
            {"event":"plan","title":"Remove <b>node4</b>","steps":[
                {"id":"delete","title":"Delete","sentence":"It is gone","done":false,"point_of_no_return":true}]}
            {"event":"step_started","step":"delete","title":"Delete"}
            {"event":"step_failed","step":"delete","message":"<script>alert(1)</script>","hints":[],"duration":1.5}
            {"event":"run_finished","end":"failed","exit_code":2,"message":"it failed","next":["kopsrun resume"]}"#;
        let (run, records) = read_finished_run(meta, lines, RunEnd::Failed);
        let html = report(&run, &records, WrittenReport::Html).expect("a page");
        for word in ["src=", "href=\"/", "<script", "<form", "<b>"] {
            assert!(!html.contains(word), "{word} in {html}");
        }
        assert!(
            ["kopsrun resume", "<style>", "class=\"lane\""]
                .iter()
                .all(|part| html.contains(part)),
            "{html}"
        );
        let text = report(&run, &records, WrittenReport::Markdown).expect("a text");
        assert!(text.starts_with("# kopsrun play site.yml\n"), "{text}");
        assert!(text.contains("- [ ] **Delete**: failed"), "{text}");
    }
}
