//! An operator's jobs, each as the shortest command that a stranger would type on a terminal. Each must work at the first try.

use crate::machines::TestLab;

/// The only flag is the consent to the new machine's host key.
pub fn replace_node(lab: &TestLab, host: &str) -> String {
    let command = ["replace-node", host, "--accept-new-host-key", host];
    lab.run_on_terminal(&command).says(0, &["Ready"]).text()
}

/// The lab's controller has no systemd, so the job is run as cron would run it.
pub fn schedule_verified_backup(lab: &TestLab) {
    let add = "backup schedule add nightly --every 1d --drill --print cron";
    lab.succeed(&add.split(' ').collect::<Vec<_>>());
    lab.kopsrun(&["backup", "schedule", "run", "nightly"])
        .says(0, &["VERIFIED"]);
}

pub fn patch_node(lab: &TestLab, host: &str) {
    lab.sh(
        host,
        concat!("kernel=false\n", include_str!("../patch/updates.sh")),
    );
    lab.run_on_terminal(&["patch", "--limit", host])
        .says(0, &[]);
    assert_eq!(lab.sh(host, "dpkg-query -Wf '${Version}' tool"), "2");
}
