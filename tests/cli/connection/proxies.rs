//! Hosts behind a ProxyCommand, and what is said when a bastion fails.

use super::sshd::{RELAY, SshClientKind, TestSshd, free_port, stdout};
use kopsrun::connection::{ConnectionPool, LinkError, SharedRoute};
use std::time::{Duration, Instant};

/// A bastion and a host. The home directory is the host's, and both accept its key.
fn start_hosts() -> (TestSshd, TestSshd) {
    let (bastion, host) = (TestSshd::usual(), TestSshd::usual());
    bastion.authorize(&host.path().join("home/.ssh/id_ed25519.pub"));
    (bastion, host)
}

/// A ProxyCommand of the kind that kubespray writes.
fn forward_through(bastion: &TestSshd, host: &TestSshd, user: &str) -> String {
    format!(
        "ssh -F /dev/null -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null -W %h:%p -p {} {user}@localhost -4 -i {}",
        bastion.port,
        host.path().join("home/.ssh/id_ed25519").display()
    )
}

#[tokio::test]
async fn hosts_share_the_bastion_of_a_proxy_command() {
    let (bastion, host) = start_hosts();
    let args = format!(
        "-o ProxyCommand='{} '",
        forward_through(&bastion, &host, "root")
    );
    let settings = host.settings();
    let pool = ConnectionPool::new(settings.clone());
    for number in 0..3 {
        let mut target = host
            .target(&[("ansible_ssh_common_args", &args)], &settings)
            .unwrap();
        target.name = format!("node{number}");
        assert_eq!(
            stdout(&pool.link(&target).await.unwrap(), "echo in").await,
            "in"
        );
    }
    assert_eq!((bastion.sessions(), host.sessions()), (1, 3));
}

#[tokio::test]
async fn a_wrong_user_on_the_bastion_is_not_blamed_on_the_host() {
    let (bastion, host) = start_hosts();
    let forward = forward_through(&bastion, &host, "stranger");
    for (client, command) in [
        (SshClientKind::BuiltIn, forward.clone()),
        (SshClientKind::BuiltIn, format!("env {forward}")),
        (SshClientKind::Program, forward),
    ] {
        let args = format!("-o ProxyCommand='{command}'");
        let vars = [("ansible_ssh_common_args", args.as_str())];
        let link = host.link_with(host.settings_for(client), &vars).await;
        let error = link.unwrap_err();
        let text = format!("{error}\n{}", error.advice().join("\n"));
        assert!(
            text.starts_with("node1: bastion stranger@localhost: stranger could not"),
            "{text}"
        );
        assert!(
            text.contains("user on the bastion") && !text.contains("ansible_user"),
            "{text}"
        );
        assert!(!error.is_down());
    }
}

#[tokio::test]
async fn the_hint_for_the_key_of_a_bastion_works() {
    let (bastion, host) = start_hosts();
    host.set_config(&format!(
        "Host gate\n HostName 127.0.0.1\n Port {}\n",
        bastion.port
    ));
    let vars = [("ansible_ssh_common_args", "-J gate")];
    let mut settings = host.settings();
    let error = host.link_with(settings.clone(), &vars).await.unwrap_err();
    assert!(
        error
            .advice()
            .join(" ")
            .contains("--accept-new-host-key gate"),
        "{error}"
    );
    settings.accept_new.insert("gate".to_owned());
    host.link_with(settings, &vars).await.unwrap();
}

#[tokio::test]
async fn a_dead_host_is_down_but_a_missing_proxy_program_says_nothing_of_it() {
    let (bastion, host) = start_hosts();
    let port = free_port().to_string();
    let forward = format!("env {}", forward_through(&bastion, &host, "root"));
    for (client, command, is_down, words) in [
        (SshClientKind::BuiltIn, RELAY, true, "Connection refused"),
        (SshClientKind::BuiltIn, &forward, true, "Connection refused"),
        (SshClientKind::Program, &forward, true, "Connection refused"),
        (
            SshClientKind::BuiltIn,
            "no-such-relay --token=hunter2",
            false,
            "can't be started",
        ),
    ] {
        let args = format!("-o ProxyCommand='{command}'");
        let vars = [
            ("ansible_ssh_common_args", args.as_str()),
            ("ansible_port", &port),
        ];
        let error = host
            .link_with(host.settings_for(client), &vars)
            .await
            .unwrap_err();
        let text = error.to_string();
        assert!(text.contains(words) && !text.contains("hunter2"), "{text}");
        assert_eq!(error.is_down(), is_down, "{text}");
    }
}

#[tokio::test]
async fn a_proxy_that_hangs_is_ended_with_its_children() {
    let host = TestSshd::usual();
    let file = host.path().join("child");
    host.set_config(&format!(
        "ConnectTimeout 2\nProxyCommand sh -c 'sleep 600 & echo $! >{}; wait'\n",
        file.display()
    ));
    let error = host.link().await.unwrap_err();
    assert!(matches!(error, LinkError::Timeout { .. }), "{error}");

    let child = std::fs::read_to_string(file).unwrap();
    let begin = Instant::now();
    // A zombie has no command line.
    while std::fs::read(format!("/proc/{}/cmdline", child.trim()))
        .is_ok_and(|line| !line.is_empty())
    {
        assert!(begin.elapsed() < Duration::from_secs(60), "it still runs");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_bare_address_is_reached_by_the_route_of_an_alias() {
    let (bastion, host) = start_hosts();
    let forward = forward_through(&bastion, &host, "root");
    host.set_config(&format!(
        "Host first\n HostName 127.0.0.1\n User root\n ProxyCommand {forward}\n"
    ));
    let mut settings = host.settings();
    settings.local_user = "stranger".to_owned();

    let route = SharedRoute::resolve("first", "127.0.0.1", &settings).unwrap();
    let args = route.args.join(" ");
    let vars = [
        ("ansible_user", route.user.as_str()),
        ("ansible_ssh_common_args", &args),
    ];
    let _link = host.link_with(settings, &vars).await.unwrap();
    assert!(bastion.log().contains("Accepted publickey for root"));
}
