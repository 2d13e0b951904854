//! Runs modules and scripts on one host, as root.

use crate::etcd::etcd_instance::EtcdClusterKind;
use crate::host_access::HostAccess;
use crate::machine::MachineModel;
use base64::Engine as _;
use futures::future::BoxFuture;
use indexmap::IndexMap;
use kopsrun_connection::{BlobContent, HostLink, HostTunnel, LinkError};
use kopsrun_safe_types::secret::Secret;
use serde_json::{Map, Value, json};
use sha1::{Digest, Sha1};
use std::collections::BTreeMap;
use std::io::{self, Read as _};
use std::path::Path;
use std::sync::Arc;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::sync::OnceCell;
use tracing::Instrument;

/// A request to a host failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RemoteHostError {
    pub message: String,
    pub hints: Vec<String>,
}

impl RemoteHostError {
    /// Returns the error output of a failed script or command, or else the whole message.
    #[must_use]
    pub fn program_output(&self) -> &str {
        let parts = self.message.split_once("non-zero return code: ");
        parts.map_or(&self.message, |parts| parts.1)
    }
}

impl From<LinkError> for RemoteHostError {
    fn from(error: LinkError) -> Self {
        Self {
            hints: error.advice(),
            message: error.to_string(),
        }
    }
}

/// Keeps the advice of a connection failure that came through [`HostAccess`].
impl From<io::Error> for RemoteHostError {
    fn from(error: io::Error) -> Self {
        match error.downcast::<LinkError>() {
            Ok(error) => error.into(),
            Err(error) => Self::new(error.to_string()),
        }
    }
}

impl RemoteHostError {
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            hints: Vec::new(),
        }
    }
}

impl AsRef<str> for RemoteHostError {
    fn as_ref(&self) -> &str {
        &self.message
    }
}

/// Quotes a value for a POSIX shell.
pub fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// A callback that gets a host's name and a sentence about a change on that host. The sentence has
/// paths and names, never content.
pub type ChangeObserver = dyn Fn(&str, String) + Send + Sync;

/// A connection to one host, on which tasks run as root.
#[derive(Clone)]
pub struct RemoteHost {
    pub name: String,
    pub link: HostLink,
    pub escalate: Option<host::BecomeUser>,
    pub etcd_cluster: EtcdClusterKind,
    /// The cache for the machine model. If it is `None`, the model is read from the host each time,
    /// as every change requires.
    pub model_cache: Option<Arc<OnceCell<MachineModel>>>,
    /// The callback for every change to a file, unit or process that a method of this type makes.
    pub on_change: Option<Arc<ChangeObserver>>,
}

/// The result of `stat` for a path. Links are followed.
#[derive(Debug, Clone, Copy, PartialEq, serde::Deserialize)]
pub struct FileStatus {
    /// The size in bytes.
    pub size: u64,
    /// The modification time, in seconds since 1970.
    pub mtime: f64,
    /// The time of the last change of its content or its attributes. A copy can't preserve it.
    pub ctime: f64,
    pub isdir: bool,
    pub executable: bool,
}

/// The result of [`RemoteHost::query`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProgramAnswer {
    /// True if the exit code is 0.
    pub is_success: bool,
    /// The standard output, without the last line break.
    pub output: String,
}

impl RemoteHost {
    /// Returns a task for this host, to be run as root.
    pub fn task(&self, module: &str, args: Value) -> host::ModuleTask {
        host::ModuleTask {
            module: module.to_owned(),
            args: match args {
                Value::Object(args) => args,
                _ => Map::new(),
            },
            escalate: self.escalate.clone(),
            system_path: true,
            ..host::ModuleTask::default()
        }
    }

    /// Runs a task, and returns its outcome.
    ///
    /// # Errors
    /// The host is unreachable, or the module fails.
    pub async fn run(
        &self,
        task: host::ModuleTask,
        blobs: IndexMap<String, BlobContent>,
    ) -> Result<host::ModuleOutcome, RemoteHostError> {
        let what = task.module.clone();
        let outcome = self.call(task, blobs).await?;
        if outcome.failed {
            return Err(self.module_error(&what, &outcome));
        }
        Ok(outcome)
    }

    /// Runs a task, and writes what it streams to `into`.
    ///
    /// # Errors
    /// The host is unreachable, the module fails, or `into` can't be written.
    pub async fn fetch(
        &self,
        task: host::ModuleTask,
        into: &mut (dyn AsyncWrite + Send + Unpin),
    ) -> Result<(), RemoteHostError> {
        let module = task.module.clone();
        let outcome = self.link.fetch(task, into).await?;
        if outcome.failed {
            return Err(self.module_error(&module, &outcome));
        }
        Ok(into.flush().await?)
    }

