//! Finds a bucket's settings and credentials as the AWS tools do: in the environment, then in a profile.

use super::time_limit::LONGEST_SECONDS;
use kopsrun_health::http_client::{TrustedCas, client_builder};
use object_store::CredentialProvider;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use reqsign_aws_core::{
    Credential, DefaultCredentialProvider, ProcessCredentialProvider, Profile, SharedConfig,
};
use reqsign_command_execute_tokio::TokioCommandExecute;
use reqsign_core::{Context, FileRead, ProvideCredential, SigningCredential, StaticEnv};
use reqsign_crypto_rustcrypto::RustCryptoProvider;
use reqsign_http_send_reqwest::ReqwestHttpSend;
use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::Mutex;

/// The settings with which a profile says how it logs in.
const LOGINS: [&str; 6] = [
    "aws_access_key_id",
    "role_arn",
    "sso_session",
    "sso_start_url",
    "login_session",
    "credential_process",
];

/// The sources of a bucket's settings.
pub struct AwsSources {
    /// The values of `endpoint`, `region` and `profile` in the store's URL. They take precedence.
    pub in_url: BTreeMap<String, String>,
    pub environment: Arc<BTreeMap<String, String>>,
    pub home: PathBuf,
}

/// All that a client needs, apart from the bucket.
pub(super) struct AwsAccess {
    /// The settings, by the lowercase names of their environment variables.
    pub(super) settings: BTreeMap<String, String>,
    /// A PEM bundle of CAs that are trusted in addition to the controller's.
    pub(super) authorities: Option<Vec<u8>>,
    /// The profile's login. With `None`, the keys in `settings` count, or else the machine's own role.
    pub(super) login: Option<AwsCredentialProvider>,
}

impl AwsSources {
    /// Reads the settings, and logs in if a profile is to be used.
    pub(super) async fn resolve_access(&self) -> io::Result<AwsAccess> {
        let mut variables = BTreeMap::clone(&self.environment);
        variables.retain(|name, value| name.starts_with("AWS_") && !value.is_empty());
        let mut settings: BTreeMap<_, _> = variables
            .iter()
            .map(|(name, value)| (name.to_ascii_lowercase(), value.clone()))
            .collect();
        let files = ProfileFiles::default();
        let context = Context::new()
            .with_file_read(files.clone())
            .with_env(StaticEnv {
                home_dir: Some(self.home.clone()),
                envs: variables.into_iter().collect(),
            });

        let in_url = self.in_url.get("profile");
        let named = in_url.or(settings.get("aws_profile")).cloned();
        let config = SharedConfig::new().with_profile(named.as_deref().unwrap_or("default"));
        let profile = config.load(&context).await.map_err(io::Error::other)?;
        if let Some(why) = files.failure.get() {
            return Err(io::Error::other(why.as_str()));
        }

        let has_any = |names: &[&str]| names.iter().any(|name| profile.get(name).is_some());
        let has_keys = in_url.is_none() && settings.contains_key("aws_access_key_id");
        let is_usable =
            has_any(&LOGINS) || has_keys && has_any(&["region", "endpoint_url", "ca_bundle"]);
        if let Some(name) = named
            && !is_usable
        {
            return Err(io::Error::other(format!(
                "there is no profile '{name}' with credentials in the AWS config or credentials file"
            )));
        }

        let read_url = |name: &str| self.in_url.get(name).map(String::as_str);
        for (name, value) in [
            ("aws_region", read_url("region").or(profile.region())),
            ("aws_endpoint_url", profile.endpoint_url()),
            ("aws_endpoint_url_s3", read_url("endpoint")),
        ] {
            settings.extend(value.map(|value| (name.to_owned(), value.to_owned())));
        }

        let bundle = settings.get("aws_ca_bundle").map(String::as_str);
        let bundle = bundle.or(profile.get("ca_bundle"));
        let authorities = match bundle.and_then(|file| context.expand_home_dir(file)) {
            Some(file) => Some(read_file(&file).await?),
            None => None,
        };

        let mut login = None;
        if has_any(&LOGINS) && !has_keys {
            let region = settings.get("aws_region").map(String::as_str);
            let own = ProfileLogin::new(profile, context, region, authorities.as_deref())?;
            own.fetch_credential().await?;
            login = Some(Arc::new(own) as _);
        }
        Ok(AwsAccess {
            settings,
            authorities,
            login,
        })
    }
}

