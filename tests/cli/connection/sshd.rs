//! Real sshd processes on loopback, each with its own port, keys and folder.

use kopsrun::connection::{
    AgentBinaries, AgentProgram, ConnectionPool, ConnectionSettings, ConnectionTarget, HostLink,
    LinkError, LocalAgent,
};
use serde_json::json;
use std::fs;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant, SystemTime};

pub const PASSWORD: &str = "correct horse";

/// One sshd and what a client needs for it.
pub struct TestSshd {
    child: Child,
    pub port: u16,
    pub folder: tempfile::TempDir,
}

/// The ways in which kopsrun reaches a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SshClientKind {
    BuiltIn,
    /// The built-in client, with Red Hat's settings and a ProxyCommand, and no ssh program.
    BehindProxy,
    Program,
}

pub const CLIENTS: [SshClientKind; 3] = [
    SshClientKind::BuiltIn,
    SshClientKind::BehindProxy,
    SshClientKind::Program,
];

/// A ProxyCommand that only carries bytes. Its second process outlives the first.
pub const RELAY: &str = r#"bash -c "exec 3<>/dev/tcp/%h/%p || exit; cat <&0 >&3 & exec cat <&3""#;

/// How it differs from the usual.
#[derive(Default)]
pub struct SshdConfig<'a> {
    /// Lines of sshd_config that come first.
    pub lines: &'a str,
    /// Types of host keys; default ed25519.
    pub host_keys: &'a [&'a str],
    /// Shell commands in the server's own mount namespace; `$D` is its folder.
    pub mounts: &'a str,
    pub port: Option<u16>,
}

