//! A server of S3 with TLS, users and policies (SeaweedFS, which `make setup` installs; see `buckets.py`), and a network before it that can be slow or break.

use crate::oracle;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use serde_json::Value;
use std::ffi::OsString;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

pub struct BucketServer {
    child: Child,
    dir: tempfile::TempDir,
    python: PathBuf,
    port: u16,
    /// The port that plays AWS's services for logins.
    logins_port: u16,
}

impl BucketServer {
    /// With the buckets `sets` and `locked`, and the users `owner` and `writer`, who may remove nothing.
    pub fn start() -> Self {
        Self::start_with(&|program| Command::new(program))
    }

    /// The same in another network: `launch` runs a program there.
    pub fn start_with(launch: &dyn Fn(&Path) -> Command) -> Self {
        let python = oracle::python_with(include_str!("requirements.txt"));
        let dir = tempfile::tempdir().expect("a directory");
        certificate(dir.path());
        let log = dir.path().join("log");
        let mut child = launch(&python)
            .arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cli/stores/buckets.py"))
            .current_dir(dir.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(fs::File::create(&log).expect("a file"))
            .spawn()
            .expect("python");

        let mut ports = String::new();
        let mut output = BufReader::new(child.stdout.take().expect("a pipe"));
        output.read_line(&mut ports).expect("read");
        let mut ports = ports.split_whitespace().flat_map(str::parse);
        let mut next_port = || {
            let port = ports.next();
            port.unwrap_or_else(|| {
                panic!("no server: {}", fs::read_to_string(&log).expect("a log"))
            })
        };
        Self {
            child,
            dir,
            python,
            port: next_port(),
            logins_port: next_port(),
        }
    }

    pub fn url(&self, port: u16) -> String {
        format!("https://localhost:{port}")
    }

    /// The name of a store, as this user sees it.
    pub fn store(&self, place: &str, user: &str) -> String {
        self.behind(self.port, place, user)
    }

    /// The same through a port that leads to the server.
    pub fn behind(&self, port: u16, place: &str, user: &str) -> String {
        format!(
            "s3://{place}?region=eu-1&profile={user}&endpoint={}",
            self.url(port)
        )
    }

    /// The variables with which kopsrun trusts the server and finds its users. What is meant for AWS comes to the server too.
    pub fn environment(&self) -> Vec<(&'static str, OsString)> {
        let logins = OsString::from(format!("http://127.0.0.1:{}", self.logins_port));
        vec![
            ("HTTP_PROXY", logins.clone()),
            ("HTTPS_PROXY", logins.clone()),
            ("NO_PROXY", "localhost,127.0.0.1".into()),
            ("AWS_METADATA_ENDPOINT", logins.clone()),
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", logins),
            ("AWS_CA_BUNDLE", self.authority().into()),
            ("AWS_SHARED_CREDENTIALS_FILE", self.credentials().into()),
        ]
    }

    pub fn authority(&self) -> PathBuf {
        self.dir.path().join("ca.pem")
    }

    pub fn credentials(&self) -> PathBuf {
        self.dir.path().join("credentials")
    }

    /// What the server itself says, to a program that isn't ours.
    pub fn ask(&self, method: &str, arguments: Value) -> Value {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cli/stores/ask.py");
        let answer = Command::new(&self.python)
            .arg(script)
            .arg(self.url(self.port))
            .arg(self.authority())
            .args(["owner", method, &arguments.to_string()])
            .env("AWS_SHARED_CREDENTIALS_FILE", self.credentials())
            .output()
            .expect("python");
        assert!(answer.status.success(), "{method}: {answer:?}");
        serde_json::from_slice(&answer.stdout).expect("JSON")
    }

    /// Names of all objects of a bucket.
    pub fn objects(&self, bucket: &str) -> Vec<String> {
        let answer = self.ask("list_objects_v2", serde_json::json!({ "Bucket": bucket }));
        let all = answer["Contents"].as_array().into_iter().flatten();
        all.filter_map(|object| object["Key"].as_str().map(str::to_owned))
            .collect()
    }

    /// A way to the server on which each of the first `breaks` connections ends after `after` bytes from the client, and
    /// all are as slow as `pause` after each piece makes them.
    pub fn network(&self, breaks: usize, after: usize, pause: Duration) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let (to, left) = (self.port, Arc::new(AtomicUsize::new(breaks)));
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let Ok(server) = TcpStream::connect(("127.0.0.1", to)) else {
                    continue;
                };
                let breaks = left
                    .try_update(Ordering::SeqCst, Ordering::SeqCst, |n| n.checked_sub(1))
                    .is_ok();
                let limit = if breaks { after } else { usize::MAX };
                let (up, down) = (client.try_clone(), server.try_clone());
                let (up, down) = (up.expect("a socket"), down.expect("a socket"));
                std::thread::spawn(move || pass(up, server, limit, pause));
                std::thread::spawn(move || pass(down, client, usize::MAX, Duration::ZERO));
            }
        });
        port
    }
}

/// Passes bytes on until one side ends, or so many have passed; then both are cut.
fn pass(mut from: TcpStream, mut to: TcpStream, mut limit: usize, pause: Duration) {
    let mut buffer = vec![0; 1 << 16];
    while limit > 0
        && let Ok(count @ 1..) = from.read(&mut buffer)
        && to.write_all(&buffer[..count.min(limit)]).is_ok()
    {
        limit = limit.saturating_sub(count);
        std::thread::sleep(pause);
    }
    drop(from.shutdown(Shutdown::Both));
    drop(to.shutdown(Shutdown::Both));
}

impl Drop for BucketServer {
    fn drop(&mut self) {
        // This closes its input, and it then ends SeaweedFS.
        drop(self.child.wait());
    }
}

/// An authority, and a certificate of it for localhost and for the services that the server plays.
fn certificate(dir: &Path) {
    let authority = KeyPair::generate().expect("a key");
    let mut params = CertificateParams::new(Vec::new()).expect("no names");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    // Of the same name as its issuer, a certificate would pass for one that signed itself.
    let name = &mut params.distinguished_name;
    name.push(DnType::CommonName, "the tests' authority");
    let ca = params.self_signed(&authority).expect("signed");
    fs::write(dir.join("ca.pem"), ca.pem()).expect("written");
    let key = KeyPair::generate().expect("a key");
    let issuer = Issuer::new(params, authority);
    let names = [
        "localhost",
        "sts.eu-west-1.amazonaws.com",
        "portal.sso.eu-west-1.amazonaws.com",
    ];
    let leaf = CertificateParams::new(names.map(str::to_owned)).expect("a name");
    let leaf = leaf.signed_by(&key, &issuer).expect("signed");
    fs::write(dir.join("server.pem"), leaf.pem()).expect("written");
    fs::write(dir.join("server.key"), key.serialize_pem()).expect("written");
}