    async fn call(
        &self,
        task: host::ModuleTask,
        blobs: IndexMap<String, BlobContent>,
    ) -> Result<host::ModuleOutcome, LinkError> {
        // The span omits the arguments, which may hold secrets.
        let span = tracing::debug_span!("call", host = self.name, module = task.module);
        // This future is boxed because it is nested in all others, and rustc limits their depth.
        Box::pin(self.link.run(task, blobs).instrument(span)).await
    }

    /// Returns the error for a module that failed.
    pub fn module_error(&self, module: &str, outcome: &host::ModuleOutcome) -> RemoteHostError {
        let text = |key: &str| {
            let value = outcome.data.get(key).and_then(Value::as_str);
            value.unwrap_or_default().trim()
        };
        let message = [text("msg"), text("stderr")]
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>()
            .join(": ");
        RemoteHostError {
            message: format!("{}: {module}: {message}", self.name),
            hints: Vec::new(),
        }
    }

    pub(crate) fn report_change(&self, change: String) {
        if let Some(observer) = &self.on_change {
            observer(&self.name, change);
        }
    }

    /// Runs a read-only shell script, and returns its output. A script that changes the host
    /// belongs in a role.
    ///
    /// # Errors
    /// The host is unreachable, or the script fails. Output of more than 16 MiB or 200,000 lines is an error too, because callers build
    /// lists from it.
    pub async fn script(&self, script: &str) -> Result<String, RemoteHostError> {
        self.script_with(&BTreeMap::new(), script).await
    }

    /// Like [`Self::script`], with more environment variables. Unlike the script, they appear in no
    /// command line.
    ///
    /// # Errors
    /// As [`Self::script`].
    pub async fn script_with(
        &self,
        environment: &BTreeMap<String, String>,
        script: &str,
    ) -> Result<String, RemoteHostError> {
        let mut task = self.task("shell", json!({ "_raw_params": script }));
        task.environment.clone_from(environment);
        self.read_output(task).await
    }

    /// Like [`Self::script`], but runs one program without a shell, so no argument needs quotes.
    ///
    /// # Errors
    /// As [`Self::script`].
    pub async fn command(&self, argv: &[&str]) -> Result<String, RemoteHostError> {
        let args = json!({ "argv": argv, "expand_argument_vars": false });
        self.read_output(self.task("command", args)).await
    }

    /// Runs a program whose exit code is an answer, such as `grep -q`. A program that isn't
    /// installed counts as failed, with empty output.
    ///
    /// # Errors
    /// The host is unreachable, the program can't be run as root, or it prints too much.
    pub async fn query(&self, argv: &[&str]) -> Result<ProgramAnswer, RemoteHostError> {
        let args = json!({ "argv": argv, "expand_argument_vars": false });
        let outcome = self
            .call(self.task("command", args), IndexMap::new())
            .await?;
        if !outcome.data.contains_key("rc") {
            return Err(self.module_error("command", &outcome));
        }
        Ok(ProgramAnswer {
            is_success: !outcome.failed,
            output: self.take_output(&outcome)?,
        })
    }

    async fn read_output(&self, task: host::ModuleTask) -> Result<String, RemoteHostError> {
        self.take_output(&self.run(task, IndexMap::new()).await?)
    }

    fn take_output(&self, outcome: &host::ModuleOutcome) -> Result<String, RemoteHostError> {
        let output = outcome.data.get("stdout").and_then(Value::as_str);
        let output = output.unwrap_or_default();
        if output.len() > 16 << 20 || output.lines().nth(200_000).is_some() {
            return Err(RemoteHostError {
                message: format!("{}: the output of a script is too long", self.name),
                hints: Vec::new(),
            });
        }
        Ok(output.to_owned())
    }

    /// Returns the status of a file, or `None` if it doesn't exist.
    ///
    /// # Errors
    /// The host is unreachable, or the path can't be looked up.
    pub async fn stat(&self, path: &str) -> Result<Option<FileStatus>, RemoteHostError> {
        let args = json!({ "path": path, "follow": true, "get_checksum": false, "get_mime": false, "get_attributes": false });
        let mut outcome = self.run(self.task("stat", args), IndexMap::new()).await?;
        let stat = outcome.data.remove("stat").unwrap_or_default();
        if stat["exists"] == false {
            return Ok(None);
        }
        serde_json::from_value(stat).map(Some).map_err(|_| {
            RemoteHostError::new(format!(
                "{}: its answer about {path} can't be read",
                self.name
            ))
        })
    }

