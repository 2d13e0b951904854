//! `script`, `reboot`, action plugins and tasks in the background on real machines. Needs root and the lab.

use crate::machines::{TestLab, finish};
use crate::oracle;
use std::time::{Duration, Instant};

fn play(lab: &TestLab, tasks: &str) -> crate::machines::FinishedCommand {
    lab.write(
        "site.yml",
        &format!("- hosts: all\n  gather_facts: false\n  tasks:\n{tasks}"),
    );
    lab.kopsrun(&["play", "site.yml"])
}

#[test]
#[ignore = "make test-full"]
fn a_host_restarts_and_comes_back() {
    let lab = TestLab::hosts(2);
    let (one, two) = (lab.host(0).to_owned(), lab.host(1).to_owned());
    let boot = |host: &str| {
        lab.sh(
            host,
            "cat /proc/1/environ /proc/sys/kernel/random/boot_id | tr -d '\\0'; stat -c %Y /proc/1",
        )
    };
    let before = boot(&one);
    let tasks = format!(
        "    - reboot: {{reboot_timeout: 60, boot_time_command: stat -c %Z /proc/1}}\n      when: inventory_hostname == '{one}'\n      register: r\n    \
         - assert: {{that: [r.rebooted, r.changed, r.elapsed < 60]}}\n      when: r is not skipped\n    - ping:\n"
    );
    let ran = play(&lab, &tasks);
    ran.says(
        0,
        &[
            &format!("changed: [{one}]"),
            &format!("skipping: [{two}]"),
            "unreachable=0",
        ],
    );
    assert_ne!(boot(&one), before, "{ran}");
    let check = lab.kopsrun(&["exec", &two, "-m", "reboot", "--check"]);
    check.says(0, &["CHANGED", "\"rebooted\": true"]);
    // A command that doesn't restart anything runs into the limit, and says what was seen.
    let ran = play(
        &lab,
        "    - reboot: {reboot_command: 'true', reboot_timeout: 3}\n",
    );
    ran.says(
        2,
        &["Timed out waiting for last boot time check (timeout=3)"],
    );
    let ran = play(
        &lab,
        "    - reboot: {reboot_command: 'echo no >&2; false'}\n",
    );
    ran.says(2, &["Reboot command failed. Error was: 'no'"]);
    let here = play(
        &lab,
        "    - reboot:\n      connection: local\n      vars: {ansible_connection: local}\n",
    );
    here.says(2, &["would reboot the control node"]);
}

#[test]
#[ignore = "make test-full"]
fn tasks_go_on_without_the_controller() {
    let lab = TestLab::hosts(1);
    let host = lab.host(0).to_owned();
    // The play must end while this task still waits.
    let tasks = "    - shell: until [ -e /srv/go ]; do sleep 0.2; done; id -un >/srv/done
      async: 300
      poll: 0
      become: true
      become_user: ops
    - file: {path: /srv, mode: '1777'}
";
    play(&lab, tasks).says(0, &["changed=2"]);
    let job = lab.sh(&host, "ls ~ops/.ansible_async");
    assert_eq!(
        lab.sh(&host, "stat -c '%a %U' ~ops/.ansible_async/j*"),
        "600 ops"
    );
    assert_eq!(
        lab.sh(&host, "cat /srv/done 2>/dev/null || echo not yet"),
        "not yet"
    );
    lab.sh(&host, "touch /srv/go");
    // The next run finds it again.
    let tasks = format!(
        "    - async_status: {{jid: {job}}}\n      become: true\n      become_user: ops\n      register: r\n      until: r is finished\n      \
         retries: 30\n      delay: 1\n    - assert: {{that: [r.rc == 0, r.finished == 1]}}\n"
    );
    play(&lab, &tasks).says(0, &["failed=0"]);
    assert_eq!(lab.sh(&host, "cat /srv/done"), "ops");
    assert_eq!(
        lab.sh(&host, "ps ax -o args= | grep '[a]gent-[0-9a-f]' || true"),
        "",
        "it ends with its task"
    );

    // What takes too long is ended, with all that it started.
    let ran = play(
        &lab,
        "    - shell: sleep 3337; true\n      async: 2\n      poll: 1\n",
    );
    ran.says(2, &[]);
    // On a busy machine the controller's patience may end before the host has said so.
    let words = [
        "Job reached maximum time limit of 2 seconds",
        "async task did not complete within the requested time",
    ];
    assert!(words.iter().any(|word| ran.text().contains(word)), "{ran}");
    std::thread::sleep(Duration::from_secs(3));
    assert_eq!(
        lab.sh(&host, "ps ax -o args= | grep '[s]leep 3337' || true"),
        ""
    );
    // A result is there as soon as the task ends, however long the poll; nothing is left in the directory.
    let began = Instant::now();
    play(
        &lab,
        "    - command: 'echo quick'\n      async: 60\n      poll: 30\n",
    )
    .says(0, &["changed=1"]);
    assert!(
        began.elapsed() < Duration::from_secs(15),
        "{:?}",
        began.elapsed()
    );
    assert_eq!(lab.sh(&host, "ls ~/.ansible_async"), "");
    play(
        &lab,
        "    - copy: {content: x, dest: /srv/x}\n      async: 5\n",
    )
    .says(
        2,
        &["This action (copy) does not support async", "site.yml:5:14"],
    );
    lab.write(
        "site.yml",
        "- hosts: all\n  gather_facts: false\n  tasks:\n    - command: 'true'\n      async: 5\n",
    );
    lab.kopsrun(&["play", "site.yml", "--check"])
        .says(0, &["ASYNC OK", "skipped=1"]);
}

