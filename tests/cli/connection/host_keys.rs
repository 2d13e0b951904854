//! Host keys: known, unknown, changed, revoked, certified, replaced.

use super::sshd::{CLIENTS, SshdConfig, TestSshd, keygen, run, stdout};
use kopsrun::connection::{
    ConnectionPool, HostKeyPolicy, HostKeyQuestion, HostKeyVerdict, LinkError, SshPrompt,
    replace_known_host, scan_host_key,
};
use kopsrun::secret::Secret;
use std::path::Path;
use std::sync::{Arc, Mutex};

fn fingerprint(sshd: &TestSshd, kind: &str) -> String {
    let file = sshd.path().join(format!("host_{kind}.pub"));
    run("ssh-keygen", &["-lf", file.to_str().unwrap()])
        .split(' ')
        .nth(1)
        .unwrap()
        .to_owned()
}

/// RKE, KubeKey and sealos don't look at keys, kubespray and KubeOne don't unless they are told to.
#[tokio::test]
async fn rke_kubekey_sealos_and_kubespray_trust_any_host() {
    for client in CLIENTS {
        let sshd = TestSshd::usual();
        sshd.set_known_hosts("");
        let error = sshd
            .link_with(sshd.settings_for(client), &[])
            .await
            .unwrap_err();
        let LinkError::UnknownHostKey {
            name,
            fingerprint: shown,
            ..
        } = &error
        else {
            panic!("{error}")
        };
        assert_eq!(*name, sshd.name());
        assert_eq!(*shown, fingerprint(&sshd, "ed25519"));
        assert!(
            error
                .advice()
                .join(" ")
                .contains("--accept-new-host-key node1")
        );
        assert_eq!(std::fs::read_to_string(sshd.known_hosts()).unwrap(), "");
    }
}

struct PromptAnswer(bool, Mutex<Vec<String>>);

impl SshPrompt for PromptAnswer {
    fn passphrase(&self, _key: &Path, _wrong_before: bool) -> Option<Secret<String>> {
        None
    }

    fn accept_host_keys(&self, keys: &[HostKeyQuestion]) -> bool {
        let shown = keys.iter().map(|key| key.fingerprint.clone());
        self.1.lock().unwrap().extend(shown);
        self.0
    }
}

#[tokio::test]
async fn a_person_may_accept_an_unknown_key() {
    for client in CLIENTS {
        for answer in [true, false] {
            let sshd = TestSshd::usual();
            sshd.set_known_hosts("");
            let prompt = Arc::new(PromptAnswer(answer, Mutex::default()));
            let mut settings = sshd.settings_for(client);
            settings.prompt = prompt.clone();
            assert_eq!(sshd.link_with(settings, &[]).await.is_ok(), answer);
            assert_eq!(*prompt.1.lock().unwrap(), [fingerprint(&sshd, "ed25519")]);
            assert_eq!(
                sshd.link_with(sshd.settings_for(client), &[]).await.is_ok(),
                answer,
                "the answer is written down"
            );
        }
    }
}

#[tokio::test]
async fn policies_of_strict_host_key_checking() {
    for client in CLIENTS {
        let sshd = TestSshd::usual();
        for (policy, accepted, written) in [
            ("yes", false, false),
            ("ask", false, false),
            ("accept-new", true, true),
            ("no", true, true),
        ] {
            sshd.set_known_hosts("");
            let args = format!("-o StrictHostKeyChecking={policy}");
            let link = sshd
                .link_with(
                    sshd.settings_for(client),
                    &[("ansible_ssh_common_args", &args)],
                )
                .await;
            assert_eq!(link.is_ok(), accepted, "{policy}");
            let text = std::fs::read_to_string(sshd.known_hosts()).unwrap();
            assert_eq!(
                text.contains(&sshd.host_key("ed25519")),
                written,
                "{policy}"
            );
        }
        let args = "-o StrictHostKeyChecking=accept-new -o UserKnownHostsFile=/dev/null";
        assert!(
            sshd.link_with(
                sshd.settings_for(client),
                &[("ansible_ssh_common_args", args)]
            )
            .await
            .is_ok()
        );
    }
}