    /// Creates directories as `mkdir -p -m MODE` does: those that exist stay as they are.
    ///
    /// # Errors
    /// The host is unreachable, or a directory can't be made.
    pub async fn make_directories(
        &self,
        paths: &[&str],
        mode: &str,
    ) -> Result<(), RemoteHostError> {
        if !paths.is_empty() {
            self.command(&[&["mkdir", "-p", "-m", mode, "--"], paths].concat())
                .await?;
            self.report_change(format!("Create {}", paths.join(", ")));
        }
        Ok(())
    }

    /// Removes a file, or a directory with its contents. A missing path is no error.
    ///
    /// # Errors
    /// The host is unreachable, or it can't be removed.
    pub async fn remove(&self, path: &str) -> Result<(), RemoteHostError> {
        let task = self.task("file", json!({ "path": path, "state": "absent" }));
        if self.run(task, IndexMap::new()).await?.changed {
            self.report_change(format!("Remove {path}"));
        }
        Ok(())
    }

    /// Streams a file from the controller to `path` on the host.
    ///
    /// # Errors
    /// `from` can't be read, the host is unreachable, or `path` can't be written.
    pub async fn send(&self, path: &str, from: &Path, mode: &str) -> Result<(), RemoteHostError> {
        let failed = |error: io::Error| RemoteHostError {
            message: format!("{}: {error}", from.display()),
            hints: Vec::new(),
        };

        let file = from.to_owned();
        let mut sum = Sha1::new();
        let read = move || {
            let mut file = std::fs::File::open(file)?;
            let mut piece = vec![0; 1 << 18];
            let mut size = 0;
            loop {
                match file.read(&mut piece)? {
                    0 => return Ok::<_, io::Error>((size, sum.finalize())),
                    count => {
                        sum.update(&piece[..count]);
                        size += count as u64;
                    }
                }
            }
        };
        let read = tokio::task::spawn_blocking(read).await;
        let (size, sum) = read.map_err(io::Error::other).flatten().map_err(failed)?;

        let mut task = self.task("copy", json!({ "dest": path, "mode": mode }));
        task.blobs = vec![host::BlobRef {
            name: "content".to_owned(),
            sha1: hex::encode(sum),
            size,
            inline: None,
        }];
        let blobs = IndexMap::from([("content".to_owned(), BlobContent::File(from.to_owned()))]);
        if self.run(task, blobs).await?.changed {
            self.report_change(format!("Write {path}"));
        }
        Ok(())
    }

    /// Pipes the output of `script` on this host into `target_script` on `target`, like
    /// `ssh self script | ssh target target_script`. `what` names what is copied. `count` gets the
    /// length of each piece, in bytes.
    ///
    /// # Errors
    /// A script fails, or a connection is lost. The second script must notice a stream that ends early.
    pub async fn pipe_to(
        &self,
        what: &str,
        script: &str,
        target: &Self,
        target_script: &str,
        count: impl Fn(u64) + Send + Sync,
    ) -> Result<(), RemoteHostError> {
        let (writer, reader) = tokio::io::duplex(1 << 20);
        let send = async {
            let mut writer = tokio_util::io::InspectWriter::new(writer, |piece: &[u8]| {
                count(piece.len() as u64);
            });
            let task = self.task("_pipe", json!({ "script": script, "receives": false }));
            self.link.fetch(task, &mut writer).await
        };
        let task = target.task(
            "_pipe",
            json!({ "script": target_script, "receives": true }),
        );
        let (sent, received) = tokio::join!(send, target.link.feed_task(task, reader));

        // If the receiver has stopped reading, its error gives the reason, not the sender's.
        let sent =
            Some((self, sent)).filter(|(_, sent)| !matches!(sent, Err(LinkError::Content { .. })));
        for (host, outcome) in sent.into_iter().chain([(target, received)]) {
            let outcome = outcome?;
            if outcome.failed {
                return Err(host.module_error("copy", &outcome));
            }
        }
        target.report_change(format!("Copy {what} from {}", self.name));
        Ok(())
    }