async fn read_file(path: &str) -> io::Result<Vec<u8>> {
    let content = tokio::fs::read(path).await;
    content.map_err(|error| io::Error::other(format!("{path}: {error}")))
}

/// Reads files for the library, which would take an unreadable one for missing.
#[derive(Debug, Clone, Default)]
struct ProfileFiles {
    failure: Arc<OnceLock<String>>,
}

impl FileRead for ProfileFiles {
    async fn file_read(&self, path: &str) -> reqsign_core::Result<Vec<u8>> {
        let content = tokio::fs::read(path).await;
        if let Err(error) = &content
            && error.kind() != io::ErrorKind::NotFound
        {
            self.failure.get_or_init(|| format!("{path}: {error}"));
        }
        Ok(content?)
    }
}

/// The credentials of one profile, and of nothing else. They are renewed before they expire.
#[derive(Debug)]
struct ProfileLogin {
    profile: Profile,
    context: Context,
    chain: DefaultCredentialProvider,
    current: Mutex<Option<Credential>>,
}

impl ProfileLogin {
    fn new(
        profile: Profile,
        context: Context,
        region: Option<&str>,
        authorities: Option<&[u8]>,
    ) -> io::Result<Self> {
        let mut chain = DefaultCredentialProvider::builder().with_profile(profile.name());
        if profile.get("credential_source") != Some("Environment") {
            chain = chain.no_env();
        }
        // A role names its source, and fails without it. Any other profile would fall through to these.
        if profile.get("role_arn").is_none() {
            chain = chain.no_web_identity().no_process().no_ecs().no_imds();
        }

        // STS needs a region, and the store's URL may be the only place that has one.
        let mut envs = context.env_vars();
        envs.insert(
            "AWS_REGION".to_owned(),
            region.unwrap_or("us-east-1").to_owned(),
        );
        let home_dir = context.home_dir();
        let client = client_builder(TrustedCas::SystemAnd(authorities));
        let client = client
            .and_then(|client| client.build())
            .map_err(io::Error::other)?;
        // With a time limit, the program is also ended when nobody waits for it any more.
        let programs = TokioCommandExecute.with_timeout(Duration::from_secs(LONGEST_SECONDS));
        Ok(Self {
            profile,
            context: context
                .with_env(StaticEnv { home_dir, envs })
                .with_http_send(ReqwestHttpSend::new(client))
                .with_command_execute(programs)
                .with_crypto(RustCryptoProvider),
            chain: chain.build(),
            current: Mutex::default(),
        })
    }

    async fn fetch_credential(&self) -> io::Result<Credential> {
        let mut current = self.current.lock().await;
        if !current.is_valid() {
            let found = self.log_in().await;
            *current = found.map_err(|why| self.describe_failure(&why.to_string()))?;
        }
        let why = "it has no complete keys, role, SSO login or credential_process";
        current.clone().ok_or_else(|| self.describe_failure(why))
    }

    async fn log_in(&self) -> reqsign_core::Result<Option<Credential>> {
        let found = self.chain.provide_credential(&self.context).await?;
        match self.profile.get("credential_process") {
            // The chain would hide the program's failure, and not look into the credentials file.
            Some(command) if found.is_none() => {
                let process = ProcessCredentialProvider::new().with_command(command);
                process.provide_credential(&self.context).await
            }
            _ => Ok(found),
        }
    }

    fn describe_failure(&self, why: &str) -> io::Error {
        let name = self.profile.name();
        io::Error::other(format!("the AWS profile '{name}' can't log in: {why}"))
    }
}

#[async_trait::async_trait]
impl CredentialProvider for ProfileLogin {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let found = self.fetch_credential().await;
        let found = found.map_err(|error| object_store::Error::Generic {
            store: "S3",
            source: error.into(),
        })?;
        Ok(Arc::new(AwsCredential {
            key_id: found.access_key_id,
            secret_key: found.secret_access_key,
            token: found.session_token.filter(|token| !token.is_empty()),
        }))
    }
}
