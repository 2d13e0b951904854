//! The facts about Kubernetes objects of any kind, live or in a backup set. Any of them may be a
//! Secret, so none is recorded.

use super::known::hash_input;
use super::{ClusterState, PlanResult};
use kopsrun_backup::BackupSet;
use kopsrun_cluster::kube::KubeError;
use kopsrun_facts::address_mentions::{self, AddressMention};
use kopsrun_facts::api_resources::{self, ServedResource};
use kopsrun_facts::live_objects::{self, ObjectLocation, ObjectUids, ObjectWrite};
use kopsrun_tools::backup::drill::DrillPrograms;
use kopsrun_tools::backup::stored_objects::{ObjectSelection, SelectedObjects, SetObjectSource};
use serde_json::{Value as Json, json};
use std::collections::{BTreeMap, BTreeSet};

impl ClusterState {
    /// Returns the selected objects of a backup set. A temporary API server decodes them.
    pub fn objects_in_set(
        &self,
        set: &BackupSet,
        selection: &ObjectSelection,
        programs: DrillPrograms,
    ) -> PlanResult<&SelectedObjects> {
        let input = format!("{selection:?} {programs:?}");
        let key = ["objects_in_set", &set.manifest.set, &input];

        let set = set.clone();
        let selection = selection.clone();
        self.observe_secret(&key, async move |reader| {
            let cx = reader.require_run()?;
            let source = SetObjectSource {
                site: &reader.site,
                set: &set,
                programs: &programs,
                sink: cx,
                stop: &cx.stop,
            };
            Box::pin(source.read_objects(&selection)).await
        })
    }

    /// Returns the live object at each location, or `None` where there is none. An object that is
    /// being deleted gets a minute to disappear.
    pub fn objects_after_deletions(
        &self,
        locations: Vec<ObjectLocation>,
    ) -> PlanResult<&[Option<Json>]> {
        let paths: Json = locations.iter().map(|one| one.path.as_str()).collect();
        let key = ["objects_after_deletions", &hash_input(&paths)];
        self.observe_secret(&key, async move |reader| {
            let wait = reader.require_run()?.wait();
            live_objects::read_after_deletions(reader.kube().await?, &locations, wait).await
        })
        .map(Vec::as_slice)
    }

    /// Returns the objects that the API lists at `path`. A resource that is not served has none.
    pub fn objects_at(&self, path: &str) -> PlanResult<&[Json]> {
        let listed = path.to_owned();
        self.observe_secret(&["objects_at", path], async move |reader| {
            Ok(live_objects::list_objects(reader.kube().await?, &listed).await?)
        })
        .map(Vec::as_slice)
    }

    /// Returns the UIDs of the objects at these API paths that exist and are not being deleted.
    pub fn object_uids(&self, paths: BTreeSet<String>) -> PlanResult<&ObjectUids> {
        let key = ["object_uids", &hash_input(&json!(paths))];
        self.observe_secret(&key, async move |reader| {
            live_objects::read_uids(reader.kube().await?, paths).await
        })
    }

    /// Returns the addresses and node ports in use, each with its Service as `NAMESPACE/NAME`.
    pub fn service_allocations(&self) -> PlanResult<&BTreeMap<String, String>> {
        self.observe_secret(&["service_allocations"], async |reader| {
            live_objects::read_allocations(reader.kube().await?).await
        })
    }

    /// Returns the error of a server-side dry run of the write, or `None` if it would succeed.
    pub fn dry_run_error(&self, write: ObjectWrite) -> PlanResult<Option<&KubeError>> {
        let request = json!([write.what, write.path, write.body]);
        self.observe_secret(
            &["dry_run_error", &hash_input(&request)],
            async move |reader| Ok(write.send_dry_run(reader.kube().await?).await.err()),
        )
        .map(Option::as_ref)
    }

    /// Returns the resources that the API server can list.
    pub fn served_resources(&self) -> PlanResult<&[ServedResource]> {
        self.observe_secret(&["served_resources"], async |reader| {
            api_resources::list_resources(reader.kube().await?).await
        })
        .map(Vec::as_slice)
    }

    /// Returns the Secrets, ConfigMaps and workloads that have one of these names or IP addresses.
    pub fn objects_mentioning(&self, addresses: &[String]) -> PlanResult<&[AddressMention]> {
        let key = ["objects_mentioning", &addresses.join(" ")];
        let addresses = addresses.to_vec();
        self.observe_secret(&key, async move |reader| {
            address_mentions::find_mentions(reader.kube().await?, &addresses).await
        })
        .map(Vec::as_slice)
    }
}