#[test]
#[ignore = "make test-full"]
fn scripts_run_as_whom_they_should_and_leave_nothing() {
    let lab = TestLab::hosts(1);
    let host = lab.host(0).to_owned();
    lab.write(
        "files/who.sh",
        "#!/bin/bash\nid -un; echo \"$1\"; dirname \"$0\" >/tmp/place\n",
    );
    let tasks = "    - script: who.sh 'two words'
      become: true
      become_user: ops
      register: r
    - assert: {that: [\"r.stdout_lines == ['ops', 'two words']\", r.changed]}
";
    play(&lab, tasks).says(0, &["failed=0"]);
    let left = "ls -d $(cat /tmp/place) 2>/dev/null; ls -A /var/tmp /tmp /dev/shm | grep kopsrun-script || true";
    assert_eq!(lab.sh(&host, left), "");
    // Where nothing can be executed, the next directory is taken.
    lab.sh(&host, "mount -t tmpfs -o noexec tmpfs /var/tmp");
    play(&lab, tasks).says(0, &["failed=0"]);
    assert!(lab.sh(&host, "cat /tmp/place").starts_with("/tmp/"));
    play(&lab, "    - script: nowhere.sh\n")
        .says(2, &["`nowhere.sh` was not found", "files/nowhere.sh"]);
}

/// Needs no Python on the host, so Ansible can run it there too.
const ACTION_PLUGIN: &str = "
from ansible.plugins.action import ActionBase

class ActionModule(ActionBase):
    def run(self, tmp=None, task_vars=None):
        remote = self._transfer_data(self._make_tmp_path() + '/word', 'sent')
        said = self._low_level_execute_command('id -un; cat ' + remote)['stdout']
        return {'words': said.split() + [self._remote_expand_user('~/a')]}
";

#[test]
#[ignore = "make test-full"]
fn an_action_plugin_runs_over_ssh_and_its_run_in_ansible_is_replayed() {
    let lab = TestLab::hosts(1);
    lab.write("action_plugins/send.py", ACTION_PLUGIN);
    let site = "- hosts: all
  gather_facts: false
  vars: {ansible_user: ops, ansible_python_interpreter: /bin/false}
  tasks:
    - {send: {}, become: true, register: r}
    - assert: {that: \"r.words == ['root', 'sent', '/root/a']\"}
";
    lab.write("site.yml", site);
    let path = format!("{}/bin:/usr/bin:/bin", oracle::home().display());
    for (command, words) in [
        ("play site.yml", "ok=2"),
        (
            "util shadow record run -- ansible-playbook site.yml",
            "ok=2",
        ),
        ("util shadow replay run site.yml", "results replayed: 2"),
    ] {
        let mut command = lab.command(&command.split(' ').collect::<Vec<_>>());
        // Ansible's default would leave an ssh behind for a minute.
        command.env("ANSIBLE_SSH_ARGS", "-o ControlMaster=no");
        finish(command.env("PATH", &path).env("LC_ALL", "C.UTF-8")).says(0, &[words]);
    }
}
