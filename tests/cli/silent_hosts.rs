//! Hosts that are off: nothing answers the request for a TCP connection. Each costs a command one timeout, and none keeps it from ending.

use crate::wrong_inputs::{WrongInput, case};
use kopsrun::connection::{ConnectionPool, ConnectionSettings, ConnectionTarget, LinkError};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

/// A port at which the kernel drops each request, because the queue of connections is full.
struct SilentPort {
    port: u16,
    _listener: TcpListener,
    _queue: Vec<TcpStream>,
}

impl SilentPort {
    /// On every address of 127.0.0.0/8.
    fn open() -> Self {
        let listener = TcpListener::bind("0.0.0.0:0").expect("a port");
        rustix::net::listen(&listener, 0).expect("a shorter queue");
        let port = listener.local_addr().expect("an address").port();
        let address = ([127, 0, 0, 1], port).into();
        let connect = || TcpStream::connect_timeout(&address, Duration::from_millis(200)).ok();
        Self {
            port,
            _queue: std::iter::from_fn(connect).collect(),
            _listener: listener,
        }
    }

    /// The hosts h1 to h`count`. The first one has etcd and the control plane.
    fn make_cluster(&self, count: usize) -> WrongInput {
        let line = |n: usize| format!("h{n} ansible_host=127.1.{}.{}\n", n / 250, n % 250 + 1);
        let (hosts, port) = (String::from_iter((1..=count).map(line)), self.port);
        let groups = "[etcd]\nh1\n[kube_control_plane]\nh1\n";
        let text = format!("[kube_node]\n{hosts}{groups}[all:vars]\nansible_port={port}\n");
        case(&[("hosts.ini", &text)])
    }
}

#[test]
fn a_report_counts_them_and_keeps_to_a_chosen_timeout() {
    let port = SilentPort::open();
    let case = port.make_cluster(120);
    let doctor = case.kopsrun(&["doctor", "-i", "hosts.ini"]);
    doctor.says(2, &["120 hosts: no answer from the address within 1.5 s"]);
    assert!(doctor.text.lines().count() <= 60, "{}", doctor.text);
    let status = case.kopsrun(&["status", "-i", "hosts.ini", "--timeout", "2"]);
    status.says(2, &["within 2 s", "those of 119 workers were not read"]);
}

/// The timeout is longer than the dialogue's patience.
#[test]
fn one_signal_ends_the_wait_for_them() {
    let port = SilentPort::open();
    let case = port.make_cluster(2);
    for (command, line) in [
        ("doctor", "waiting for SSH"),
        ("replace-node h2 --plan", "waiting for SSH on h1"),
        ("recover --plan", "waiting for SSH on h1"),
        ("backup create --plain", "waiting for SSH on h1"),
    ] {
        let words = format!("kopsrun {command} -i hosts.ini --timeout 600");
        let shown = case.on_terminal(&[(line, "SIGTERM")], &Vec::from_iter(words.split(' ')));
        assert!(shown.contains("exit 99, 0 answers"), "{command}: {shown}");
    }
}

fn make_target(name: &str, options: &str, settings: &ConnectionSettings) -> ConnectionTarget {
    let get = |variable: &str| (variable == "ansible_ssh_common_args").then(|| options.to_owned());
    ConnectionTarget::resolve(name, &get, settings).expect("a target")
}

#[tokio::test]
async fn all_are_waited_for_at_once_although_only_one_may_log_in() {
    let port = SilentPort::open();
    let mut settings = ConnectionSettings::new("/nonexistent", "root");
    (settings.parallel, settings.connect_timeout) = (1, Duration::from_secs(600));
    let pool = ConnectionPool::new(settings.clone());
    let options = format!("-o Port={}", port.port);
    let links = Vec::from_iter(
        (1..=20)
            .map(|n| pool.lazy_link(&make_target(&format!("127.1.0.{n}"), &options, &settings))),
    );
    let attempts = futures::future::join_all(links.iter().map(|link| link.connect()));
    let silences = futures::future::join_all(links.iter().map(|link| link.wait_for_silence()));
    tokio::select! {
        ended = attempts => panic!("{ended:?}"),
        errors = silences => assert!(errors.iter().all(LinkError::is_down)),
    }
    let again = futures::FutureExt::now_or_never(links[0].wait_for_silence());
    assert_eq!(again, None, "its attempt was given up");
}

#[tokio::test]
async fn a_frozen_bastion_is_not_tried_for_each_host_behind_it() {
    let bastion = TcpListener::bind("127.0.0.1:0").expect("a port");
    let mut settings = ConnectionSettings::new("/nonexistent", "root");
    settings.connect_timeout = Duration::from_millis(500);
    let pool = ConnectionPool::new(settings.clone());
    let options = format!("-J {}", bastion.local_addr().expect("an address"));
    let targets =
        Vec::from_iter((1..=10).map(|n| make_target(&format!("h{n}"), &options, &settings)));
    let results = futures::future::join_all(targets.iter().map(|target| pool.link(target))).await;
    for (target, result) in targets.iter().zip(results) {
        let message = result.expect_err("no bastion").to_string();
        assert!(
            message.starts_with(&format!("{}: bastion ", target.name)),
            "{message}"
        );
        assert!(
            message.contains("no SSH banner") && !message.contains(": h1: "),
            "{message}"
        );
    }
    bastion.set_nonblocking(true).expect("a socket");
    assert_eq!(bastion.incoming().map_while(Result::ok).count(), 1);
}
