//! What is secret is nowhere to be found: while kopsrun works, in no argument and no environment of a process of any machine; after that in
//! no record, report, log or file that isn't meant to hold it. Needs root and the lab.

use crate::machines::{FinishedCommand, TestLab};
use aho_corasick::AhoCorasick;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use rand::RngExt;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// Tasks that handle secrets in the ways that people use, some of which fail.
const PLAYBOOK: &str = r#"
- hosts: node1
  become: true
  tasks:
    - copy: {content: "{{ vaulted }}", dest: /root/meant, mode: '0600'}
      no_log: true
    - template: {src: secret.j2, dest: /root/meant.conf, mode: '0600'}
      no_log: true
    - command: cat
      args: {stdin: "{{ vaulted }}"}
      register: said
      no_log: true
    - set_fact: {known: "{{ said.stdout }}"}
      no_log: true
    - copy: {content: "{{ item }}", dest: /nowhere/at/all}
      loop: ["{{ known }}"]
      no_log: true
      ignore_errors: true
    - uri: {url: "http://127.0.0.1:1/", url_username: me, url_password: "{{ vaulted }}", headers: {X-Token: "{{ vaulted }}"}}
      no_log: true
      ignore_errors: true
    - command: sleep 1
      become_user: nobody
"#;

/// Texts that nobody may see, in all forms in which they could show.
#[derive(Default)]
struct PlantedSecrets {
    names: Vec<&'static str>,
    forms: Vec<Vec<u8>>,
}

impl PlantedSecrets {
    fn add(&mut self, name: &'static str, text: &str) {
        self.forms.push(text.as_bytes().to_vec());
        // In base64 it looks different at each of three places; the ends depend on what is beside it.
        for before in 0..3 {
            let shifted = ".".repeat(before) + text;
            let encoded = BASE64_STANDARD.encode(shifted).into_bytes();
            self.forms.push(encoded[4..encoded.len() - 4].to_vec());
        }
        self.names.resize(self.forms.len(), name);
    }

    fn new_one(&mut self, name: &'static str) -> String {
        let mut dice = rand::rng();
        let letters = (0..24).map(|_| char::from(dice.random_range(b'a'..=b'z')));
        let text = letters.collect::<String>();
        self.add(name, &text);
        text
    }

    fn search(self) -> SecretSearch {
        let all = AhoCorasick::new(&self.forms).expect("a few texts");
        SecretSearch(self.names, all)
    }
}

struct SecretSearch(Vec<&'static str>, AhoCorasick);

impl SecretSearch {
    fn within(&self, bytes: &[u8]) -> Option<&'static str> {
        let found = self.1.find(bytes);
        found.map(|found| self.0[found.pattern()])
    }

    /// Files below a directory that hold one, but for what lies below `meant`.
    fn below(&self, directory: &Path, meant: &[PathBuf]) -> Vec<(&'static str, PathBuf)> {
        let mut found = Vec::new();
        let mut directories = vec![directory.to_owned()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(&directory).into_iter().flatten().flatten() {
                let path = entry.path();
                let kind = entry.file_type().expect("its kind");
                if meant.iter().any(|meant| path.starts_with(meant)) {
                    continue;
                } else if kind.is_dir() {
                    directories.push(path);
                } else if kind.is_file()
                    && let Ok(bytes) = fs::read(&path)
                    && let Some(name) = self.within(&bytes)
                {
                    found.push((name, path));
                }
            }
        }
        found
    }
}

/// Looks at the arguments and the environment of all processes of this machine, which are those of all hosts too, again and again.
struct ProcessWatch {
    stopped: Arc<AtomicBool>,
    looking: JoinHandle<(BTreeSet<String>, usize)>,
}

