//! Every way to log in, and what is said when none works.

use super::sshd::{CLIENTS, PASSWORD, SshClientKind, SshdConfig, TestSshd, keygen, run};
use kopsrun::connection::{ConnectionSettings, HostKeyQuestion, LinkError, SshPrompt};
use kopsrun::secret::Secret;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};

struct PassphrasePrompt(&'static str);

impl SshPrompt for PassphrasePrompt {
    fn passphrase(&self, _key: &Path, _wrong_before: bool) -> Option<Secret<String>> {
        Some(Secret::new(self.0.to_owned()))
    }

    fn accept_host_keys(&self, _keys: &[HostKeyQuestion]) -> bool {
        false
    }
}

async fn whoami(
    sshd: &TestSshd,
    settings: ConnectionSettings,
    vars: &[(&str, &str)],
) -> Result<String, LinkError> {
    let link = sshd.link_with(settings, vars).await?;
    let output = link.exec("id -un", None).await?;
    Ok(String::from_utf8(output.stdout).unwrap().trim().to_owned())
}

#[tokio::test]
async fn keys_of_every_type() {
    let sshd = TestSshd::usual();
    for args in [
        &["-t", "ed25519"][..],
        &["-t", "rsa", "-b", "2048"],
        &["-t", "ecdsa", "-b", "256"],
        &["-t", "ecdsa", "-b", "521"],
        &["-t", "rsa", "-b", "2048", "-m", "PEM"],
        &["-t", "ed25519", "-N", "secret words"],
        &[
            "-t",
            "rsa",
            "-b",
            "2048",
            "-m",
            "PKCS8",
            "-N",
            "secret words",
        ],
    ] {
        let folder = tempfile::tempdir().unwrap();
        let key = keygen(&folder.path().join("key"), args);
        sshd.authorize(&key.with_extension("pub"));
        let mut settings = sshd.settings();
        settings.prompt = Arc::new(PassphrasePrompt("secret words"));
        let key = key.display().to_string();
        let user = whoami(&sshd, settings, &[("ansible_ssh_private_key_file", &key)]).await;
        assert_eq!(user.unwrap_or_else(|e| panic!("{args:?}: {e}")), "root");
    }
    // RSA never signs with SHA-1.
    assert!(!sshd.log().contains("ssh-rsa "), "{}", sshd.log());
}

#[tokio::test]
async fn key_files_that_cannot_be_used_are_named() {
    let sshd = TestSshd::usual();
    let folder = tempfile::tempdir().unwrap();
    let key = keygen(
        &folder.path().join("key"),
        &["-t", "ed25519", "-N", "secret words"],
    );
    sshd.authorize(&key.with_extension("pub"));
    for (path, part) in [
        (folder.path().join("missing"), "No such file"),
        (key.with_extension("pub"), "lets others read"),
        (key.clone(), "encrypted"),
    ] {
        let path = path.display().to_string();
        let error = whoami(
            &sshd,
            sshd.settings(),
            &[("ansible_ssh_private_key_file", &path)],
        )
        .await
        .unwrap_err();
        assert!(matches!(error, LinkError::Key { .. }), "{error}");
        assert!(
            error.to_string().contains(&path) && error.to_string().contains(part),
            "{error}"
        );
        assert!(!error.advice().is_empty());
    }
}

struct KilledOnDrop(Child);

impl Drop for KilledOnDrop {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

async fn start_ssh_agent(socket: &Path) -> KilledOnDrop {
    let child = Command::new("ssh-agent")
        .arg("-D")
        .arg("-a")
        .arg(socket)
        .spawn();
    let agent = KilledOnDrop(child.unwrap());
    while !socket.exists() {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    agent
}

fn add_to_agent(socket: &Path, key: &Path) {
    let mut add = Command::new("ssh-add");
    add.arg("-q").arg(key).env("SSH_AUTH_SOCK", socket);
    assert!(add.status().unwrap().success());
}

#[tokio::test]
async fn keys_of_ssh_agent() {
    let sshd = TestSshd::usual();
    let socket = sshd.path().join("agent");
    let _agent = start_ssh_agent(&socket).await;
    let add = |key: &Path| add_to_agent(&socket, key);
    let wrong = keygen(&sshd.path().join("wrong"), &["-t", "ed25519"]);
    add(&wrong);
    for kind in ["rsa", "ecdsa", "ed25519"] {
        let key = keygen(&sshd.path().join(kind), &["-t", kind]);
        add(&key);
        sshd.authorize(&key.with_extension("pub"));
        std::fs::remove_file(&key).unwrap();
        let mut settings = sshd.settings();
        settings.ssh_auth_sock = Some(socket.clone());
        assert_eq!(
            whoami(&sshd, settings.clone(), &[]).await.unwrap(),
            "root",
            "{kind}"
        );
        // IdentitiesOnly: of the agent's keys only those that are named, by their public half.
        let only = format!("-o IdentitiesOnly=yes -i {}.pub", key.display());
        assert_eq!(
            whoami(
                &sshd,
                settings.clone(),
                &[("ansible_ssh_common_args", &only)]
            )
            .await
            .unwrap(),
            "root"
        );
        let other = format!("-o IdentitiesOnly=yes -i {}", wrong.display());
        let error = whoami(&sshd, settings, &[("ansible_ssh_common_args", &other)])
            .await
            .unwrap_err();
        assert!(matches!(error, LinkError::AuthFailed { .. }), "{error}");
    }
}

#[tokio::test]
async fn an_error_tells_what_was_tried() {
    let sshd = TestSshd::usual();
    std::fs::write(sshd.path().join("authorized_keys"), "").unwrap();
    let error = sshd.link().await.unwrap_err();
    let LinkError::AuthFailed {
        user,
        tried,
        offered,
        ..
    } = &error
    else {
        panic!("{error}")
    };
    assert_eq!(user, "root");
    assert!(tried[0].contains("id_ed25519"), "{tried:?}");
    assert_eq!(offered, &["publickey"]);
    let text = error.advice().join("\n");
    assert!(
        text.contains("authorized_keys") && text.contains("ansible_ssh_private_key_file"),
        "{text}"
    );
}

/// The account files of a server whose root has a password.
fn with_password(lines: &str) -> TestSshd {
    let hash = run("openssl", &["passwd", "-6", PASSWORD]);
    let mounts = format!(
        "sed 's|^root:[^:]*:|root:{}:|' /etc/shadow > $D/shadow; chmod 600 $D/shadow; mount --bind $D/shadow /etc/shadow",
        hash
    );
    TestSshd::start(&SshdConfig {
        lines,
        mounts: &mounts,
        ..SshdConfig::default()
    })
}

#[tokio::test]
async fn passwords() {
    for (lines, method) in [
        (
            "PasswordAuthentication yes\nPubkeyAuthentication no",
            "password",
        ),
        (
            "UsePAM yes\nKbdInteractiveAuthentication yes\nPubkeyAuthentication no",
            "keyboard-interactive",
        ),
        (
            "UsePAM yes\nKbdInteractiveAuthentication yes\nAuthenticationMethods publickey,keyboard-interactive",
            "both",
        ),
    ] {
        let sshd = with_password(lines);
        let right = whoami(&sshd, sshd.settings(), &[("ansible_password", PASSWORD)]).await;
        assert_eq!(right.unwrap_or_else(|e| panic!("{method}: {e}")), "root");
        let error = whoami(&sshd, sshd.settings(), &[("ansible_password", "hunter2")])
            .await
            .unwrap_err();
        let LinkError::AuthFailed { tried, .. } = &error else {
            panic!("{error}")
        };
        assert!(
            method == "both" || tried.contains(&method.to_owned()),
            "{tried:?}"
        );
        assert!(
            !error.to_string().contains("hunter2") && !format!("{error:?}").contains("hunter2")
        );
    }
}

#[tokio::test]
async fn the_ssh_program_gets_passwords_without_argv() {
    let sshd = with_password("PasswordAuthentication yes\nPubkeyAuthentication no");
    let settings = sshd.settings_for(SshClientKind::Program);
    let right = whoami(&sshd, settings.clone(), &[("ansible_password", PASSWORD)]).await;
    assert_eq!(right.unwrap(), "root");
    let wrong = whoami(&sshd, settings, &[("ansible_password", "hunter2")]).await;
    let error = wrong.unwrap_err();
    assert!(matches!(error, LinkError::AuthFailed { .. }), "{error}");
}

#[tokio::test]
async fn a_preferred_password_comes_before_six_wrong_keys() {
    let sshd = with_password("PasswordAuthentication yes");
    let mut args = "-o PreferredAuthentications=password,publickey".to_owned();
    for number in 0..6 {
        let key = keygen(
            &sshd.path().join(format!("wrong{number}")),
            &["-t", "ed25519"],
        );
        args += &format!(" -i {}", key.display());
    }
    let vars = [
        ("ansible_ssh_common_args", args.as_str()),
        ("ansible_password", PASSWORD),
    ];
    for client in CLIENTS {
        let user = whoami(&sshd, sshd.settings_for(client), &vars).await;
        assert_eq!(user.unwrap_or_else(|e| panic!("{client:?}: {e}")), "root");
    }
}

#[tokio::test]
async fn a_host_may_require_the_password_before_the_key() {
    let sshd =
        with_password("PasswordAuthentication yes\nAuthenticationMethods password,publickey");
    let user = whoami(&sshd, sshd.settings(), &[("ansible_password", PASSWORD)]).await;
    assert_eq!(user.unwrap(), "root");
}

#[tokio::test]
async fn the_keys_of_ssh_agent_come_before_default_files_and_survive_a_missing_one() {
    let sshd = TestSshd::start(&SshdConfig {
        lines: "MaxAuthTries 1",
        ..SshdConfig::default()
    });
    let socket = sshd.path().join("agent");
    let _agent = start_ssh_agent(&socket).await;
    let key = keygen(&sshd.path().join("in-agent"), &["-t", "ed25519"]);
    add_to_agent(&socket, &key);
    sshd.authorize(&key.with_extension("pub"));

    let mut settings = sshd.settings();
    settings.ssh_auth_sock = Some(socket);
    for vars in [&[][..], &[("ansible_ssh_private_key_file", "~/missing")]] {
        assert_eq!(whoami(&sshd, settings.clone(), vars).await.unwrap(), "root");
    }
}

/// Knows the passphrase, and notes for which keys it was asked.
#[derive(Default)]
struct RecordingPrompt(Mutex<Vec<PathBuf>>);

impl SshPrompt for RecordingPrompt {
    fn passphrase(&self, key: &Path, _wrong_before: bool) -> Option<Secret<String>> {
        self.0.lock().unwrap().push(key.to_owned());
        Some(Secret::new("secret words".to_owned()))
    }

    fn accept_host_keys(&self, _keys: &[HostKeyQuestion]) -> bool {
        false
    }
}

#[tokio::test]
async fn only_the_passphrase_of_a_key_that_the_host_accepts_is_asked_for() {
    let sshd = TestSshd::usual();
    // ssh shortens a long path in its question.
    let folder = tempfile::tempdir().unwrap();
    let encrypted = ["-t", "ed25519", "-a", "1", "-N", "secret words"];
    let [unrelated, right] =
        ["unrelated", "right"].map(|name| keygen(&folder.path().join(name), &encrypted));
    sshd.authorize(&right.with_extension("pub"));

    let args = format!("-i {} -i {}", unrelated.display(), right.display());
    for client in CLIENTS {
        let prompt = Arc::new(RecordingPrompt::default());
        let mut settings = sshd.settings_for(client);
        settings.prompt = prompt.clone();
        let user = whoami(&sshd, settings, &[("ansible_ssh_common_args", &args)]).await;
        assert_eq!(user.unwrap_or_else(|e| panic!("{client:?}: {e}")), "root");
        assert_eq!(
            *prompt.0.lock().unwrap(),
            std::slice::from_ref(&right),
            "{client:?}"
        );
    }
}

#[tokio::test]
async fn an_encrypted_rsa_key_logs_in_with_its_certificate() {
    let folder = tempfile::tempdir().unwrap();
    let ca = keygen(&folder.path().join("ca"), &["-t", "ed25519"]);
    let args = ["-t", "rsa", "-a", "1", "-N", "secret words"];
    let key = keygen(&folder.path().join("key"), &args);
    let [ca, key] = [ca, key].map(|path| path.display().to_string());
    run(
        "ssh-keygen",
        &[
            "-q",
            "-s",
            &ca,
            "-I",
            "id",
            "-n",
            "root",
            &format!("{key}.pub"),
        ],
    );
    let sshd = TestSshd::start(&SshdConfig {
        lines: &format!("TrustedUserCAKeys {ca}.pub"),
        ..SshdConfig::default()
    });

    let mut settings = sshd.settings();
    settings.prompt = Arc::new(PassphrasePrompt("secret words"));
    let user = whoami(&sshd, settings, &[("ansible_ssh_private_key_file", &key)]).await;
    assert_eq!(user.unwrap(), "root");
}

#[tokio::test]
async fn the_built_in_client_never_signs_with_an_rsa_key_that_ring_refuses() {
    let sshd = TestSshd::usual();
    let folder = tempfile::tempdir().unwrap();
    let key = keygen(&folder.path().join("key"), &["-t", "rsa", "-b", "1536"]);
    std::fs::write(sshd.path().join("authorized_keys"), "").unwrap();
    sshd.authorize(&key.with_extension("pub"));
    let key = key.display().to_string();
    // ssh doesn't take its home directory from the environment.
    let args = format!("-o UserKnownHostsFile={}", sshd.known_hosts().display());
    let vars = [
        ("ansible_ssh_private_key_file", key.as_str()),
        ("ansible_ssh_common_args", args.as_str()),
    ];

    let mut without_ssh = sshd.settings();
    without_ssh.ssh_program = folder.path().join("missing");
    let error = whoami(&sshd, without_ssh, &vars).await.unwrap_err();

    let advice = "an RSA key of an unusual size: add it to ssh-agent";
    assert!(error.advice()[0].ends_with(advice), "{error:?}");
    assert_eq!(whoami(&sshd, sshd.settings(), &vars).await.unwrap(), "root");
}

/// As after a login with a second factor, which only a person can make.
#[tokio::test]
async fn a_connection_that_ssh_shares_is_used_if_no_key_is_accepted() {
    let sshd = TestSshd::usual();
    let folder = tempfile::tempdir().unwrap();
    let socket = folder.path().join("master");
    let args = format!(
        "-F none -o ControlPath={} -o UserKnownHostsFile={} -o IdentityAgent=none -i {}",
        socket.display(),
        sshd.known_hosts().display(),
        sshd.path().join("home/.ssh/id_ed25519").display()
    );
    let mut master = Command::new("ssh");
    master
        .args(args.split(' '))
        .args(["-MN", "-p", &sshd.port.to_string(), "127.0.0.1"]);
    let master = KilledOnDrop(master.spawn().unwrap());
    while !socket.exists() {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
    std::fs::write(sshd.path().join("authorized_keys"), "").unwrap();

    let vars = [("ansible_ssh_common_args", args.as_str())];
    assert_eq!(whoami(&sshd, sshd.settings(), &vars).await.unwrap(), "root");
    drop(master);
    let error = whoami(&sshd, sshd.settings(), &vars).await.unwrap_err();
    assert!(error.to_string().contains("tried key"), "{error}");
}