#[tokio::test]
async fn a_changed_key_is_refused_with_both_fingerprints_under_every_policy_but_off() {
    for client in CLIENTS {
        let (sshd, other) = (TestSshd::usual(), TestSshd::usual());
        sshd.set_known_hosts(&format!(
            "# mine\n{} {}\n",
            sshd.name(),
            other.host_key("ed25519")
        ));
        for policy in [
            None,
            Some(HostKeyPolicy::Strict),
            Some(HostKeyPolicy::AcceptNew),
        ] {
            let mut settings = sshd.settings_for(client);
            settings.host_key_policy = policy;
            let error = sshd.link_with(settings, &[]).await.unwrap_err();
            let LinkError::HostKeyChanged {
                expected,
                fingerprint: got,
                ..
            } = &error
            else {
                panic!("{error}")
            };
            assert_eq!(expected[0].fingerprint, fingerprint(&other, "ed25519"));
            assert_eq!(expected[0].line, 2);
            assert_eq!(*got, fingerprint(&sshd, "ed25519"));
            assert!(
                error.to_string().contains(&expected[0].fingerprint)
                    && error.to_string().contains(got)
            );
        }
        // Replaced only for the host that was named.
        let mut settings = sshd.settings_for(client);
        settings.accept_new.insert("another".to_owned());
        assert!(sshd.link_with(settings.clone(), &[]).await.is_err());
        settings.accept_new.insert("node1".to_owned());
        assert!(sshd.link_with(settings, &[]).await.is_ok());
        let text = std::fs::read_to_string(sshd.known_hosts()).unwrap();
        assert_eq!(
            text,
            format!("# mine\n{} {}\n", sshd.name(), sshd.host_key("ed25519"))
        );
        assert!(sshd.link_with(sshd.settings_for(client), &[]).await.is_ok());
    }
}

#[tokio::test]
async fn a_pinned_key_is_the_only_one_also_where_keys_are_not_checked() {
    for client in CLIENTS {
        let (sshd, other) = (TestSshd::usual(), TestSshd::usual());
        let mut settings = sshd.settings_for(client);
        settings.host_key_policy = Some(HostKeyPolicy::Off);
        let vars = [("ansible_ssh_common_args", "-o UserKnownHostsFile=/dev/null")];
        let target = sshd.target(&vars, &settings).unwrap();
        let pool = ConnectionPool::new(settings);
        let link = pool.link(&target).await.unwrap();
        pool.pin_host_key(&target, &fingerprint(&other, "ed25519"))
            .await;
        let error = link.connect().await.unwrap_err();
        assert!(error.to_string().contains("different host key"), "{error}");
        pool.pin_host_key(&target, &fingerprint(&sshd, "ed25519"))
            .await;
        assert_eq!(stdout(&link, "echo in").await, "in");
    }
}

#[tokio::test]
async fn revoked_keys_are_refused_whatever_else_holds() {
    for client in CLIENTS {
        let sshd = TestSshd::usual();
        let key = sshd.host_key("ed25519");
        sshd.set_known_hosts(&format!("{} {key}\n@revoked * {key}\n", sshd.name()));
        let mut settings = sshd.settings_for(client);
        settings.accept_new.insert("node1".to_owned());
        settings.host_key_policy = Some(HostKeyPolicy::Off);
        let error = sshd.link_with(settings, &[]).await.unwrap_err();
        assert!(
            matches!(error, LinkError::HostKeyRevoked { line: 2, .. }),
            "{error}"
        );
    }
}

