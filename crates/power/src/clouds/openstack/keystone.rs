//! Who we are to OpenStack, and where its services are. A token that has expired is renewed once.

use super::super::CloudError;
use super::OpenStackSettings;
use crate::http::{CloudHttpClient, CloudRequest, CloudResponse, join_url, sensitive_header};
use kopsrun_safe_types::secret::Secret;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, Url};
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::sync::Arc;
use tokio::sync::Mutex;

/// Named as in `clouds.yaml`, without the password.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct KeystoneAuth {
    pub auth_url: String,
    pub user_id: Option<String>,
    pub username: Option<String>,
    pub user_domain_id: Option<String>,
    pub user_domain_name: Option<String>,
    pub project_id: Option<String>,
    pub project_name: Option<String>,
    pub project_domain_id: Option<String>,
    pub project_domain_name: Option<String>,
    /// What Magnum gives its clusters: rights of another user, for their project.
    pub trust_id: Option<String>,
    /// With one of the two, the token is this credential's secret and no project is named.
    pub application_credential_id: Option<String>,
    pub application_credential_name: Option<String>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum ServiceType {
    Compute,
    Orchestration,
    Containers,
    Volumes,
}

impl ServiceType {
    /// How catalogs call it: today's name first.
    fn names(self) -> &'static [&'static str] {
        match self {
            Self::Compute => &["compute"],
            Self::Orchestration => &["orchestration"],
            Self::Containers => &["container-infra", "container-infrastructure-management"],
            Self::Volumes => &["block-storage", "volumev3", "block-store"],
        }
    }
}

pub(super) struct KeystoneClient {
    http: CloudHttpClient,
    url: Url,
    /// The request for a token, which holds the password.
    identity: Secret<String>,
    region: Option<String>,
    interface: String,
    session: Mutex<Option<Arc<KeystoneSession>>>,
}

struct KeystoneSession {
    token: HeaderValue,
    catalog: Vec<CatalogEntry>,
}

#[derive(Deserialize)]
struct CatalogEntry {
    #[serde(rename = "type")]
    kind: String,
    #[serde(default)]
    endpoints: Vec<CatalogEndpoint>,
}

#[derive(Deserialize)]
struct CatalogEndpoint {
    interface: String,
    region: Option<String>,
    url: String,
}

impl KeystoneClient {
    pub(super) fn new(
        settings: &OpenStackSettings,
        secret: &Secret<String>,
        authorities: Option<&[u8]>,
    ) -> Result<Self, CloudError> {
        let auth = &settings.auth;
        let wrong = |error| CloudError::Settings(format!("auth_url {:?}: {error}", auth.auth_url));
        let mut url = Url::parse(&auth.auth_url).map_err(wrong)?;
        if !url.path().trim_end_matches('/').ends_with("/v3") {
            url = join_url(&url, &["v3"])?;
        }
        Ok(Self {
            http: CloudHttpClient::new(settings.timeout, authorities)?,
            url,
            identity: Secret::new(identity(auth, secret)?.to_string()),
            region: settings.region.clone(),
            interface: settings.interface.clone(),
            session: Mutex::new(None),
        })
    }

    pub(super) async fn get(
        &self,
        service: ServiceType,
        path: &[&str],
        query: &[(&str, &str)],
    ) -> Result<CloudResponse, CloudError> {
        self.call(service, Method::GET, path, query, None).await
    }

    pub(super) async fn send(
        &self,
        service: ServiceType,
        method: Method,
        path: &[&str],
        body: Option<Value>,
    ) -> Result<CloudResponse, CloudError> {
        self.call(service, method, path, &[], body).await
    }

    async fn call(
        &self,
        service: ServiceType,
        method: Method,
        path: &[&str],
        query: &[(&str, &str)],
        body: Option<Value>,
    ) -> Result<CloudResponse, CloudError> {
        let session = self.session(None).await?;
        let mut url = join_url(&self.endpoint(&session, service)?, path)?;
        if !query.is_empty() {
            url.query_pairs_mut().extend_pairs(query);
        }
        let mut headers = HeaderMap::new();
        if matches!(service, ServiceType::Containers) {
            // Groups of nodes and their removal are younger than the version that it has without this; the latest ones leave out
            // which stack a cluster is.
            let name = HeaderName::from_static("openstack-api-version");
            headers.insert(name, HeaderValue::from_static("container-infra 1.9"));
        }
        let mut request = CloudRequest {
            method,
            url,
            headers,
            body,
        };
        let token = HeaderName::from_static("x-auth-token");
        request.headers.insert(token.clone(), session.token.clone());
        match self.http.send(&request).await {
            // It was refused before anything was done, so it may be sent again.
            Err(CloudError::Refused { status: 401, .. }) => {
                let session = self.session(Some(&session)).await?;
                request.headers.insert(token, session.token.clone());
                self.http.send(&request).await
            }
            answer => answer,
        }
    }

