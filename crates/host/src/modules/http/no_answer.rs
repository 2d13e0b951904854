//! Why curl got no answer, as Ansible's `fetch_url` says it: playbooks wait for a service by these words.

use crate::ProcessOutput;
use crate::os_error::OsError;
use rustix::io::Errno;
use std::path::Path;

/// What connecting can end with, the most telling first: a name may have several addresses.
const CONNECT_ERRORS: [Errno; 6] = [
    Errno::CONNREFUSED,
    Errno::HOSTUNREACH,
    Errno::NETUNREACH,
    Errno::TIMEDOUT,
    Errno::NOENT,
    Errno::ACCESS,
];

/// curl's own sentence. Its other lines are those of `--verbose`, which hold the headers.
pub(super) fn curl_message(output: &ProcessOutput) -> String {
    let said = output.stderr_text();
    let line = said
        .lines()
        .rev()
        .find_map(|line| line.strip_prefix("curl: "));
    line.map_or_else(
        || format!("curl ended with code {}", output.rc),
        str::to_owned,
    )
}

/// By the exit codes of curl(1).
pub(super) fn python_message(output: &ProcessOutput, url: &str, socket: Option<&str>) -> String {
    let said = curl_message(output);
    let not_opened = |why: &str| format!("Request failed: <urlopen error {why}>");
    match output.rc {
        5 | 6 => not_opened("[Errno -2] Name or service not known"),
        7 => {
            let cause = connect_error(&output.stderr_text());
            not_opened(&match socket {
                Some(socket) => format!("Invalid Socket File ({socket}): {cause}"),
                None => cause.to_string(),
            })
        }
        28 if said.contains("too slow") => "Connection failure: timed out".to_owned(),
        28 => not_opened("timed out"),
        35 if said.contains("wrong version number") => {
            not_opened("[SSL: WRONG_VERSION_NUMBER] wrong version number")
        }
        37 => {
            let path = Path::new(url.trim_start_matches("file://"));
            let number = std::fs::File::open(path)
                .err()
                .and_then(|error| error.raw_os_error());
            not_opened(&number.map_or(OsError::NOT_FOUND, OsError).at_text(path))
        }
        52 => "Connection failure: Remote end closed connection without response".to_owned(),
        56 if said.contains("reset by peer") => {
            format!(
                "Connection failure: {}",
                OsError::from_errno(Errno::CONNRESET)
            )
        }
        60 => {
            let reason = said.rsplit(": ").next().unwrap_or_default();
            not_opened(&format!(
                "[SSL: CERTIFICATE_VERIFY_FAILED] certificate verify failed: {reason}"
            ))
        }
        _ => format!("Request failed: {said}"),
    }
}

/// Only `--verbose` tells what the system said.
fn connect_error(verbose: &str) -> OsError {
    let known = CONNECT_ERRORS.map(OsError::from_errno);
    let found = known
        .into_iter()
        .find(|error| verbose.contains(&error.reason()));
    found.unwrap_or(known[0])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_of_the_request_are_in_no_message() {
        let output = ProcessOutput {
            rc: 55,
            stdout: Vec::new(),
            stderr: b"> Authorization: Bearer token\ncurl: (55) Send failure\n* Closing\n".to_vec(),
        };
        let message = python_message(&output, "http://a/", None);
        assert_eq!(message, "Request failed: (55) Send failure");
    }
}