pub fn run(program: &str, args: &[&str]) -> String {
    let output = Command::new(program)
        .args(args)
        .output()
        .unwrap_or_else(|e| panic!("{program}: {e}"));
    assert!(
        output.status.success(),
        "{program} {args:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

pub fn keygen(file: &Path, args: &[&str]) -> PathBuf {
    let mut all = vec!["-q", "-f", file.to_str().unwrap()];
    all.extend(args);
    if !args.contains(&"-N") {
        all.extend(["-N", ""]);
    }
    run("ssh-keygen", &all);
    file.to_owned()
}

impl TestSshd {
    pub fn start(config: &SshdConfig<'_>) -> Self {
        let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let dir = folder.path();
        fs::create_dir_all("/run/sshd").unwrap();
        fs::create_dir_all(dir.join("home/.ssh")).unwrap();
        fs::create_dir(dir.join("cache")).unwrap();
        keygen(&dir.join("home/.ssh/id_ed25519"), &["-t", "ed25519"]);
        fs::copy(
            dir.join("home/.ssh/id_ed25519.pub"),
            dir.join("authorized_keys"),
        )
        .unwrap();
        let mut text = format!("{}\n", config.lines);
        for kind in if config.host_keys.is_empty() {
            &["ed25519"]
        } else {
            config.host_keys
        } {
            let key = keygen(&dir.join(format!("host_{kind}")), &["-t", kind]);
            text.push_str(&format!("HostKey {}\n", key.display()));
        }
        let port = config.port.unwrap_or_else(free_port);
        let d = dir.display();
        text.push_str(&format!(
            "Port {port}\nListenAddress 127.0.0.1\nPidFile none\nUsePAM no\nStrictModes no\nUseDNS no\n\
             AuthorizedKeysFile {d}/authorized_keys\nPermitRootLogin yes\nPasswordAuthentication no\n\
             KbdInteractiveAuthentication no\nMaxStartups 100\nLogLevel VERBOSE\n\
             SetEnv XDG_CACHE_HOME={d}/cache\n"
        ));
        fs::write(dir.join("sshd_config"), text).unwrap();
        // Tests mount over /tmp and /var/tmp, where the checkout or CARGO_TARGET_DIR may be. The working directory stays reachable.
        let script = format!(
            "D={d}; cd $D; mount --make-rprivate /; {}
             [ -e $D ] || {{ mkdir -p $D; mount --no-canonicalize --rbind . $D; }}
             exec /usr/sbin/sshd -D -e -f $D/sshd_config",
            config.mounts
        );
        let log = fs::File::create(dir.join("log")).unwrap();
        let child = Command::new("unshare")
            .args(["-m", "sh", "-e", "-c", &script])
            .stdin(Stdio::null())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        let mut sshd = Self {
            child,
            port,
            folder,
        };
        sshd.wait();
        sshd.know(&format!("[127.0.0.1]:{port}"));
        sshd
    }

    pub fn usual() -> Self {
        Self::start(&SshdConfig::default())
    }

    fn wait(&mut self) {
        let end = Instant::now() + Duration::from_secs(60);
        while TcpStream::connect(("127.0.0.1", self.port)).is_err() {
            let runs = self.child.try_wait().unwrap().is_none();
            assert!(runs && Instant::now() < end, "no sshd: {}", self.log());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.path().join("log")).unwrap_or_default()
    }

    pub fn known_hosts(&self) -> PathBuf {
        self.path().join("home/.ssh/known_hosts")
    }

    /// The public host key of a type, as in a file of known hosts.
    pub fn host_key(&self, kind: &str) -> String {
        let text = fs::read_to_string(self.path().join(format!("host_{kind}.pub"))).unwrap();
        text.split(' ').take(2).collect::<Vec<_>>().join(" ")
    }

    pub fn name(&self) -> String {
        format!("[127.0.0.1]:{}", self.port)
    }

    /// Writes the host's ed25519 key down under a name, and nothing else.
    fn know(&self, name: &str) {
        if self.path().join("host_ed25519.pub").exists() {
            self.set_known_hosts(&format!("{name} {}\n", self.host_key("ed25519")));
        }
    }

    pub fn set_known_hosts(&self, text: &str) {
        fs::write(self.known_hosts(), text).unwrap();
    }

    pub fn set_config(&self, text: &str) {
        fs::write(self.path().join("home/.ssh/config"), text).unwrap();
    }

    pub fn authorize(&self, public: &Path) {
        fs::copy(public, self.path().join("authorized_keys")).unwrap();
    }

    pub fn settings(&self) -> ConnectionSettings {
        let mut settings = ConnectionSettings::new(self.path().join("home"), "root");
        settings.system_ssh_config = self.path().join("none");
        settings.connect_timeout = Duration::from_secs(5);
        settings.agents = agents();
        settings.local_agent = Some(LocalAgent {
            program: agent_file(),
            args: Vec::new(),
        });
        settings
    }

    /// Settings that select `client`.
    pub fn settings_for(&self, client: SshClientKind) -> ConnectionSettings {
        let mut settings = self.settings();
        let text = match client {
            SshClientKind::BuiltIn => return settings,
            SshClientKind::BehindProxy => {
                settings.ssh_program = self.path().join("no-ssh");
                let stock = root().join("lab/controller_ssh_config");
                format!("ProxyCommand {RELAY}\nInclude \"{}\"\n", stock.display())
            }
            // ssh doesn't take its home directory from the environment. Only it can tell what `Match exec` sets.
            SshClientKind::Program => {
                format!(
                    "IdentityAgent none\nMatch exec true\n IdentityFile {}\n UserKnownHostsFile {}\n",
                    self.path().join("home/.ssh/id_ed25519").display(),
                    self.known_hosts().display()
                ) + " HostKeyAlgorithms ^ecdsa-sha2-nistp256\n"
            }
        };
        let file = self.path().join(format!("{client:?}.conf"));
        fs::write(&file, text).unwrap();
        settings.ssh_config = Some(file);
        settings
    }

    /// Ends the processes of all sessions, and not the server, as a crash would.
    pub fn kill_sessions(&self) {
        let children = run("pgrep", &["-P", &self.child.id().to_string()]);
        for child in children.lines() {
            run("kill", &["-9", child]);
        }
    }

    pub fn sessions(&self) -> usize {
        let output = Command::new("pgrep")
            .args(["-P", &self.child.id().to_string()])
            .output()
            .unwrap();
        String::from_utf8_lossy(&output.stdout).lines().count()
    }

    pub fn target(
        &self,
        vars: &[(&str, &str)],
        settings: &ConnectionSettings,
    ) -> Result<ConnectionTarget, LinkError> {
        let port = self.port.to_string();
        let get = |name: &str| {
            let given = vars
                .iter()
                .find(|(k, _)| *k == name)
                .map(|(_, v)| (*v).to_owned());
            given.or(match name {
                "ansible_host" => Some("127.0.0.1".to_owned()),
                "ansible_port" => Some(port.clone()),
                _ => None,
            })
        };
        ConnectionTarget::resolve("node1", &get, settings)
    }

    pub async fn link_with(
        &self,
        settings: ConnectionSettings,
        vars: &[(&str, &str)],
    ) -> Result<HostLink, LinkError> {
        let target = self.target(vars, &settings)?;
        ConnectionPool::new(settings).link(&target).await
    }

    pub async fn link(&self) -> Result<HostLink, LinkError> {
        self.link_with(self.settings(), &[]).await
    }
}

impl Drop for TestSshd {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprint_log(&self.log());
        }
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

#[allow(clippy::print_stderr)]
fn eprint_log(log: &str) {
    eprintln!("sshd said:\n{log}");
}

pub fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0")
        .unwrap()
        .local_addr()
        .unwrap()
        .port()
}

/// The agent as it travels to hosts.
pub fn packed_agent() -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT
        .get_or_init(|| {
            let packed = Path::new(env!("CARGO_TARGET_TMPDIR"))
                .with_file_name("agent/kopsrun-agent-x86_64.packed");
            if !is_new(&packed) {
                run(env!("CARGO"), &["run", "-q", "-p", "xtask", "--", "agent"]);
            }
            packed
        })
        .clone()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Made after the last change of what it is made of. To ask cargo takes each of a hundred tests a second, and where that builds anything,
/// programs change under the tests that run.
fn is_new(program: &Path) -> bool {
    fn newest(path: &Path) -> Option<SystemTime> {
        let own = fs::metadata(path).ok()?.modified().ok();
        let below = fs::read_dir(path).into_iter().flatten().flatten();
        below
            .filter_map(|entry| newest(&entry.path()))
            .chain(own)
            .max()
    }
    let sources = ["crates", "xtask", "Cargo.lock", "Cargo.toml"];
    let changed = sources.iter().filter_map(|part| newest(&root().join(part)));
    let made = fs::metadata(program).and_then(|meta| meta.modified());
    made.is_ok_and(|made| changed.max().is_some_and(|changed| changed < made))
}

/// The agent of this build.
pub fn agent_file() -> PathBuf {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    BUILT
        .get_or_init(|| {
            let folder = Path::new(env!("CARGO_BIN_EXE_kopsrun")).parent().unwrap();
            let agent = folder.join("kopsrun-agent");
            if !is_new(&agent) {
                // As `make test` does it: with any other selection all libraries would be built once more.
                run(env!("CARGO"), &["test", "-q", "--workspace", "--no-run"]);
            }
            agent
        })
        .clone()
}

pub fn agents() -> AgentBinaries {
    let mut agents = AgentBinaries::default();
    agents.add(run("uname", &["-m"]), AgentProgram::File(packed_agent()));
    agents
}

pub fn task(module: &str, args: &serde_json::Value) -> host::ModuleTask {
    host::ModuleTask {
        module: module.to_owned(),
        args: args.as_object().unwrap().clone(),
        ..host::ModuleTask::default()
    }
}

pub fn shell(line: &str) -> host::ModuleTask {
    task("shell", &json!({ "_raw_params": line }))
}

/// The standard output of a command that the agent runs.
pub async fn stdout(link: &HostLink, line: &str) -> String {
    let outcome = link.run(shell(line), ()).await.unwrap();
    assert!(!outcome.failed, "{outcome:?}");
    outcome.data["stdout"].as_str().unwrap().to_owned()
}
