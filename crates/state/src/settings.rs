//! The facts about settings: in the inventory, in kubeadm's ConfigMaps, and in the files of a node.
//!
//! Any flag or variable may have a password, so whole documents and files are never recorded.

use super::known::hash_input;
use super::templates::name_role;
use super::{ClusterHost, ClusterState, PlanResult};
use kopsrun_backup::certificate::CertificateInfo;
use kopsrun_cluster::host_access::HostAccess;
use kopsrun_cluster::kube::ConfigMap;
use kopsrun_cluster::machine::{ComponentKind, ComponentState};
use kopsrun_facts::api_route::declared_endpoint::ConfiguredEndpoint;
use kopsrun_facts::configuration::declared::{DeclaredNodeFiles, PatchFiles};
use kopsrun_facts::configuration::documents::{AppliedSettings, DocumentKind, SettingDocuments};
use kopsrun_facts::configuration::installed::InstalledSettings;
use kopsrun_facts::configuration::kubeadm::{self, RenderedManifests};
use kopsrun_facts::configuration::preview::KubeadmPreview;
use kopsrun_facts::configuration::update::FileUpdate;
use kopsrun_facts::configuration::{self, running_kubelet};
use kopsrun_facts::manifests::{ManifestText, read_manifests};
use kopsrun_facts::spec::ClusterSpec;
use kopsrun_facts::{machine, settings};
use kopsrun_step_engine::OperationError;
use kopsrun_tools::sign_certs::CertificateWithNames;
use serde_json::{Value as Json, json};

impl ClusterState {
    /// Returns the three documents in kubeadm's ConfigMaps.
    pub fn setting_documents(&self) -> PlanResult<&SettingDocuments> {
        self.observe_secret(&["setting_documents"], async |reader| {
            SettingDocuments::read(reader.kube().await?).await
        })
    }

    /// Returns the setting at a JSON pointer of one of kubeadm's documents, or null if it is unset.
    /// The value is recorded, so it must be one that can't be a secret. Unlike
    /// [`Self::setting_documents`], it doesn't fail because of another document.
    pub fn kubeadm_setting(&self, kind: DocumentKind, pointer: &'static str) -> PlanResult<&Json> {
        let (name, key) = kind.config_map();
        self.observe(&["kubeadm_settings", name, pointer], async move |reader| {
            let document = settings::read_config_map(reader.kube().await?, name, key).await?;
            let document = document.unwrap_or_default();
            Ok(document.pointer(pointer).cloned().unwrap_or_default())
        })
    }

    /// Returns a whole ConfigMap, or `None` if it doesn't exist.
    pub fn config_map(
        &self,
        namespace: &'static str,
        name: &'static str,
    ) -> PlanResult<Option<&ConfigMap>> {
        self.observe_secret(&["config_maps", namespace, name], async move |reader| {
            settings::find_config_map(reader.kube().await?, namespace, name).await
        })
        .map(Option::as_ref)
    }

    /// Returns the settings that the inventory had when the cluster last matched it.
    pub fn applied_settings(&self) -> PlanResult<&AppliedSettings> {
        self.observe_secret(&["applied_settings"], async |reader| {
            AppliedSettings::read(reader.kube().await?).await
        })
    }

    /// Returns kube-proxy's document from before an unfinished change, or `None` if there is no
    /// such change.
    pub fn previous_proxy_settings(&self) -> PlanResult<Option<&Json>> {
        self.observe_secret(&["previous_proxy_settings"], async |reader| {
            configuration::read_previous_proxy(reader.kube().await?).await
        })
        .map(Option::as_ref)
    }

    /// Returns the API endpoint in kubeadm's ConfigMap.
    pub fn configured_endpoint(&self) -> PlanResult<&ConfiguredEndpoint> {
        self.observe(&["configured_endpoint"], async |reader| {
            ConfiguredEndpoint::read(reader.kube().await?).await
        })
    }

    /// Returns the configuration with which a node's kubelet runs, or `None` if the API server
    /// can't fetch it.
    pub fn running_kubelet_settings(&self, node: &str) -> PlanResult<Option<&Json>> {
        let name = node.to_owned();
        self.observe_secret(&["running_kubelet_settings", node], async move |reader| {
            Ok(running_kubelet::read_running(reader.kube().await?, &name).await)
        })
        .map(Option::as_ref)
    }

    /// Returns the manifests of the network add-on and of the other add-ons.
    pub fn declared_manifests(&self, spec: &ClusterSpec) -> PlanResult<&[ManifestText]> {
        let paths: Vec<_> = spec.manifests().cloned().collect();
        let key = ["declared_manifests", &format!("{paths:?}")];
        self.read_input(&key, move |_| read_manifests(&paths))
            .map(Vec::as_slice)
    }
}

