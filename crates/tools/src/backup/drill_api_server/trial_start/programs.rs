//! Finds the programs for a trial start and puts them on the node.

use super::command::program_name;
use kopsrun_cluster::etcd::temporary_etcd::NodeEtcd;
use kopsrun_cluster::machine::programs::UNPACK_IMAGE;
use kopsrun_cluster::machine::{ComponentConfig, ComponentKind, ComponentState};
use kopsrun_cluster::{ReleaseVersion, quote};
use kopsrun_facts::configuration::pod::split_image;
use kopsrun_safe_types::foreign::JoinName;
use kopsrun_step_engine::OperationError;
use kopsrun_step_engine::tagged_playbook::WITH_RUNTIME_PROXY;
use std::path::PathBuf;

/// A script that pulls and unpacks an image. It tries `crictl` first, which asks the container
/// runtime, and so uses the runtime's mirrors and credentials.
const PULL: &str = r#"unpacked=$PWD; unpack "$image"
if [ ! -s "$programs" ]; then
  { crictl pull "$image" || with_runtime_proxy ctr -n k8s.io images pull --hosts-dir /etc/containerd/certs.d "$image" || docker pull "$image"; } >pull.log 2>&1
  unpack "$image"
fi
[ -s "$programs" ] || { echo "the image $image can't be pulled or unpacked: $(grep -v 'not found$' pull.log | tail -n 1)" >&2; exit 1; }"#;
/// The directory in which the role `kubernetes_programs` stages binaries, by version.
const STAGED: &str = "/var/lib/kopsrun/kubernetes";

pub(super) enum TrialProgram {
    /// A path on the node.
    Installed(String),
    Image(String),
    /// A file on the controller, and the path at which the node may have it already.
    Upload(PathBuf, String),
}

impl TrialProgram {
    /// Finds the source of a component's program. Returns `None` if only the provisioner knows it.
    ///
    /// `programs` is the variable `kubernetes_programs`, `config` says how the component will be
    /// started, and `version` is the version to try in place of the current one.
    pub(super) fn find(
        programs: Option<&str>,
        state: &ComponentState,
        config: &ComponentConfig,
        version: Option<ReleaseVersion>,
    ) -> Option<Self> {
        let Some(version) = version else {
            if config.image == state.config.image
                && let Some(path) = state.program_on_host()
            {
                return Some(Self::Installed(path));
            }
            return config.image.clone().map(Self::Image);
        };

        if let Some(image) = &config.image {
            return Some(Self::Image(format!("{}:v{version}", split_image(image).0)));
        }

        let named = PathBuf::from(programs?);
        let program = state.kind.program();
        let paths = [
            named.entry(format!("v{version}")).entry(program),
            named.entry(program),
        ];
        let path = paths.into_iter().find(|path| path.is_file())?;
        Some(Self::Upload(path, format!("{STAGED}/v{version}/{program}")))
    }

    /// Puts the program into the temporary etcd's directory, and returns its version.
    pub(super) async fn provide(
        &self,
        etcd: &NodeEtcd,
        kind: ComponentKind,
    ) -> Result<ReleaseVersion, OperationError> {
        let name = program_name(kind);
        let script = match self {
            // Copy the program, because the container that holds it may exit.
            Self::Installed(path) => format!("cp -L {} {name}", quote(path)),
            Self::Upload(_, staged) if etcd.remote.stat(staged).await?.is_some() => {
                format!("cp -L {} {name}", quote(staged))
            }
            Self::Upload(path, _) => {
                etcd.remote
                    .send(&format!("{}/{name}", etcd.dir), path, "0700")
                    .await?;
                ":".to_owned()
            }
            Self::Image(image) => format!(
                "programs={}; image={}\n{UNPACK_IMAGE}\n{WITH_RUNTIME_PROXY}\n{PULL}\nmv $programs {name}",
                kind.program(),
                quote(image.trim_start_matches('-'))
            ),
        };

        let script = format!(
            "cd {} || exit 1\n{script} && ./{name} --version",
            quote(&etcd.dir)
        );
        let version = ReleaseVersion::parse(&etcd.remote.script(&script).await?);
        version.ok_or_else(|| {
            OperationError::new(format!("{} doesn't say its version", kind.program()))
        })
    }
}
