//! The facts about the health of Kubernetes and its applications, which reports show.

use super::{ClusterState, PlanResult};
use kopsrun_facts::api_extensions::{self, UnavailableApi, WebhookService};
use kopsrun_facts::attachments::AttachmentAge;
use kopsrun_facts::pod_census::WorkloadSurvey;
use kopsrun_facts::{api_requests, controllers};
use serde::{Deserialize, Serialize};

/// The API server that has answered.
#[derive(Debug, Serialize, Deserialize)]
pub struct AnsweringServer {
    pub version: String,
    /// The host through which it was reached, or `None` if kopsrun used a local kubeconfig.
    pub through: Option<String>,
}

impl ClusterState {
    /// Returns the API server that answers. Unlike [`Self::api_host`], it sends a request, after
    /// which the client may be on another host.
    pub fn answering_server(&self) -> PlanResult<&AnsweringServer> {
        self.observe(&["answering_server"], async |reader| {
            let server = reader.ask_kube(async |kube| {
                Ok(AnsweringServer {
                    version: kube.version().await?,
                    through: kube.host(),
                })
            });
            server.await
        })
    }

    /// Returns the control-plane components whose leader doesn't renew its Lease. Unlike
    /// [`Self::stalled_controllers`], it doesn't wait long enough for a new leader to be elected.
    pub fn stalled_controllers_now(&self) -> PlanResult<&[String]> {
        self.observe(&["stalled_controllers_now"], async |reader| {
            let stalled = reader.ask_kube(async |kube| controllers::find_stalled_now(kube).await);
            Ok(stalled.await?.into_iter().map(str::to_owned).collect())
        })
        .map(Vec::as_slice)
    }

    /// Returns what `doctor` needs of all pods. It is smaller than [`Self::pod_census`], and also
    /// has the desired numbers.
    pub fn workload_survey(&self) -> PlanResult<&WorkloadSurvey> {
        // The closure takes these from the state, so they must have been read before it runs.
        let volumes = self.volumes();
        self.nodes()?;
        volumes?;
        self.observe(&["workload_survey"], async |reader| {
            let state = &reader.state;
            WorkloadSurvey::read(reader.kube().await?, state.nodes()?, state.volumes()?).await
        })
    }

    pub fn webhook_services(&self) -> PlanResult<&[WebhookService]> {
        self.observe(&["webhook_services"], async |reader| {
            api_extensions::list_webhook_services(reader.kube().await?).await
        })
        .map(Vec::as_slice)
    }

    /// Returns the API server's error if the dry run of a pod fails because a webhook can't be
    /// called. Returns `None` for any other result.
    pub fn webhook_call_failure(&self) -> PlanResult<Option<&str>> {
        self.observe(&["webhook_call_failure"], async |reader| {
            let rejection = api_requests::admit_pod(reader.kube().await?).await.err();
            let rejection = rejection.map(|why| why.to_string());
            Ok(rejection.filter(|why| why.contains("failed calling webhook")))
        })
        .map(Option::as_deref)
    }

    pub fn unavailable_apis(&self) -> PlanResult<&[UnavailableApi]> {
        self.observe(&["unavailable_apis"], async |reader| {
            api_extensions::list_unavailable_apis(reader.kube().await?).await
        })
        .map(Vec::as_slice)
    }

    /// Returns the age of each VolumeAttachment. [`Self::attachments`] has their volumes instead.
    pub fn attachment_ages(&self) -> PlanResult<&[AttachmentAge]> {
        self.observe(&["attachment_ages"], async |reader| {
            AttachmentAge::read_all(reader.kube().await?).await
        })
        .map(Vec::as_slice)
    }
}
