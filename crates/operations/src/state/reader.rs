//! The one reader of a [`ClusterState`]. It changes nothing, and it refuses nothing: a fact that
//! can't be read is stored as failed, and the plan decides what follows from that.

use super::host::{HostComponents, ObservedHost};
use super::known::Known;
use super::recording::EtcdView;
use super::{ClusterState, HostNeed, PlanResult, PlanStop, PodSelection, StateNeed};
use crate::engine::{RunContext, StepFailure};
use crate::facts::admission::{self, AdmissionFault};
use crate::facts::api_route::virtual_ip::{self, KeepalivedConfig};
use crate::facts::api_route::{self, NodeRoute, endpoint_change};
use crate::facts::etcd::corruption::DataAgreement;
use crate::facts::etcd::etcd_service::read_instances;
use crate::facts::etcd::events;
use crate::facts::fence::{DeviceReading, HostPower};
use crate::facts::node::{self, api};
use crate::facts::pod_census::PodCensus;
use crate::facts::recent_backup::BackupAges;
use crate::facts::volumes::ClaimedVolumes;
use crate::facts::workloads::{pod_label, read_idle_templates};
use crate::facts::{addresses, concurrent_maintenance, controllers, host, kubelet};
use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all};
use kopsrun_cluster::RemoteHost;
use kopsrun_cluster::kube::{KubeClient, Node, Pod, Redacted};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::Semaphore;

/// Reads the facts that plans ask for. Each is read once, so a later check that must see the live
/// cluster takes a new reader.
pub(crate) struct StateReader<'a> {
    pub(crate) cx: &'a RunContext,
    state: RefCell<ClusterState>,
    /// The pods of the state with all their fields, by `namespace/name`. Admission needs them.
    whole_pods: RefCell<BTreeMap<String, Pod>>,
    dry_runs: Semaphore,
}

impl<'a> StateReader<'a> {
    pub(crate) fn new(cx: &'a RunContext) -> Self {
        Self {
            cx,
            state: RefCell::default(),
            whole_pods: RefCell::default(),
            dry_runs: Semaphore::new(admission::AT_ONCE),
        }
    }

    /// Starts with the nodes that the caller has just listed.
    pub(crate) fn with_nodes(mut self, nodes: &[Node]) -> Self {
        self.state.get_mut().nodes = Known::Read(Redacted::new(nodes.to_vec()));
        self
    }

    pub(super) fn into_state(self) -> ClusterState {
        self.state.into_inner()
    }

    /// Calls `plan` until it has all its facts. Facts that it asks for together are read in
    /// parallel.
    ///
    /// # Errors
    /// The plan refuses. The failure has all its refusals.
    pub(crate) async fn decide<T>(
        &self,
        plan: impl Fn(&ClusterState) -> PlanResult<T>,
    ) -> Result<T, StepFailure> {
        let mut previous = BTreeSet::new();
        loop {
            let result = plan(&self.state.borrow());
            let needs = match result {
                Err(stop) if !stop.needs.is_empty() && stop.needs != previous => stop.needs,
                result => return result.map_err(PlanStop::into_failure),
            };
            join_all(needs.iter().map(|need| self.read_fact(need))).await;
            previous = needs;
        }
    }

    /// Returns a fact on which another one depends. The state has asked for it before.
    fn recall<T>(
        &self,
        fact: impl FnOnce(&ClusterState) -> PlanResult<T>,
    ) -> Result<T, StepFailure> {
        fact(&self.state.borrow()).map_err(PlanStop::into_failure)
    }

