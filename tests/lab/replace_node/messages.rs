//! What kopsrun says in the main situations, as one file that shows a change of any text in a review. `INSTA_UPDATE=always` accepts it.

use super::cluster::MemberCluster;
use crate::machines::TestLab;

/// What differs from run to run.
const VARYING: &[(&str, &str)] = &[
    // The beginning of a step that was slow.
    (r"(?m)^ ?\[.* \.\.\.\n( ?\[)", "$1"),
    (r"\b\d+(\.\d)? s\b|\b\d+ min \d+ s\b", "N s"),
    (r"\d{8}-\d{6}(-[a-z0-9]{4}\b)?", "ID"),
    (r"\d{4}-\d\d-\d\d( \d\d:\d\d(:\d\d)?)?", "DATE"),
    (r"\d+ (min ago|days|steps done)", "N $1"),
    (r"\.yml:\d+:\d+", ".yml:LINE:COLUMN"),
    (r"SHA256:[A-Za-z0-9+/]+", "SHA256:KEY"),
    (r"revision \d+", "revision N"),
    (r"(raised (by|to)) \d+", "$1 N"),
    (r"\b[0-9a-f]{13,16}\b", "HEX"),
    (r"[\d.]+ [KM]iB", "N MiB"),
    (r"etcd 3\.5\.\d+", "etcd 3.5.N"),
    (r"(leader|found on|snapshot from) etcd\d", "$1 etcdN"),
    (r"(member HEX is unhealthy): .*", "$1: CAUSE"),
    (r"(caught up +)(already done|done in N s).*", "${1}done"),
];

struct MessageTranscript<'a> {
    lab: &'a TestLab,
    text: String,
}

impl MessageTranscript<'_> {
    fn add_heading(&mut self, situation: &str) {
        self.text.extend(["\n# ", situation, "\n"]);
    }

    fn add_command(&mut self, line: &str, code: i32) {
        let ran = self.lab.kopsrun(&line.split(' ').collect::<Vec<_>>());
        ran.says(code, &[]);
        let shown = ran.text().replace(&*self.lab.home().to_string_lossy(), "~");
        self.text += &format!("\n$ kopsrun {line}\n{shown}(exit code {code})\n");
    }
}

/// Begins and ends with three healthy members.
pub fn compare_with_snapshot(cluster: &MemberCluster) {
    let lab = &cluster.lab;
    let mut transcript = MessageTranscript {
        lab,
        text: String::new(),
    };
    transcript.add_heading("Wrong input");
    transcript.add_command("replace-node nod3", 5);
    transcript.add_command("etcd remove etcd9", 5);
    transcript.add_command("restore certs node9", 4);
    transcript.add_command("resume nope", 4);

    transcript.add_heading("A healthy cluster");
    transcript.add_command("backup create", 0);
    transcript.add_command("backup drill", 0);
    transcript.add_command("replace-node node1", 5);
    transcript.add_command("etcd remove etcd1", 5);
    transcript.add_command("etcd add https://10.99.0.14:2380", 5);
    transcript.add_command("certs renew --plan", 0);

    transcript.add_heading("A member is lost");
    cluster.lose("node3");
    transcript.add_command("replace-node node3 --plan -v", 0);
    transcript.add_command("replace-node node3", 5);

    transcript.add_heading("A task fails");
    lab.sh("node3", "mount --bind -o ro /usr/local/bin /usr/local/bin");
    transcript.add_command("replace-node node3 --yes --quiet", 2);
    let record = lab.bare(&["runs", "show", "last", "--output", "yaml"]);
    record.says(0, &["run_finished"]);
    assert!(
        record.stdout.lines().all(|line| line.starts_with("--- ")),
        "{record}"
    );

    transcript.add_heading("The cause is fixed");
    lab.sh("node3", "umount /usr/local/bin");
    transcript.add_command("replace-node node3 --yes", 0);
    let recovery = lab.succeed(&["recover", "--plan", "--output", "yaml"]);
    assert!(recovery.stdout.starts_with("--- "), "{recovery}");

    steps_replace_the_plan_on_a_terminal(cluster);
    insta::with_settings!({ filters => VARYING.to_vec(), snapshot_path => "../../vectors", prepend_module_to_snapshot => false, omit_expression => true }, {
        insta::assert_snapshot!("messages", transcript.text);
    });
}

fn steps_replace_the_plan_on_a_terminal(cluster: &MemberCluster) {
    cluster.lose("node3");
    let shown = cluster.lab.run_on_terminal(&["replace-node", "node3"]);
    println!("{}", shown.stdout);
    shown.says(0, &["TOLERANCE", "[y/n]"]);
    for text in [
        "now: 3 voters",
        "Promote node3 to a voter",
        "Start etcd on node3",
    ] {
        assert_eq!(shown.stdout.matches(text).count(), 1, "{text}: {shown}");
    }
}