    /// Runs `script` with the controller's file `from` as its input, like `ssh self script <from`.
    /// `what` names what the script does.
    ///
    /// # Errors
    /// `from` can't be read, the host is unreachable, or the script fails. It must notice a stream that ends early.
    pub async fn pipe_from(
        &self,
        what: &str,
        from: &Path,
        script: &str,
    ) -> Result<(), RemoteHostError> {
        let mut file = tokio::fs::File::open(from).await?;
        let (mut writer, reader) = tokio::io::duplex(1 << 20);
        let send = async move { tokio::io::copy(&mut file, &mut writer).await };
        let task = self.task("_pipe", json!({ "script": script, "receives": true }));
        let (_, received) = tokio::join!(send, self.link.feed_task(task, reader));

        let outcome = received?;
        if outcome.failed {
            return Err(self.module_error("copy", &outcome));
        }
        self.report_change(what.to_owned());
        Ok(())
    }

    /// Gives a file this content, mode, owner and group. Returns true if that changed the file.
    ///
    /// # Errors
    /// The host is unreachable, or the file can't be written.
    pub async fn write(
        &self,
        path: &str,
        content: &[u8],
        rights: [&str; 3],
    ) -> Result<bool, RemoteHostError> {
        let (task, blobs) = self.prepare_copy(path, content, rights);
        let is_changed = self.run(task, blobs).await?.changed;
        if is_changed {
            self.report_change(format!("Write {path}"));
        }
        Ok(is_changed)
    }

    /// Returns true if [`Self::write`] would change the file. It changes nothing.
    ///
    /// # Errors
    /// The host is unreachable, or the file can't be compared.
    pub async fn would_change_file(
        &self,
        path: &str,
        content: &[u8],
        rights: [&str; 3],
    ) -> Result<bool, RemoteHostError> {
        let (mut task, blobs) = self.prepare_copy(path, content, rights);
        task.check = true;
        Ok(self.run(task, blobs).await?.changed)
    }

    /// Returns the task that writes a file, and the content that is sent with it.
    fn prepare_copy(
        &self,
        path: &str,
        content: &[u8],
        [mode, owner, group]: [&str; 3],
    ) -> (host::ModuleTask, IndexMap<String, BlobContent>) {
        let args = json!({ "dest": path, "mode": mode, "owner": owner, "group": group });
        let mut task = self.task("copy", args);
        task.blobs = vec![host::BlobRef {
            name: "content".to_owned(),
            sha1: hex::encode(Sha1::digest(content)),
            size: content.len() as u64,
            inline: None,
        }];
        let blobs = IndexMap::from([("content".to_owned(), BlobContent::Bytes(content.into()))]);
        (task, blobs)
    }
}

impl HostAccess for RemoteHost {
    fn host(&self) -> &str {
        &self.name
    }

    fn etcd_cluster(&self) -> EtcdClusterKind {
        self.etcd_cluster
    }

    fn model_cache(&self) -> Option<&OnceCell<MachineModel>> {
        self.model_cache.as_deref()
    }

    fn api_server_address(&self) -> BoxFuture<'_, io::Result<Option<(String, u16)>>> {
        Box::pin(async { Ok(MachineModel::read(self).await?.api_server_address()) })
    }

    fn read<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<Option<Secret<Vec<u8>>>>> {
        Box::pin(async move {
            let outcome = self
                .call(self.task("slurp", json!({ "src": path })), IndexMap::new())
                .await
                .map_err(io::Error::other)?;
            if outcome.failed {
                let message = outcome
                    .data
                    .get("msg")
                    .and_then(Value::as_str)
                    .unwrap_or_default();
                let missing = ["not found", "No such file", "no such file"];
                if missing.iter().any(|words| message.contains(words)) {
                    return Ok(None);
                }
                return Err(io::Error::other(format!("{path}: {message}")));
            }

            let content = outcome
                .data
                .get("content")
                .and_then(Value::as_str)
                .unwrap_or_default();
            base64::engine::general_purpose::STANDARD
                .decode(content)
                .map(|bytes| Some(Secret::new(bytes)))
                .map_err(io::Error::other)
        })
    }

    fn inspect(&self, args: Value) -> BoxFuture<'_, io::Result<Option<host::ModuleOutcome>>> {
        Box::pin(async move {
            let outcome = self
                .call(self.task("_inspect", args), IndexMap::new())
                .await;
            outcome.map(Some).map_err(io::Error::other)
        })
    }

    fn connect_port<'a>(
        &'a self,
        address: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<HostTunnel>> {
        Box::pin(async move {
            self.link
                .tunnel(address, port)
                .await
                .map_err(io::Error::other)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn single_quote_is_escaped() {
        assert_eq!(quote("a'b"), r"'a'\''b'");
    }
}
