//! The machine that downloads a bundle's content, into a directory that is removed afterwards.
//! The commands that it runs are in `download.sh`.

use super::image_name::ImageName;
use super::image_store::LOCAL_FLAG;
use super::refuse_platform;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_cluster::{RemoteHost, quote};
use kopsrun_facts::copy_binary::{self, SHA256};
use kopsrun_facts::platform::MachinePlatform;
use kopsrun_facts::proxy::ProxyEnvironment;
use kopsrun_safe_types::foreign::FileName;
use kopsrun_step_engine::OperationError;
use serde_json::Value as Json;
use std::fmt::Write as _;
use std::path::Path;

pub(super) struct ConnectedMachine {
    remote: RemoteHost,
    pub(super) platform: MachinePlatform,
    directory: String,
    /// Shell assignments that set the variables of `download.sh`.
    settings: String,
    proxy: ProxyEnvironment,
}

impl ConnectedMachine {
    /// Reads the machine's platform and creates the work directory. `minor` has the form `v1.35`.
    pub(super) async fn begin(
        remote: RemoteHost,
        proxy: ProxyEnvironment,
        repository: &str,
        minor: &str,
    ) -> Result<Self, OperationError> {
        let platform = MachinePlatform::read_from(&remote).await?;
        let platform = platform.ok_or_else(|| refuse_platform(&remote.name))?;
        let directory = remote
            .command(&["mktemp", "-d", "/var/tmp/kopsrun-bundle.XXXXXX"])
            .await?;
        // The directory must be readable by all, because apt downloads as another user.
        remote.command(&["chmod", "755", "--", &directory]).await?;

        let settings = format!(
            "work={} manager={} platform=linux/{} repository={} minor={minor}",
            quote(&directory),
            platform.format.manager(),
            platform.architecture,
            quote(repository.trim_end_matches('/')),
        );
        Ok(Self {
            remote,
            platform,
            directory,
            settings,
            proxy,
        })
    }

    pub(super) async fn remove_directory(&self) -> Result<(), OperationError> {
        self.call("remove_work").await.map(drop)
    }

    /// Runs `line`, which may call the functions of `download.sh`. Returns the printed lines.
    async fn call(&self, line: &str) -> Result<Vec<String>, OperationError> {
        let functions = include_str!("download.sh");
        let script = [&self.settings, SHA256, LOCAL_FLAG, functions, line].join("\n");
        let printed = self
            .remote
            .script_with(&self.proxy, &script)
            .await
            .map_err(|mut why| {
                why.message = why.message.replacen(" shell: non-zero return code:", "", 1);
                why
            })?;
        Ok(printed.lines().map(str::to_owned).collect())
    }

    pub(super) async fn list_versions(&self) -> Result<Vec<ReleaseVersion>, OperationError> {
        let lines = self.call("list_versions").await?;
        Ok(lines
            .iter()
            .filter_map(|line| ReleaseVersion::parse(line))
            .collect())
    }

    /// Downloads the packages, and returns the names of the files in `packages/`.
    pub(super) async fn download_packages(
        &self,
        version: ReleaseVersion,
        others: &[String],
    ) -> Result<Vec<FileName>, OperationError> {
        let others: Vec<String> = others.iter().map(|name| quote(name)).collect();
        let names = self
            .call(&format!("download_packages {version} {}", others.join(" ")))
            .await
            .map_err(explain_unknown_packages)?;
        Ok(names.iter().map(|name| FileName::made_of(name)).collect())
    }

    /// Lists the images that the downloaded kubeadm needs with this `ClusterConfiguration`.
    pub(super) async fn list_images(
        &self,
        configuration: &Json,
    ) -> Result<Vec<ImageName>, OperationError> {
        let text = quote(&configuration.to_string());
        let lines = self
            .call(&format!("printf %s {text} >kubeadm.yaml; list_images"))
            .await?;
        let names = lines.into_iter().map(ImageName::try_from);
        names.collect::<Result<_, _>>().map_err(OperationError::new)
    }

    /// Configures the registry mirrors for downloads. `mirrors` has the format of
    /// `containerd_registries_mirrors`. A mirror that doesn't answer is skipped.
    pub(super) async fn set_mirrors(&self, mirrors: &Json) -> Result<(), OperationError> {
        let mut script = "mkdir mirrors".to_owned();
        for registry in mirrors.as_array().into_iter().flatten() {
            let name = FileName::made_of(registry["prefix"].as_str().unwrap_or_default());
            let dir = quote(&format!("mirrors/{name}"));
            let text = quote(&hosts_toml(registry));
            write!(
                script,
                "; mkdir -p {dir}; printf %s {text} >{dir}/hosts.toml"
            )
            .ok();
        }
        self.call(&script).await.map(drop)
    }

    pub(super) async fn download_image(
        &self,
        image: &ImageName,
        to: &Path,
    ) -> Result<(), OperationError> {
        self.call(&format!("download_image {image} image.tar"))
            .await?;
        self.fetch_file("image.tar", to).await
    }

    /// Copies a file to the controller. `path` is relative to the work directory.
    pub(super) async fn fetch_file(&self, path: &str, to: &Path) -> Result<(), OperationError> {
        copy_binary::download_binary(&self.remote, &format!("{}/{path}", self.directory), to).await
    }
}

/// Builds containerd's `hosts.toml` for a registry. Values are printed as JSON, because strings and
/// booleans have the same syntax in TOML.
fn hosts_toml(registry: &Json) -> String {
    let mut text = String::new();
    for mirror in registry["mirrors"].as_array().into_iter().flatten() {
        writeln!(
            text,
            "[host.{}]\ncapabilities = [\"pull\", \"resolve\"]",
            mirror["host"]
        )
        .ok();
        for key in ["skip_verify", "override_path"] {
            writeln!(text, "{key} = {}", mirror[key] == true).ok();
        }
    }
    text
}

/// Replaces apt's line for each unknown package with one sentence. Other errors stay as they are.
fn explain_unknown_packages(why: OperationError) -> OperationError {
    let lines = why.message.split("Unable to locate package ").skip(1);
    let names: Vec<&str> = lines
        .filter_map(|rest| rest.split_whitespace().next())
        .collect();
    if names.is_empty() {
        return why;
    }

    let names = kopsrun_step_engine::wording::list_some(names);
    OperationError::new(format!(
        "the package sources of the downloading machine don't have {names}"
    ))
    .hint("its mirror may be unreachable; check that there: apt-get update")
}