/// `host_key_checking = False`, alone and with the arguments of kubespray's ansible.cfg.
#[tokio::test]
async fn without_checking_an_unknown_or_changed_key_is_accepted() {
    let (sshd, other) = (TestSshd::usual(), TestSshd::usual());
    let changed = format!("{} {}\n", sshd.name(), other.host_key("ed25519"));
    let kubespray =
        "-o ControlMaster=auto -o ConnectionAttempts=100 -o UserKnownHostsFile=/dev/null";
    for client in CLIENTS {
        for (known, args) in [("", ""), (changed.as_str(), ""), ("", kubespray)] {
            sshd.set_known_hosts(known);
            let mut settings = sshd.settings_for(client);
            settings.host_key_policy = Some(HostKeyPolicy::Off);
            let link = sshd
                .link_with(settings, &[("ansible_ssh_args", args)])
                .await;
            let link = link.unwrap_or_else(|error| panic!("{client:?}: {error}"));
            assert_eq!(link.exec("exit 3", None).await.unwrap().rc, 3);
        }
    }
}

#[tokio::test]
async fn the_key_of_port_22_does_not_contradict_another_port() {
    let (sshd, other) = (TestSshd::usual(), TestSshd::usual());
    sshd.set_known_hosts(&format!("127.0.0.1 {}\n", other.host_key("ed25519")));
    for client in CLIENTS {
        let error = sshd
            .link_with(sshd.settings_for(client), &[])
            .await
            .unwrap_err();
        assert!(
            matches!(error, LinkError::UnknownHostKey { .. }),
            "{client:?}: {error}"
        );
    }
}

/// Two of these clients have a HostKeyAlgorithms that begins with ECDSA.
#[tokio::test]
async fn a_scan_asks_for_the_type_of_key_that_is_known() {
    let sshd = TestSshd::start(&SshdConfig {
        host_keys: &["ed25519", "ecdsa"],
        ..SshdConfig::default()
    });
    for client in CLIENTS {
        let settings = sshd.settings_for(client);
        let target = sshd.target(&[], &settings).unwrap();
        let key = scan_host_key(&target, &ConnectionPool::new(settings))
            .await
            .unwrap();
        assert_eq!(key.verdict, HostKeyVerdict::Known, "{client:?}");
    }
}

#[tokio::test]
async fn hashed_names_patterns_aliases_and_several_files() {
    let sshd = TestSshd::usual();
    run(
        "ssh-keygen",
        &["-H", "-f", sshd.known_hosts().to_str().unwrap()],
    );
    assert!(
        std::fs::read_to_string(sshd.known_hosts())
            .unwrap()
            .starts_with("|1|")
    );
    assert!(sshd.link().await.is_ok());
    let key = sshd.host_key("ed25519");
    sshd.set_known_hosts(&format!("[127.0.0.?]:*,!other\t{key}\n"));
    assert!(sshd.link().await.is_ok());
    sshd.set_known_hosts("");
    let second = sshd.path().join("second");
    std::fs::write(&second, format!("my-alias {key}\n")).unwrap();
    let args = format!(
        "-o HostKeyAlias=my-alias -o 'UserKnownHostsFile={} {}'",
        sshd.known_hosts().display(),
        second.display()
    );
    assert!(
        sshd.link_with(sshd.settings(), &[("ansible_ssh_common_args", &args)])
            .await
            .is_ok()
    );
}

#[tokio::test]
async fn a_host_is_asked_for_the_key_that_is_known() {
    let sshd = TestSshd::start(&SshdConfig {
        host_keys: &["ed25519", "ecdsa", "rsa"],
        ..SshdConfig::default()
    });
    for kind in ["rsa", "ecdsa", "ed25519"] {
        sshd.set_known_hosts(&format!("{} {}\n", sshd.name(), sshd.host_key(kind)));
        assert!(sshd.link().await.is_ok(), "known by {kind}");
    }
    let only_rsa = TestSshd::start(&SshdConfig {
        host_keys: &["rsa"],
        ..SshdConfig::default()
    });
    only_rsa.set_known_hosts(&format!(
        "{} {}\n",
        only_rsa.name(),
        sshd.host_key("ed25519")
    ));
    let error = only_rsa.link().await.unwrap_err();
    assert!(matches!(error, LinkError::HostKeyChanged { .. }), "{error}");
    let args = "-o HostKeyAlgorithms=ssh-ed25519";
    let error = only_rsa
        .link_with(only_rsa.settings(), &[("ansible_ssh_common_args", args)])
        .await
        .unwrap_err();
    assert!(
        matches!(error, LinkError::NoCommonAlgorithm { .. }),
        "{error}"
    );
}