impl ProcessWatch {
    fn start(secrets: Arc<SecretSearch>) -> Self {
        let stopped = Arc::new(AtomicBool::new(false));
        let ended = Arc::clone(&stopped);
        let looking = std::thread::spawn(move || {
            let (mut found, mut looks) = (BTreeSet::new(), 0);
            while !ended.load(Ordering::Relaxed) {
                for process in fs::read_dir("/proc").expect("/proc").flatten() {
                    for what in ["cmdline", "environ"] {
                        // It may have ended, or be a file of the kernel's.
                        let text = fs::read(process.path().join(what)).unwrap_or_default();
                        if let Some(name) = secrets.within(&text) {
                            let text = String::from_utf8_lossy(&text).replace('\0', " ");
                            found.insert(format!("{name} in {what}: {text}"));
                        }
                    }
                }
                looks += 1;
                std::thread::sleep(Duration::from_millis(10));
            }
            (found, looks)
        });
        Self { stopped, looking }
    }

    fn end(self) -> (BTreeSet<String>, usize) {
        self.stopped.store(true, Ordering::Relaxed);
        self.looking.join().expect("it looks")
    }
}

fn path(path: &Path) -> &str {
    path.to_str().expect("a temporary path")
}

/// The secret is in variables, in a broken template, in the address of a fence device and in the settings of etcd.
fn write_bug_report(lab: &TestLab, secret: &str) -> FinishedCommand {
    let variables = format!(
        "{{harmless: '{secret}', broken: '{secret} {{{{ missing }}}}', http_proxy: 'http://me:{secret}@proxy:1', \
        fence: {{redfish: 'https://me:{secret}@127.0.0.1:1', username: me, password: '{secret}'}}}}"
    );
    let file = lab.write("host_vars/node2.yml", &variables);
    let settings = lab.disk("node2").join("etc/etcd.env");
    let before = fs::read_to_string(&settings).expect("settings");
    fs::write(
        &settings,
        format!("{before}\nETCD_DISCOVERY_PASSWORD={secret}\nETCD_NOVELTY={secret}\n"),
    )
    .expect("written");
    let ran = lab.kopsrun(&["doctor", "--report", "report.json"]);
    lab.kopsrun(&["doctor", "--report", "report.json"])
        .says(4, &["was not written"]);
    for variable in [
        "ansible_user: 'X'",
        "ansible_host: 'me:X@host'",
        "ansible_ssh_common_args: '-J me:X@127.0.0.1:9'",
    ] {
        lab.write("host_vars/node2.yml", &variable.replace('X', secret));
        lab.kopsrun(&["doctor", "--report", &variable[..12]])
            .says(2, &["wrote"]);
    }
    fs::remove_file(file).expect("removed");
    let report = fs::read_to_string(lab.home().join("report.json")).expect("a report");
    for text in ["harmless", "backup drill", "/etc/etcd.env"] {
        assert!(report.contains(text), "{text}: {report}");
    }
    ran
}