    /// Awaits `read`, and stores its result in the field of the state that `field` returns.
    fn store<'f, T: 'f>(
        &'f self,
        field: impl FnOnce(&mut ClusterState) -> &mut Known<T> + 'f,
        read: impl Future<Output = Result<T, StepFailure>> + 'f,
    ) -> LocalBoxFuture<'f, ()> {
        let store = move |result: Result<T, StepFailure>| {
            *field(&mut self.state.borrow_mut()) = result.into();
        };
        read.map(store).boxed_local()
    }

    fn read_fact<'f>(&'f self, need: &'f StateNeed) -> LocalBoxFuture<'f, ()> {
        let cx = self.cx;
        match need {
            StateNeed::Host(host, need) => self.read_host_fact(host, need),

            StateNeed::Nodes => self.store(|state| &mut state.nodes, read_nodes(cx)),
            StateNeed::NamedNode(host) => self.store(
                |state| state.named_nodes.entry(host.clone()).or_default(),
                async move {
                    Ok(Redacted::new(
                        node::read_namesake(cx.kube().await?, host).await,
                    ))
                },
            ),
            StateNeed::CordonedNodes => self.store(|state| &mut state.cordoned_nodes, async move {
                Ok(Redacted::new(cx.kube().await?.cordoned_nodes().await?))
            }),
            StateNeed::ApiEndpoint => self.store(|state| &mut state.api_endpoint, async move {
                api_route::cluster_endpoint(cx.kube().await?).await
            }),
            StateNeed::MaintenanceTools => self
                .store(|state| &mut state.maintenance_tools, async move {
                    concurrent_maintenance::read_tools(cx.kube().await?).await
                }),
            StateNeed::StalledControllers => self.store(
                |state| &mut state.stalled_controllers,
                read_stalled_controllers(cx),
            ),

            StateNeed::Pods(selection) => self.store(
                |state| state.pods.entry(selection.to_key()).or_default(),
                self.read_pods(selection),
            ),
            StateNeed::PodCensus => self.store(|state| &mut state.pod_census, self.read_census()),
            StateNeed::IdleTemplates => {
                self.store(|state| &mut state.idle_templates, self.read_templates())
            }
            StateNeed::Admission { workload, pod } => self.store(
                |state| state.admission.entry(workload.clone()).or_default(),
                self.try_admission(pod),
            ),
            StateNeed::Budgets => self.store(|state| &mut state.budgets, async move {
                Ok(Redacted::new(
                    cx.kube().await?.budgets().await?.take_to_hold_up(),
                ))
            }),
            StateNeed::Volumes => self.store(|state| &mut state.volumes, async move {
                ClaimedVolumes::read(cx.kube().await?).await
            }),
            StateNeed::Attachments => self.store(|state| &mut state.attachments, async move {
                Ok(cx.kube().await?.list_attachments().await?)
            }),

            StateNeed::Etcd => self.store(|state| &mut state.etcd, async move {
                Ok(EtcdView(cx.etcd().await?.cluster_view().await?))
            }),
            StateNeed::EventsEtcd => {
                self.store(|state| &mut state.events_etcd, read_events_etcd(cx))
            }
            StateNeed::EtcdSplit => self.store(|state| &mut state.etcd_split, async move {
                Ok(cx.etcd().await?.describe_split().await)
            }),
            StateNeed::EtcdData => {
                self.store(|state| &mut state.etcd_data, self.compare_etcd_data())
            }
            StateNeed::Backups => {
                self.store(|state| &mut state.backups, BackupAges::read(&cx.site))
            }
        }
    }

    async fn read_pods(&self, selection: &PodSelection) -> Result<Redacted<Vec<Pod>>, StepFailure> {
        let kube = self.cx.kube().await?;
        let pods = kube.pods_on(&selection.node, &selection.selector).await?;
        let pods = pods.take_to_hold_up();

        let by_label = pods.iter().map(|pod| (pod_label(pod), pod.clone()));
        self.whole_pods.borrow_mut().extend(by_label);
        Ok(Redacted::new(pods))
    }

    async fn read_census(&self) -> Result<PodCensus, StepFailure> {
        let volumes = self.recall(|state| state.volumes().cloned())?;
        PodCensus::read(self.cx.kube().await?, &volumes).await
    }

    async fn read_templates(&self) -> Result<Redacted<Vec<Pod>>, StepFailure> {
        let volumes = self.recall(|state| state.volumes().cloned())?;
        let kube = self.cx.kube().await?;
        let templates = read_idle_templates(kube, &|pod| volumes.has_unpinned(pod)).await?;
        Ok(Redacted::new(templates))
    }

    async fn try_admission(&self, label: &str) -> Result<Option<AdmissionFault>, StepFailure> {
        let pod = self.whole_pods.borrow().get(label).cloned();
        let pod = pod.ok_or_else(|| StepFailure::new(format!("the pod {label} was not read")))?;

        let _permit = self.dry_runs.acquire().await;
        admission::find_fault(self.cx.kube().await?, &pod).await
    }

    async fn compare_etcd_data(&self) -> Result<DataAgreement, StepFailure> {
        let view = self.recall(|state| state.etcd().cloned())?;
        DataAgreement::read(self.cx.etcd().await?, &view).await
    }
}

