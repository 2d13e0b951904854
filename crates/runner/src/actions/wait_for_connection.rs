//! `wait_for_connection`: until the host can be worked on.

use crate::keywords::number;
use crate::module_call::ModuleCall;
use crate::task_result::{TaskProblem, TaskResult};
use std::time::{Duration, Instant};

pub(super) async fn run(call: &ModuleCall<'_>) -> Result<TaskResult, TaskProblem> {
    let seconds = |name: &str, default: f64| {
        call.args
            .get(name)
            .and_then(number)
            .unwrap_or(default)
            .max(0.0)
    };
    let duration = |name: &str, default: f64| Duration::from_secs_f64(seconds(name, default));
    let (limit, one) = (duration("timeout", 600.0), duration("connect_timeout", 5.0));
    let pause = duration("sleep", 1.0);
    if call.check {
        return Ok(TaskResult::skipped("check mode").with("elapsed", 0));
    }
    let at = call.host_target()?;
    let connect = &call.attempt.batch.run.connect;
    let started = Instant::now();
    tokio::time::sleep(duration("delay", 0.0)).await;
    // What is open now may be what is about to go away.
    connect.reset(&at).await;
    loop {
        let lost = match connect.check_connection(&at, Some(one)).await {
            Ok(()) => {
                return Ok(TaskResult::changed(false).with("elapsed", started.elapsed().as_secs()));
            }
            Err(lost) => lost,
        };
        if started.elapsed() + pause >= limit {
            let mut done = TaskResult::failed(format!(
                "timed out waiting for ping module test: {}",
                lost.words.as_ref().unwrap_or(&lost.message)
            ))
            .with("elapsed", started.elapsed().as_secs());
            let mut fault = call.fault(lost.message);
            fault.hints = lost.hints;
            done.fault = Some(fault);
            return Ok(done);
        }
        tokio::time::sleep(pause).await;
    }
}
