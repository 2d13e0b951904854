//! One cloud as it is written in `clouds`, and what opens it.

use super::digitalocean::{self, DigitalOcean};
use super::exec::{self, CloudProgram};
use super::openstack::{self, MagnumCloud};
use super::{CloudError, CloudProvider};
use kopsrun_safe_types::secret::Secret;
use serde::Deserialize;
use std::path::Path;

#[derive(Debug, Clone, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum CloudSettings {
    DigitalOcean(digitalocean::DigitalOceanSettings),
    Magnum(Box<openstack::OpenStackSettings>),
    Exec(exec::ExecSettings),
}

impl CloudSettings {
    /// The file that holds the token, the password or the secret of the application credential.
    pub fn token_file(&self) -> Option<&Path> {
        match self {
            Self::DigitalOcean(settings) => settings.token_file.as_deref(),
            Self::Magnum(settings) => settings.token_file.as_deref(),
            Self::Exec(_) => None,
        }
    }

    /// The file with authorities, as PEM, that are trusted beside those of this machine.
    pub fn ca_file(&self) -> Option<&Path> {
        match self {
            Self::DigitalOcean(settings) => settings.ca_file.as_deref(),
            Self::Magnum(settings) => settings.ca_file.as_deref(),
            Self::Exec(_) => None,
        }
    }

    /// `token` and `authorities` are what those files hold, or come from elsewhere.
    pub fn open(
        self,
        name: String,
        token: Option<Secret<String>>,
        authorities: Option<&[u8]>,
    ) -> Result<Box<dyn CloudProvider>, CloudError> {
        let needed = |token: Option<Secret<String>>| {
            // A file ends with a newline, which no header may hold.
            let token = token.map(|token| Secret::new(token.expose().trim().to_owned()));
            let token = token.filter(|token| !token.expose().is_empty());
            token.ok_or_else(|| {
                CloudError::Settings(format!(
                    "clouds.{name} in the settings file needs a token: set its token_file"
                ))
            })
        };
        Ok(match self {
            Self::DigitalOcean(settings) => {
                let token = needed(token)?;
                Box::new(DigitalOcean::new(name, settings, token, authorities)?)
            }
            Self::Magnum(settings) => {
                let token = needed(token)?;
                Box::new(MagnumCloud::new(name, *settings, token, authorities)?)
            }
            Self::Exec(settings) => Box::new(CloudProgram::new(name, settings)?),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn unknown_or_missing_settings_are_reported() {
        let read = |value| {
            serde_json::from_value::<CloudSettings>(value).map_err(|error| error.to_string())
        };
        let wrong = read(json!({ "kind": "digitalocean", "skip_drian": true })).unwrap_err();
        assert!(wrong.contains("skip_drian"), "{wrong}");
        let wrong = read(json!({ "kind": "magnum", "cluster": "c418" })).unwrap_err();
        assert!(wrong.contains("auth"), "{wrong}");
        assert!(read(json!({ "kind": "azure" })).is_err());

        let token = || Some(Secret::new("t".to_owned()));
        let open = |value, token| {
            read(value)
                .unwrap()
                .open("one".to_owned(), token, None)
                .err()
        };
        let error_of =
            |error: Option<CloudError>| error.map(|error| error.to_string()).unwrap_or_default();
        let no_cluster = error_of(open(json!({ "kind": "digitalocean" }), token()));
        assert!(no_cluster.contains("`cluster`"), "{no_cluster}");
        let no_token = error_of(open(
            json!({ "kind": "digitalocean", "cluster": "c" }),
            None,
        ));
        assert!(no_token.starts_with("clouds.one in the settings file needs a token"));
        let no_user = json!({ "kind": "magnum", "cluster": "c418", "auth": { "auth_url": "https://ks:5000" } });
        assert!(error_of(open(no_user, token())).contains("username"));
        assert!(
            error_of(open(json!({ "kind": "exec", "command": [] }), None)).contains("`command`")
        );
    }
}