/// The facts of hosts.
impl StateReader<'_> {
    /// Does what [`Self::store`] does for a field of one host.
    fn store_of_host<'f, T: 'f>(
        &'f self,
        host: &'f str,
        field: fn(&mut ObservedHost) -> &mut Known<T>,
        read: impl Future<Output = Result<T, StepFailure>> + 'f,
    ) -> LocalBoxFuture<'f, ()> {
        self.store(
            move |state| field(state.hosts.entry(host.to_owned()).or_default()),
            read,
        )
    }

    fn read_host_fact<'f>(&'f self, name: &'f str, need: &'f HostNeed) -> LocalBoxFuture<'f, ()> {
        let cx = self.cx;
        let site = &cx.site;
        match need {
            HostNeed::Connection => {
                self.store_of_host(name, |host| &mut host.connection, async move {
                    Ok(site.host(name).await.map(drop)?)
                })
            }
            HostNeed::MachineId => {
                self.store_of_host(name, |host| &mut host.machine_id, async move {
                    host::read_machine_id(&site.host(name).await?).await
                })
            }
            HostNeed::Addresses => {
                self.store_of_host(name, |host| &mut host.addresses, async move {
                    host::list_addresses(&site.host(name).await?).await
                })
            }
            HostNeed::HasKubelet => {
                self.store_of_host(name, |host| &mut host.has_kubelet, async move {
                    node::has_kubelet_traces(&site.host(name).await?).await
                })
            }
            HostNeed::IsOfOtherCluster => {
                self.store_of_host(name, |host| &mut host.is_of_other_cluster, async move {
                    is_of_other_cluster(&site.host(name).await?, cx.kube().await?).await
                })
            }

            HostNeed::Components => {
                self.store_of_host(name, |host| &mut host.components, async move {
                    Ok(HostComponents::new(
                        &read_instances(&site.host(name).await?).await?,
                    ))
                })
            }
            HostNeed::SharedDirectories => {
                self.store_of_host(name, |host| &mut host.shared_directories, async move {
                    host::list_shared_directories(&site.host(name).await?).await
                })
            }
            HostNeed::HasData(paths) => self.search_data(name, paths).boxed_local(),

            HostNeed::IsApiServerReady => self.store_of_host(
                name,
                |host| &mut host.is_api_server_ready,
                api::answers(site, name).map(Ok),
            ),
            HostNeed::CanBeEndpoint => self.store_of_host(
                name,
                |host| &mut host.can_be_endpoint,
                endpoint_change::can_be_endpoint(site, name).map(Ok),
            ),
            HostNeed::Route => self.store_of_host(name, |host| &mut host.route, async move {
                NodeRoute::read(&site.host(name).await?).await
            }),
            HostNeed::Keepalived => {
                self.store_of_host(name, |host| &mut host.keepalived, async move {
                    KeepalivedConfig::read(&site.host(name).await?).await
                })
            }
            HostNeed::HasVirtualIpSetup => {
                self.store_of_host(name, |host| &mut host.has_virtual_ip_setup, async move {
                    virtual_ip::is_set_up(&site.host(name).await?).await
                })
            }

            HostNeed::FenceDevice => self.store_of_host(
                name,
                |host| &mut host.fence_device,
                self.read_fence_device(name),
            ),
        }
    }

    async fn search_data(&self, name: &str, paths: &BTreeSet<String>) {
        let search = async { host::list_with_data(&self.cx.site.host(name).await?, paths).await };
        let found = search.await;

        let mut state = self.state.borrow_mut();
        let host = state.hosts.entry(name.to_owned()).or_default();
        for path in paths {
            let has_data = found.as_ref().map(|found| found.contains(path));
            host.has_data
                .insert(path.clone(), has_data.map_err(Clone::clone).into());
        }
    }

    async fn read_fence_device(&self, name: &str) -> Result<DeviceReading, StepFailure> {
        let site = &self.cx.site;
        let node = self.recall(|state| Ok(node::find(site, state.nodes()?, name).cloned()))?;
        let power = HostPower::require(site, name, node.as_ref())?;
        power.read_device().await
    }
}

async fn read_nodes(cx: &RunContext) -> Result<Redacted<Vec<Node>>, StepFailure> {
    let nodes = addresses::list_nodes(&cx.site, cx.kube().await?).await?;
    Ok(Redacted::new(nodes))
}

async fn read_stalled_controllers(cx: &RunContext) -> Result<Vec<String>, StepFailure> {
    let kube = cx.kube().await?;
    let stalled = controllers::find_stalled(kube, controllers::TAKEOVER_LIMIT, cx.wait()).await?;
    Ok(stalled.into_iter().map(str::to_owned).collect())
}

async fn read_events_etcd(cx: &RunContext) -> Result<Option<EtcdView>, StepFailure> {
    let Some(etcd) = cx.events_etcd().await? else {
        return Ok(None);
    };
    let view = etcd.cluster_view().await;
    let view = view.map_err(|error| events::label_failure(error.into()))?;
    Ok(Some(EtcdView(view)))
}

async fn is_of_other_cluster(remote: &RemoteHost, kube: &KubeClient) -> Result<bool, StepFailure> {
    let authority = kubelet::read_authority(remote).await?;
    Ok(kubelet::is_of_another_cluster(
        &authority,
        kube.authorities(),
    ))
}