#[test]
#[ignore = "make test-full"]
fn secrets_are_nowhere_to_be_found() {
    let lab = TestLab::with_etcd("secrets", "35");
    let mut secrets = PlantedSecrets::default();
    let password = secrets.new_one("the password for sudo");
    let vaulted = secrets.new_one("the vaulted variable");
    let vault = secrets.new_one("the vault's password");
    let passphrase = secrets.new_one("the passphrase of backups");
    // Only the machine where the authority's key lies may know it.
    let key = lab.sh(
        "node1",
        "find /etc/ssl/etcd/ssl -name ca-key.pem -exec sed -n 3p {} +",
    );
    assert!(key.len() > 40, "a line of the key: {key}");
    secrets.add("the key of the authority", &key);

    let meant = lab.home().join("meant");
    let password_file = lab.write("meant/password", &format!("{password}\n"));
    let vault_file = lab.write("meant/vault", &format!("{vault}\n"));
    let passphrase_file = lab.write("meant/passphrase", &format!("{passphrase}\n"));
    fs::write(
        lab.disk("node1").join("root/new"),
        format!("opspw:{password}\n"),
    )
    .expect("a file on the host");
    lab.sh("node1", "chpasswd </root/new && rm /root/new");
    let variables = lab.write("variables.yml", &format!("vaulted: {vaulted}\n"));
    let sealed = lab.bare(&[
        "vault",
        "encrypt",
        path(&variables),
        "--vault-password-file",
        path(&vault_file),
    ]);
    assert_eq!(sealed.code, 0, "{sealed}");
    lab.write("play.yml", PLAYBOOK);
    lab.write("secret.j2", "password={{ vaulted }}\n");

    let secrets = Arc::new(secrets.search());
    // Whoever looks does see what is shown.
    let watch = ProcessWatch::start(Arc::clone(&secrets));
    let mut careless = Command::new("sleep");
    careless.arg("0.5").env("PASSWORD", &vaulted);
    assert!(careless.status().expect("it starts").success());
    assert_ne!(watch.end().0.len(), 0);
    assert_eq!(secrets.below(&meant, &[]).len(), 3);

    let watch = ProcessWatch::start(Arc::clone(&secrets));
    let sudo = [
        "-e",
        "ansible_user=opspw",
        "--become-password-file",
        path(&password_file),
    ];
    let variables = format!("@{}", variables.display());
    let mut said: Vec<FinishedCommand> = Vec::new();
    for more in [&["-vvv", "--diff"][..], &["--check", "--diff"]] {
        let words = [
            "play",
            "play.yml",
            "-e",
            &variables,
            "--vault-password-file",
            path(&vault_file),
        ];
        said.push(lab.succeed(&[&words[..], &sudo, more].concat()));
    }
    let wrong = lab.kopsrun(&[
        "exec",
        "node1",
        "-b",
        "-m",
        "command",
        "-a",
        "id",
        "-e",
        "ansible_user=opspw",
        "--become-password-file",
        path(&vault_file),
    ]);
    assert_ne!(wrong.code, 0, "not with another password: {wrong}");
    said.push(wrong);
    said.push(lab.succeed(&[
        "backup",
        "create",
        "-vvv",
        "--passphrase-file",
        path(&passphrase_file),
    ]));
    said.push(lab.succeed(&[
        "backup",
        "drill",
        "-vvv",
        "--passphrase-file",
        path(&passphrase_file),
    ]));
    said.push(write_bug_report(&lab, &vaulted));
    for run in lab.runs() {
        let id = run.file_name().expect("a name").to_str().expect("an id");
        let (html, markdown) = (format!("{id}.html"), format!("{id}.md"));
        for file in [&html, &markdown] {
            assert_eq!(
                lab.bare(&["runs", "report", id, "--output-file", file])
                    .code,
                0
            );
        }
        said.push(lab.bare(&["runs", "show", id, "-vvv"]));
    }
    let (seen, looks) = watch.end();
    assert_eq!(seen, BTreeSet::new(), "processes show it");
    assert!(looks > 100, "processes were looked at only {looks} times");

    for ran in &said {
        assert_eq!(secrets.within(ran.text().as_bytes()), None, "{ran}");
    }
    assert_eq!(secrets.below(lab.home(), &[meant]), [], "on the controller");
    let logs = lab.sh("node1", "journalctl --no-pager --output export");
    assert_eq!(secrets.within(logs.as_bytes()), None, "in the host's logs");
    let disk = lab.disk("node1");
    let meant = [
        "root/meant",
        "root/meant.conf",
        "etc/ssl/etcd/ssl",
        "proc",
        "sys",
    ];
    let meant = meant.map(|path| disk.join(path));
    assert_eq!(secrets.below(&disk, &meant), [], "on the host");
    assert_eq!(
        fs::read_to_string(disk.join("root/meant")).expect("a file"),
        vaulted
    );
}