    /// The session that there is, unless it is the one that has `expired`.
    async fn session(
        &self,
        expired: Option<&Arc<KeystoneSession>>,
    ) -> Result<Arc<KeystoneSession>, CloudError> {
        let mut kept = self.session.lock().await;
        if let Some(session) = kept.as_ref()
            && expired.is_none_or(|expired| !Arc::ptr_eq(expired, session))
        {
            return Ok(session.clone());
        }
        let session = Arc::new(self.log_in().await?);
        *kept = Some(session.clone());
        Ok(session)
    }

    async fn log_in(&self) -> Result<KeystoneSession, CloudError> {
        #[derive(Deserialize)]
        struct TokenBody {
            token: KeystoneToken,
        }
        #[derive(Deserialize)]
        struct KeystoneToken {
            #[serde(default)]
            catalog: Vec<CatalogEntry>,
        }
        let identity = serde_json::from_str(self.identity.expose());
        let request = CloudRequest {
            method: Method::POST,
            url: join_url(&self.url, &["auth", "tokens"])?,
            headers: HeaderMap::new(),
            body: identity.ok(),
        };
        let answer = self.http.send(&request).await?;
        let token = answer.headers.get("x-subject-token");
        let token = token.and_then(|token| token.to_str().ok());
        let token = token
            .ok_or_else(|| answer.unexpected_answer("the X-Subject-Token header is missing"))?;
        Ok(KeystoneSession {
            token: sensitive_header(&Secret::new(token.to_owned()))?,
            catalog: answer.read::<TokenBody>()?.token.catalog,
        })
    }

    fn endpoint(&self, session: &KeystoneSession, service: ServiceType) -> Result<Url, CloudError> {
        let fits = |endpoint: &&CatalogEndpoint| {
            let region = self.region.is_none() || self.region == endpoint.region;
            region && endpoint.interface == self.interface
        };
        let named = |name: &&str| {
            let entries = session.catalog.iter().filter(|entry| entry.kind == **name);
            entries.flat_map(|entry| &entry.endpoints).find(fits)
        };
        let found = service.names().iter().find_map(named).ok_or_else(|| {
            let region = self.region.as_deref().unwrap_or("any region");
            CloudError::Settings(format!(
                "the Keystone catalog has no {} endpoint for the {} interface in {region}",
                service.names()[0],
                self.interface
            ))
        })?;
        Url::parse(&found.url)
            .map_err(|error| CloudError::Settings(format!("{}: {error}", found.url)))
    }
}

/// The request for a token, as Keystone's third version wants it.
fn identity(auth: &KeystoneAuth, secret: &Secret<String>) -> Result<Value, CloudError> {
    let secret = secret.expose();
    let user = id_or_name(
        &auth.user_id,
        &auth.username,
        &auth.user_domain_id,
        &auth.user_domain_name,
    );
    if let Some(id) = &auth.application_credential_id {
        return Ok(application(json!({ "id": id, "secret": secret })));
    }
    let user = user.ok_or_else(|| {
        CloudError::Settings(
            "`auth` needs user_id, username or application_credential_id".to_owned(),
        )
    })?;
    if let Some(name) = &auth.application_credential_name {
        return Ok(application(
            json!({ "name": name, "secret": secret, "user": user }),
        ));
    }
    let mut user = user;
    user.insert("password".to_owned(), json!(secret));
    let project = id_or_name(
        &auth.project_id,
        &auth.project_name,
        &auth.project_domain_id,
        &auth.project_domain_name,
    );
    let scope = match (&auth.trust_id, project) {
        (Some(trust), _) => json!({ "OS-TRUST:trust": { "id": trust } }),
        (None, Some(project)) => json!({ "project": project }),
        (None, None) => {
            let why = "`auth` needs project_id, project_name or trust_id";
            return Err(CloudError::Settings(why.to_owned()));
        }
    };
    let identity = json!({ "methods": ["password"], "password": { "user": user } });
    Ok(json!({ "auth": { "identity": identity, "scope": scope } }))
}

fn application(credential: Value) -> Value {
    let method = "application_credential";
    json!({ "auth": { "identity": { "methods": [method], method: credential } } })
}

/// An id is enough; a name needs its domain, which is `Default` where nobody has made others.
fn id_or_name(
    id: &Option<String>,
    name: &Option<String>,
    domain_id: &Option<String>,
    domain: &Option<String>,
) -> Option<Map<String, Value>> {
    let value = match (id, name) {
        (Some(id), _) => json!({ "id": id }),
        (None, Some(name)) => {
            let domain = match domain_id {
                Some(id) => json!({ "id": id }),
                None => json!({ "name": domain.as_deref().unwrap_or("Default") }),
            };
            json!({ "name": name, "domain": domain })
        }
        (None, None) => return None,
    };
    value.as_object().cloned()
}
