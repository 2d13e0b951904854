//! The text that lists unknown host keys and asks once whether to trust all of them.

use super::table::TextTable;
use crate::connection::HostKeyQuestion;

/// Returns two texts: the table of the keys with advice on checking them, and the question.
pub(crate) fn unknown_keys_text(keys: &[HostKeyQuestion]) -> (String, String) {
    let mut table = TextTable::new(["HOST", "ADDRESS", "FINGERPRINT"]);
    for key in keys {
        // The usual key type is left out, so that a row fits into 80 columns.
        let fingerprint = match key.algorithm.as_str() {
            "ssh-ed25519" => key.fingerprint.clone(),
            other => format!("{} ({other})", key.fingerprint),
        };
        table.row([key.host.clone(), key.name.clone(), fingerprint]);
    }

    let (heading, question) = match keys.len() {
        1 => ("1 host key is".to_owned(), "Trust this key?".to_owned()),
        count => (
            format!("{count} host keys are"),
            format!("Trust these {count} keys?"),
        ),
    };
    let details = format!(
        "{heading} not known:\n{}Compare on each machine's console: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub\n",
        table.text()
    );
    (details, question)
}
