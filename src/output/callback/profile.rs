//! The callbacks `profile_tasks` and `timer`, which print the durations of tasks and of the run.

use super::{ProfileSortOrder, TaskUnderWay};
use crate::journal::{EventRecord, RunEvent};
use crate::output::color::LineTone;
use crate::output::terminal::TerminalOutput;
use indexmap::IndexMap;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::io::{self, Write};

/// The width in columns of a line that is filled with stars.
const WIDTH: usize = 79;

/// The callback `profile_tasks`.
pub(super) struct ProfileTasksCallback {
    settings: super::ProfileTasksSettings,
    begun: Option<Timestamp>,
    last: Option<Timestamp>,
    current: Option<String>,
    /// The timings by task location, so that the times of all batches of hosts add up.
    tasks: IndexMap<String, TaskTiming>,
}

#[derive(Clone)]
struct TaskTiming {
    name: String,
    path: Option<String>,
    started: Timestamp,
    /// The total duration in seconds.
    elapsed: f64,
}

impl ProfileTasksCallback {
    pub(super) fn new(settings: super::ProfileTasksSettings) -> Self {
        Self {
            settings,
            begun: None,
            last: None,
            current: None,
            tasks: IndexMap::new(),
        }
    }

    pub(super) fn draw<W: Write>(
        &mut self,
        record: &EventRecord,
        task: &TaskUnderWay,
        screen: &mut TerminalOutput<W>,
    ) -> io::Result<()> {
        let now = record.time;
        self.begun.get_or_insert(now);
        match &record.event {
            RunEvent::TaskStarted { .. } => {
                self.clock(now, screen)?;
                self.stop(now);
                let key = task.place.clone().unwrap_or_else(|| task.title());
                let timing = self.tasks.entry(key.clone()).or_insert_with(|| TaskTiming {
                    name: task.title(),
                    path: task.path().map(str::to_owned),
                    started: now,
                    elapsed: 0.0,
                });
                timing.started = now;
                self.current = Some(key);
                Ok(())
            }
            RunEvent::Stats { .. } => {
                self.clock(now, screen)?;
                screen.line(LineTone::Plain, &format!("{} ", "=".repeat(WIDTH)))?;
                self.stop(now);
                self.list(screen)
            }
            _ => Ok(()),
        }
    }

    /// Prints a line with the current time, the duration of the previous task and the total so far.
    fn clock<W: Write>(
        &mut self,
        now: Timestamp,
        screen: &mut TerminalOutput<W>,
    ) -> io::Result<()> {
        if self.settings.summary_only {
            return Ok(());
        }

        let begun = self.begun.unwrap_or(now);
        let last = self.last.replace(now).unwrap_or(begun);
        let zoned = now.to_zoned(TimeZone::system());
        let line = format!(
            "{} ({})       {} ",
            zoned.strftime("%A %d %B %Y  %H:%M:%S %z"),
            clock(now.duration_since(last).as_secs_f64()),
            clock(now.duration_since(begun).as_secs_f64())
        );
        let stars = WIDTH.saturating_sub(line.chars().count()).max(3);
        screen.line(LineTone::Plain, &format!("{line}{} ", "*".repeat(stars)))
    }

    fn stop(&mut self, now: Timestamp) {
        if let Some(timing) = self.current.take().and_then(|key| self.tasks.get_mut(&key)) {
            timing.elapsed += now.duration_since(timing.started).as_secs_f64();
        }
    }

    fn list<W: Write>(&self, screen: &mut TerminalOutput<W>) -> io::Result<()> {
        let mut tasks: Vec<&TaskTiming> = self.tasks.values().collect();
        match self.settings.order {
            ProfileSortOrder::None => {}
            ProfileSortOrder::Descending => tasks.sort_by(|a, b| b.elapsed.total_cmp(&a.elapsed)),
            ProfileSortOrder::Ascending => tasks.sort_by(|a, b| a.elapsed.total_cmp(&b.elapsed)),
        }
        tasks.truncate(self.settings.limit.unwrap_or(usize::MAX));

        for timing in tasks {
            let width = screen.columns.saturating_sub(9);
            let took = format!(" {:.02}s", timing.elapsed);
            let mut line = format!("{:-<width$}{took:->9}", format!("{} ", timing.name));
            if self.settings.paths
                && let Some(path) = &timing.path
            {
                line += &format!(
                    "\n{:-<columns$}",
                    format!("{path} "),
                    columns = screen.columns
                );
            }
            screen.line(LineTone::Plain, &line)?;
        }
        Ok(())
    }
}

/// Formats a duration as `hours:minutes:seconds.milliseconds`.
fn clock(seconds: f64) -> String {
    let total_millis = (seconds.max(0.0) * 1000.0) as u64;
    let total_seconds = total_millis / 1000;
    let millis = total_millis % 1000;
    let seconds = total_seconds % 60;
    let minutes = total_seconds / 60;
    format!(
        "{}:{:02}:{seconds:02}.{millis:03}",
        minutes / 60,
        minutes % 60
    )
}

/// The callback `timer`.
#[derive(Default)]
pub(super) struct TimerCallback {
    begun: Option<Timestamp>,
}

impl TimerCallback {
    pub(super) fn draw<W: Write>(
        &mut self,
        record: &EventRecord,
        screen: &mut TerminalOutput<W>,
    ) -> io::Result<()> {
        let begun = *self.begun.get_or_insert(record.time);
        if !matches!(record.event, RunEvent::Stats { .. }) {
            return Ok(());
        }
        let seconds = record.time.duration_since(begun).as_secs().max(0);
        let line = format!(
            "Playbook run took {} days, {} hours, {} minutes, {} seconds",
            seconds / 86_400,
            seconds % 86_400 / 3600,
            seconds % 3600 / 60,
            seconds % 60
        );
        screen.line(LineTone::Plain, &line)
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn clocks_count_hours() {
        assert_eq!(super::clock(3723.0425), "1:02:03.042");
    }
}
