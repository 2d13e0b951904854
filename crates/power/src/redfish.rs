//! A BMC that speaks Redfish (DMTF DSP0266; the schema ComputerSystem).

use crate::clouds::CloudMachine;
use crate::error::brief;
use crate::http::{CloudHttpClient, CloudRequest, CloudResponse, sensitive_header};
use crate::{CloudError, PowerControl, PowerState};
use base64::{Engine, engine::general_purpose::STANDARD};
use futures::future::BoxFuture;
use kopsrun_safe_types::secret::Secret;
use reqwest::header::{AUTHORIZATION, HeaderMap, LOCATION};
use reqwest::{Method, Url};
use serde_json::{Value, json};

const SYSTEMS: &str = "/redfish/v1/Systems";
const MAX_REDIRECTS: u32 = 3;

pub(crate) struct RedfishClient {
    /// Of the BMC, or of one of its systems.
    url: Url,
    headers: HeaderMap,
    /// An error page may quote them.
    secrets: [Secret<String>; 2],
    http: CloudHttpClient,
}

impl RedfishClient {
    pub(crate) fn new(
        url: &str,
        username: &str,
        password: Secret<String>,
        http: CloudHttpClient,
    ) -> Result<Self, CloudError> {
        let is_usable = |url: &Url| {
            let path = url.path().trim_end_matches('/');
            url.scheme() == "https"
                && url.username().is_empty()
                && url.password().is_none()
                && url.query().is_none()
                && (["", "/redfish/v1"].contains(&path) || path.starts_with(SYSTEMS))
        };
        let url = Url::parse(url).ok().filter(is_usable).ok_or_else(|| {
            CloudError::Settings(format!("`redfish` must be https://HOST or https://HOST{SYSTEMS}/ID, without a user or a password"))
        })?;
        let login = Secret::new(STANDARD.encode(format!("{username}:{}", password.expose())));
        let header = sensitive_header(&Secret::new(format!("Basic {}", login.expose())))?;
        Ok(Self {
            url,
            headers: HeaderMap::from_iter([(AUTHORIZATION, header)]),
            secrets: [login, password],
            http,
        })
    }

    /// `path` may come from the BMC, so it can't lead to another server.
    async fn send(&self, path: &str, body: Option<Value>) -> Result<CloudResponse, CloudError> {
        let method = if body.is_some() {
            Method::POST
        } else {
            Method::GET
        };
        let mut request = CloudRequest {
            method,
            url: self.url.clone(),
            headers: self.headers.clone(),
            body,
        };
        request.url.set_path(path);

        let mut redirects = 0;
        loop {
            let answer = self.http.send(&request).await;
            let answer = answer.map_err(|error| error.without_secrets(&self.secrets))?;
            if !answer.status.is_redirection() {
                return Ok(answer);
            }
            // HPE's iLO 4 redirects to the path with a slash at its end.
            let location = answer.headers.get(LOCATION);
            let target = location.and_then(|text| request.url.join(text.to_str().ok()?).ok());
            redirects += 1;
            match target {
                Some(target) if redirects <= MAX_REDIRECTS => request.url.set_path(target.path()),
                _ => return Err(answer.unexpected_answer("its redirects lead nowhere")),
            }
        }
    }

    /// Of several systems none is chosen by its UUID: a kubelet could report that of another machine.
    async fn read_system(&self) -> Result<Value, CloudError> {
        if self.url.path().trim_end_matches('/').len() > SYSTEMS.len() {
            return self.send(self.url.path(), None).await?.read();
        }
        let answer = self.send(SYSTEMS, None).await?;
        let list: Value = answer.read()?;
        let members = list["Members"].as_array().into_iter().flatten();
        match Vec::from_iter(members.filter_map(|one| one["@odata.id"].as_str()))[..] {
            [only] => self.send(only, None).await?.read(),
            [] => Err(answer.unexpected_answer("it lists no system")),
            ref all => Err(CloudError::Settings(format!(
                "it has {} systems; add the path of one to `redfish`: {}",
                all.len(),
                brief(&all.join(", "))
            ))),
        }
    }
}

impl PowerControl for RedfishClient {
    fn name(&self) -> &str {
        self.url.as_str().trim_end_matches('/')
    }

    fn power<'a>(&'a self, _: &'a CloudMachine) -> BoxFuture<'a, Result<PowerState, CloudError>> {
        Box::pin(async {
            Ok(match self.read_system().await?["PowerState"].as_str() {
                Some("On") => PowerState::Running,
                Some("Off") => PowerState::Stopped,
                other => PowerState::Changing(brief(other.unwrap_or("unknown"))),
            })
        })
    }

    fn set_power<'a>(
        &'a self,
        _: &'a CloudMachine,
        is_on: bool,
    ) -> BoxFuture<'a, Result<(), CloudError>> {
        Box::pin(async move {
            let system = self.read_system().await?;
            let target = system["Actions"]["#ComputerSystem.Reset"]["target"].as_str();
            let target = target.ok_or_else(|| {
                CloudError::Settings("its system has no action ComputerSystem.Reset".to_owned())
            })?;
            let body = json!({ "ResetType": if is_on { "On" } else { "ForceOff" } });
            self.send(target, Some(body)).await.map(drop)
        })
    }

    fn read_uuid(&self) -> BoxFuture<'_, Result<Option<String>, CloudError>> {
        Box::pin(async {
            Ok(self.read_system().await?["UUID"]
                .as_str()
                .map(brief)
                .filter(|uuid| !uuid.is_empty()))
        })
    }
}