impl<'a> ClusterHost<'a> {
    /// Returns the patches and files that the inventory declares for the host.
    pub fn declared_files(self, spec: &ClusterSpec) -> PlanResult<&'a DeclaredNodeFiles> {
        let host = self.name.to_owned();
        let is_control_plane = spec.is_control_plane(self.name);
        let shared_kubelet = spec.kubelet_overrides.clone();
        let key = ["hosts", self.name, "declared_files"];
        self.state.read_input(&key, move |reader| {
            DeclaredNodeFiles::read(&reader.site, &host, is_control_plane, &shared_kubelet)
        })
    }

    /// Returns the files of the node's components, kubeadm's patches, and the files in `more`.
    pub fn installed_settings(
        self,
        is_control_plane: bool,
        more: &[&str],
    ) -> PlanResult<&'a InstalledSettings> {
        let selection = format!("{is_control_plane} {more:?}");
        let more: Vec<String> = more.iter().map(ToString::to_string).collect();
        self.observe_secret(&["installed_settings", &selection], async move |remote| {
            InstalledSettings::read(remote, is_control_plane, &more).await
        })
    }

    /// Returns the manifests that kubeadm would write on this node, or kubeadm's reason for writing
    /// none. `api_server` is the installed manifest of the node's API server.
    pub fn rendered_manifests(
        self,
        cluster: &Json,
        api_server: &Json,
        patches: &PatchFiles,
    ) -> PlanResult<&'a Result<RenderedManifests, String>> {
        let input = hash_input(&json!([cluster, api_server, patches]));
        let key = ["hosts", self.name, "rendered_manifests", &input];

        let host = self.name.to_owned();
        let cluster = cluster.clone();
        let api_server = api_server.clone();
        let patches = patches.clone();
        self.state.observe_secret(&key, async move |reader| {
            let remote = reader.site.host(&host).await?;
            Ok(kubeadm::render(&reader.site, &remote, &cluster, &api_server, &patches).await)
        })
    }

    /// Returns why the node's kubeadm finds the documents invalid, or `None` if it accepts them.
    /// `others` are documents of a kubelet or of kube-proxy.
    pub fn kubeadm_objection(
        self,
        cluster: &Json,
        api_server: &Json,
        others: &[&Json],
    ) -> PlanResult<Option<&'a str>> {
        let documents = kubeadm::format_documents(cluster, api_server, others);
        let input = hash_input(&json!(documents));
        self.observe_secret(&["kubeadm_objection", &input], async move |remote| {
            Ok(kubeadm::find_objection(remote, &documents).await)
        })
        .map(Option::as_deref)
    }

    /// Returns how the node's files differ from those that kubeadm writes from its ConfigMaps.
    pub fn kubeadm_preview(self, is_control_plane: bool) -> PlanResult<&'a KubeadmPreview> {
        // Only the reader needs the documents, and a recording doesn't have them.
        if !self.state.is_recorded() {
            self.state.setting_documents()?;
        }

        let role = name_role(is_control_plane);
        self.observe_by_name(&["kubeadm_preview", role], async move |reader, host| {
            let documents = reader.state.setting_documents()?;
            let remote = reader.site.host(host).await?;
            KubeadmPreview::read(&reader.site, &remote, is_control_plane, documents).await
        })
    }

    /// Returns the first certificate in a file, or `None` if the file is missing or has none. It
    /// reads one file at any path, while [`Self::certificates`] searches the host and reads its
    /// keys too.
    pub fn certificate_at(self, path: &str) -> PlanResult<Option<&'a CertificateInfo>> {
        let file = path.to_owned();
        self.observe(&["certificate_at", path], async move |remote| {
            let pem = remote.read(&file).await;
            let pem = pem.map_err(|error| OperationError::from_host_io(&remote.name, error))?;
            Ok(pem.and_then(|pem| CertificateInfo::read(pem.expose())))
        })
        .map(Option::as_ref)
    }

    /// Returns the update that gives the certificate at `path` these additional names. The machine
    /// signs the new certificate, but nothing is written.
    pub fn certificate_with_names(
        self,
        path: &str,
        names: &[String],
    ) -> PlanResult<&'a FileUpdate> {
        let files = self.files_at(&[CertificateWithNames::find_directory(path)])?;
        let certificate = CertificateWithNames::new(self.name, path, files, names)?;

        let key = ["certificate_with_names", path, &names.join(" ")];
        self.observe_secret(&key, async move |remote| certificate.sign_on(remote).await)
    }

    /// Returns true if the file changed after the component's process started.
    pub fn has_changed_since_start(self, kind: ComponentKind, path: &str) -> PlanResult<bool> {
        let component = self.machine()?.component(kind).cloned();
        let file = path.to_owned();
        let key = ["has_changed_since_start", kind.program(), path];
        self.observe(&key, async move |remote| {
            machine::has_changed_since_start(remote, component.as_ref(), &file).await
        })
        .copied()
    }

    /// Returns the first line that the machine's etcd prints for these flags and `--version`, or
    /// `None` if its program can't be called from the host.
    pub fn etcd_answer_to_flags(self, flags: &[String]) -> PlanResult<Option<&'a str>> {
        let etcd = self.machine()?.component(ComponentKind::Etcd);
        let Some(program) = etcd.and_then(ComponentState::program_on_host) else {
            return Ok(None);
        };

        let key = ["etcd_answer_to_flags", &hash_input(&json!(flags))];
        let flags = flags.to_vec();
        let answer = self.observe_secret(&key, async move |remote| {
            configuration::try_etcd_flags(remote, &program, &flags).await
        })?;
        Ok(Some(answer.as_str()))
    }
}