/// In FIPS mode a host has only some of them.
#[tokio::test]
async fn key_exchanges() {
    let sshd = TestSshd::usual();
    for name in [
        "curve25519-sha256",
        "ecdh-sha2-nistp256",
        "ecdh-sha2-nistp384",
        "ecdh-sha2-nistp521",
        "diffie-hellman-group-exchange-sha256",
        "diffie-hellman-group14-sha256",
    ] {
        let args = format!("-o KexAlgorithms={name}");
        let vars = [("ansible_ssh_common_args", args.as_str())];
        let mut settings = sshd.settings();
        // Large groups, computed by a program that isn't optimised, on a machine that tests much else.
        settings.connect_timeout = std::time::Duration::from_secs(60);
        let link = sshd.link_with(settings, &vars).await;
        link.unwrap_or_else(|error| panic!("{name}: {error}"));
    }
}

#[tokio::test]
async fn host_certificates() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let authority = keygen(&folder.path().join("ca"), &["-t", "ed25519"]);
    let host = keygen(&folder.path().join("host"), &["-t", "ed25519"]);
    let ca = std::fs::read_to_string(authority.with_extension("pub")).unwrap();
    for (principal, validity, accepted) in [
        ("127.0.0.1", "-1h:+1h", true),
        ("other", "-1h:+1h", false),
        ("127.0.0.1", "-2h:-1h", false),
    ] {
        let sign = [
            "-q",
            "-s",
            authority.to_str().unwrap(),
            "-I",
            "id",
            "-h",
            "-n",
            principal,
            "-V",
            validity,
        ];
        let public = host.with_extension("pub");
        run(
            "ssh-keygen",
            &[&sign[..], &[public.to_str().unwrap()]].concat(),
        );
        let lines = format!("HostKey {0}\nHostCertificate {0}-cert.pub", host.display());
        let sshd = TestSshd::start(&SshdConfig {
            lines: &lines,
            ..SshdConfig::default()
        });
        sshd.set_known_hosts(&format!("@cert-authority [127.0.0.1]:* {ca}"));
        match sshd.link().await {
            Ok(_) => assert!(accepted, "{principal} {validity}"),
            Err(error) => {
                assert!(
                    matches!(error, LinkError::HostCertificate { .. }),
                    "{error}"
                );
                assert!(!accepted, "{error}");
            }
        }
    }
}

#[tokio::test]
async fn a_key_can_be_seen_without_being_trusted_and_then_replaced() {
    for client in CLIENTS {
        let (sshd, other) = (TestSshd::usual(), TestSshd::usual());
        sshd.set_known_hosts(&format!("{} {}\n", sshd.name(), other.host_key("ed25519")));
        let settings = sshd.settings_for(client);
        let target = sshd.target(&[], &settings).unwrap();
        let pool = ConnectionPool::new(settings);
        let key = scan_host_key(&target, &pool).await.unwrap();
        assert_eq!(key.fingerprint, fingerprint(&sshd, "ed25519"));
        assert!(matches!(key.verdict, HostKeyVerdict::Changed(_)));
        assert!(
            pool.link(&target).await.is_err(),
            "seeing it has changed nothing"
        );
        replace_known_host(&target, &key).unwrap();
        let link = pool.link(&target).await.unwrap();
        assert_eq!(stdout(&link, "echo in").await, "in");
        assert_eq!(
            scan_host_key(&target, &pool).await.unwrap().verdict,
            HostKeyVerdict::Known
        );
    }
}
