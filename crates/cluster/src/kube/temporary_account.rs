//! Temporary accounts for one session: a ServiceAccount with a role, and a token that expires.

use super::{KubeClient, KubeError, Tenant, WrittenBy, ignore_missing, made_once};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::core::v1::{Endpoints, Service, ServiceAccount};
use k8s_openapi::api::rbac::v1::{ClusterRoleBinding, RoleRef, Subject};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kopsrun_safe_types::secret::Secret;
use kube::api::{Api, DeleteParams, ListParams, PostParams};
use rand::RngExt;

const NAMESPACE: &str = "kube-system";
/// The label on all objects of temporary accounts.
const LABEL: &str = "kopsrun.io/visitor";
const ACCOUNT_LIFETIME: SignedDuration = SignedDuration::from_hours(1);

/// A temporary ServiceAccount and its token.
pub struct TemporaryAccount {
    name: String,
    pub token: Secret<String>,
}

impl KubeClient {
    /// Creates an account with this ClusterRole. Its token expires after an hour.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn create_temporary_account(
        &self,
        role: &str,
    ) -> Result<TemporaryAccount, KubeError> {
        self.clean_up().await?;

        let name = format!("kopsrun-visitor-{:08x}", rand::rng().random::<u32>());
        let metadata = ObjectMeta {
            name: Some(name.clone()),
            labels: Some([(LABEL.to_owned(), "1".to_owned())].into()),
            ..ObjectMeta::default()
        };
        let account = ServiceAccount {
            metadata: metadata.clone(),
            ..ServiceAccount::default()
        };
        let binding = ClusterRoleBinding {
            metadata,
            role_ref: RoleRef {
                api_group: "rbac.authorization.k8s.io".to_owned(),
                kind: "ClusterRole".to_owned(),
                name: role.to_owned(),
            },
            subjects: Some(vec![Subject {
                kind: "ServiceAccount".to_owned(),
                name: name.clone(),
                namespace: Some(NAMESPACE.to_owned()),
                ..Subject::default()
            }]),
        };

        let params = PostParams::default();
        let accounts = self.accounts();
        let bindings = self.bindings();
        made_once(
            self.call("create a ServiceAccount", || {
                accounts.create(&params, &account)
            })
            .await,
        )?;
        made_once(
            self.call("create a ClusterRoleBinding", || {
                bindings.create(&params, &binding)
            })
            .await,
        )?;

        let request = TokenRequest {
            spec: TokenRequestSpec {
                expiration_seconds: Some(ACCOUNT_LIFETIME.as_secs()),
                ..TokenRequestSpec::default()
            },
            ..TokenRequest::default()
        };
        let creation = self.call("create a ServiceAccount token", || {
            accounts.create_token_request(&name, &params, &request)
        });
        let token = creation.await?.status.map(|status| status.token);
        Ok(TemporaryAccount {
            token: Secret::new(token.unwrap_or_default()),
            name,
        })
    }

    /// Deletes the account, which invalidates its token.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn delete_temporary_account(
        &self,
        temporary_account: &TemporaryAccount,
    ) -> Result<(), KubeError> {
        self.forget_account(&temporary_account.name).await
    }

    /// Deletes the accounts that killed sessions have left, once their tokens have expired.
    async fn clean_up(&self) -> Result<(), KubeError> {
        let accounts = self.accounts();
        let params = ListParams::default().labels(LABEL);
        let list = self.call("list temporary ServiceAccounts", || accounts.list(&params));

        for account in list.await?.items {
            let created = account.metadata.creation_timestamp.map(|time| time.0);
            let is_expired = created
                .is_none_or(|created| Timestamp::now().duration_since(created) > ACCOUNT_LIFETIME);
            if is_expired && let Some(name) = account.metadata.name {
                self.forget_account(&name).await?;
            }
        }
        Ok(())
    }

    async fn forget_account(&self, name: &str) -> Result<(), KubeError> {
        let params = DeleteParams::default();
        let accounts = self.accounts();
        let bindings = self.bindings();

        let binding = self.call("delete a ClusterRoleBinding", || {
            bindings.delete(name, &params)
        });
        ignore_missing(binding.await)?;
        let account = self.call("delete a ServiceAccount", || accounts.delete(name, &params));
        ignore_missing(account.await)
    }

    fn accounts(&self) -> Api<ServiceAccount> {
        Api::namespaced(self.client.clone(), NAMESPACE)
    }

    fn bindings(&self) -> Api<ClusterRoleBinding> {
        Api::all(self.client.clone())
    }

    /// Lists all Services of the cluster.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn services(&self) -> Result<WrittenBy<Tenant, Vec<Service>>, KubeError> {
        let api: Api<Service> = Api::all(self.client.clone());
        let all = ListParams::default();
        let list = self.call("list the services", || api.list(&all)).await?;
        Ok(WrittenBy::new(list.items))
    }

    /// Returns the address and port of each ready pod of the Service, for its port with the name
    /// `port`. The only port of a Service may have the empty name.
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn endpoints(
        &self,
        namespace: &str,
        service: &str,
        port: &str,
    ) -> Result<Vec<(String, u16)>, KubeError> {
        let api: Api<Endpoints> = Api::namespaced(self.client.clone(), namespace);
        let what = format!("read the endpoints of {namespace}/{service}");
        let endpoints = self.call(&what, || api.get_opt(service)).await?;
        Ok(endpoints
            .map(|endpoints| list_ready_addresses(endpoints, port))
            .unwrap_or_default())
    }
}

/// Returns each ready address, with the number that the port `name` has there.
fn list_ready_addresses(endpoints: Endpoints, name: &str) -> Vec<(String, u16)> {
    let mut ready = Vec::new();
    for subset in endpoints.subsets.unwrap_or_default() {
        let mut ports = subset.ports.iter().flatten();
        let named = ports.find(|port| port.name.as_deref().unwrap_or_default() == name);
        if let Some(port) = named.and_then(|named| u16::try_from(named.port).ok()) {
            let addresses = subset.addresses.unwrap_or_default();
            ready.extend(addresses.into_iter().map(|address| (address.ip, port)));
        }
    }
    ready
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_ready_pod_of_a_subset_is_listed() {
        let endpoints = serde_json::json!({ "metadata": {}, "subsets": [{
            "addresses": [{ "ip": "10.1.0.1" }, { "ip": "10.1.0.2" }],
            "notReadyAddresses": [{ "ip": "10.1.0.3" }],
            "ports": [{ "name": "metrics", "port": 9090 }, { "name": "web", "port": 8443 }],
        }] });

        let ready =
            list_ready_addresses(serde_json::from_value(endpoints).expect("endpoints"), "web");

        let expected = ["10.1.0.1", "10.1.0.2"].map(|ip| (ip.to_owned(), 8443_u16));
        assert_eq!(ready, expected);
    }
}
