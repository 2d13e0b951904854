//! `_pipe`: a script at one end of a stream between two hosts.

use crate::wire::MAX_DATA;
use crate::{ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec};
use serde::Deserialize;
use std::io::{self, BufReader, Read};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::thread;
use std::time::Duration;

#[derive(Debug, Deserialize)]
pub(super) struct PipeArgs {
    script: String,
    receives: bool,
}

impl Module for PipeArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "_pipe",
        "Runs a shell script, and streams its standard output to the controller or its standard input from there.",
        &[
            ArgSpec::new("script", ArgKind::Str, "The script.").required(),
            ArgSpec::new("receives", ArgKind::Bool, "The stream is its input.").required(),
        ],
    )
    .without_check_mode();

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        let failed = |error: io::Error| ModuleFailure::new(error.to_string());
        // A socket has both directions, so the script's standard input can be its output too.
        let (mut ours, theirs) = UnixStream::pair().map_err(failed)?;
        let redirect = if self.receives {
            ""
        } else {
            "exec >&0 </dev/null\n"
        };
        let shell = cx
            .process("sh")
            .arg("-c")
            .arg(format!("{redirect}{}", self.script));
        let relay = move || {
            if self.receives {
                // The script finds out whether it has got all.
                io::copy(
                    &mut BufReader::with_capacity(MAX_DATA, cx.open_input()?),
                    &mut ours,
                )
                .ok();
                return Ok(());
            }
            let mut piece = Vec::with_capacity(MAX_DATA);
            while (&ours)
                .take(MAX_DATA as u64)
                .read_to_end(&mut piece)
                .map_err(failed)?
                > 0
            {
                cx.send(&piece)?;
                piece.clear();
            }
            Ok(())
        };
        thread::scope(|scope| {
            let relay = thread::Builder::new()
                .spawn_scoped(scope, relay)
                .map_err(failed)?;
            let output = shell.stdin_from(OwnedFd::from(theirs)).run();
            if self.receives {
                // The relay may wait for input that nobody will read.
                cx.job.cancel(Duration::ZERO);
            }
            output?.check("the transfer")?;
            relay
                .join()
                .unwrap_or_else(|_| Err(ModuleFailure::new("the transfer broke off")))?;
            Ok(ModuleOutcome::ok())
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::ModuleContext;
    use crate::modules::test::task;
    use serde_json::json;

    #[test]
    fn all_output_is_sent_and_the_exit_code_counts() {
        for code in [0, 3] {
            let cx = ModuleContext::local(false, false);
            let script = format!("head -c 700000 /dev/zero; exit {code}");
            let outcome = crate::modules::run(
                &task("_pipe", json!({"script": script, "receives": false})),
                &cx,
            );
            assert_eq!(
                (outcome.failed, cx.sent_bytes().len()),
                (code != 0, 700_000)
            );
        }
    }
}