/// Kills the command with all its process group, at a random moment in each tenth of `duration`. Returns how often it still ran.
fn kill_and_search(
    lab: &TestLab,
    words: &[&str],
    duration: Duration,
    secrets: &SecretSearch,
) -> usize {
    let mut kills = 0;
    for tenth in 0..10 {
        let moment = duration.mul_f64((f64::from(tenth) + rand::rng().random::<f64>()) / 10.0);
        let mut command = lab.command(words);
        let mut child = command
            .env("TMPDIR", lab.home())
            .process_group(0)
            .spawn()
            .expect("kopsrun starts");
        std::thread::sleep(moment);
        let group = rustix::process::Pid::from_child(&child);
        rustix::process::kill_process_group(group, rustix::process::Signal::KILL).expect("a group");
        kills += usize::from(child.wait().expect("it ends").signal().is_some());

        // The watchdog of a temporary etcd needs a moment.
        let search = || {
            [lab.home(), Path::new("/dev/shm")]
                .map(|place| secrets.below(place, &[]))
                .concat()
        };
        let began = Instant::now();
        while !search().is_empty() && began.elapsed() < Duration::from_secs(10) {
            std::thread::sleep(Duration::from_millis(100));
        }
        assert_eq!(search(), [], "{words:?} was killed after {moment:?}");
    }
    kills
}

/// Proves docs/security.md: "Secrets on the controller".
#[test]
#[ignore = "make test-full"]
fn a_kill_leaves_no_plain_text_on_the_controller() {
    let lab = &TestLab::with_etcd("secrets-killed", "35");
    let mut secrets = PlantedSecrets::default();
    let planted = secrets.new_one("a Secret");
    lab.etcdctl(
        "node1",
        &["put", "/registry/secrets/default/planted", &planted],
    );
    let key = lab.sh("node1", "sed -n 3p /etc/ssl/etcd/ssl/ca-key.pem");
    secrets.add("the key of the authority", &key);
    let secrets = secrets.search();

    let programs = lab.run(&["fetch-etcd", "35"]);
    let drill = [
        "backup",
        "drill",
        "--depth=etcd",
        "--programs",
        programs.trim(),
    ];
    for words in [&["backup", "create"][..], &drill, &drill[..3]] {
        let duration = lab.succeed(words).took;
        assert!(
            kill_and_search(lab, words, duration, &secrets) > 0,
            "{words:?}"
        );
    }

    // Each run goes on where the last one was killed, so that the kills spread over the rotation.
    let rotate = ["certs", "rotate", "--yes"];
    assert!(kill_and_search(lab, &rotate, Duration::from_secs(6), &secrets) > 0);
    lab.succeed(&rotate);

    // The search does find what is there.
    lab.succeed(&["backup", "create", "--only=etcd", "--plain"]);
    assert_ne!(secrets.below(lab.home(), &[]), []);
}

/// A process that dies by a signal leaves its memory in a file, if it may.
#[test]
#[ignore = "make test-full"]
fn no_core_dump_holds_what_kopsrun_knows() {
    let directory = tempfile::tempdir().expect("a directory");
    let dumps = |program: &str, arguments: &[&str]| {
        let mut command = Command::new("/bin/sh");
        command
            .args(["-c", "ulimit -c unlimited; exec \"$0\" \"$@\"", program])
            .args(arguments)
            .current_dir(directory.path())
            .process_group(0);
        let mut child = command.spawn().expect("a shell");
        std::thread::sleep(Duration::from_secs(1));
        let pid = i32::try_from(child.id()).expect("an id");
        let pid = rustix::process::Pid::from_raw(pid).expect("an id");
        rustix::process::kill_process(pid, rustix::process::Signal::ABORT).expect("it runs");
        let status = child.wait().expect("it ends");
        assert_eq!(status.signal(), Some(6), "{status}");
        status.core_dumped()
    };
    assert!(dumps("sleep", &["60"]), "this machine writes no core dumps");
    let playbook = directory.path().join("wait.yml");
    let play = "- hosts: localhost\n  gather_facts: false\n  tasks: [{pause: {seconds: 60}}]\n";
    fs::write(&playbook, play).expect("a playbook");
    let kopsrun = env!("CARGO_BIN_EXE_kopsrun");
    assert!(!dumps(
        kopsrun,
        &[
            "play",
            path(&playbook),
            "--runs-dir",
            path(directory.path())
        ]
    ));
}
