//! Reports each case of a scenario that runs several cases on one cluster.
#![allow(clippy::print_stderr, reason = "people read which case failed")]

use std::time::Instant;

/// Makes the call of a case function, and returns its result. Prints the function's name, whether
/// it passed, and its time. A failure still ends the scenario, because the cluster may be broken.
macro_rules! run_case {
    ($call:expr) => {{
        let _report = $crate::case_report::CaseReport::begin(stringify!($call));
        $call
    }};
}

/// Prints the result of a case when it is dropped, which also happens in a panic.
pub struct CaseReport {
    name: &'static str,
    began: Instant,
}

impl CaseReport {
    pub fn begin(call: &'static str) -> Self {
        let name = call.split_once('(').map_or(call, |(name, _)| name);
        // A test that is killed at its time limit drops nothing. Then only this line names the case.
        eprintln!("case {name}: started");
        Self {
            name,
            began: Instant::now(),
        }
    }
}

impl Drop for CaseReport {
    fn drop(&mut self) {
        let result = if std::thread::panicking() {
            "FAILED"
        } else {
            "passed"
        };
        let took = self.began.elapsed().as_secs_f64();
        eprintln!("case {}: {result} ({took:.1} s)", self.name);
    }
}
