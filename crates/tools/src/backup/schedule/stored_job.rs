//! The file of a job. It is migrated when it is read, and not written again: a CronJob has it in a
//! Secret.

use super::ScheduledJob;
use serde_json::{Value as Json, json};
use std::io;

/// The version that is written. A change to an option in a job's commands needs the next one, and a
/// migration. A file without a version may have the options from before `--keep`.
const VERSION: u64 = 1;

pub(super) fn encode(job: &ScheduledJob) -> io::Result<Vec<u8>> {
    let mut stored = serde_json::to_value(job)?;
    stored["version"] = json!(VERSION);
    Ok(serde_json::to_vec_pretty(&stored)?)
}

pub(super) fn decode(text: &[u8]) -> io::Result<ScheduledJob> {
    let mut stored: Json = serde_json::from_slice(text)?;
    match stored.get("version") {
        Some(version) if *version == VERSION => return Ok(serde_json::from_value(stored)?),
        Some(version) => {
            let why = format!("it has version {version}, so a newer kopsrun has written it");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        None => {}
    }

    // A job with a calendar of systemd has no crontab line.
    if let Some(cron @ Json::Null) = stored.pointer_mut("/timing/cron") {
        *cron = json!("");
    }
    let mut job: ScheduledJob = serde_json::from_value(stored)?;
    job.create = migrate_command(job.create, false);
    job.drill = job.drill.map(|words| migrate_command(words, true));
    job.prune = job.prune.map(|words| migrate_command(words, false));
    Ok(job)
}

/// Joins the options `--keep-KIND=N` into one `--keep`, and drops `--steps` where it had no effect.
fn migrate_command(mut words: Vec<String>, takes_steps: bool) -> Vec<String> {
    words.retain(|word| takes_steps || !word.starts_with("--steps="));
    let counts = words.extract_if(.., |word| word.starts_with("--keep-"));
    let counts: Vec<_> = counts.map(|word| word.replacen("--keep-", "", 1)).collect();
    if !counts.is_empty() {
        words.push(format!("--keep={}", counts.join(",")));
    }
    words
}
