//! Requests for objects of any kind, and requests with other credentials than the administrator's.

use super::{KubeClient, KubeError, tunnel_connector};
use base64::{Engine, engine::general_purpose::STANDARD};
use http::Method;
use http::header::CONTENT_TYPE;
use kopsrun_safe_types::secret::Secret;
use serde_json::{Value, json};

/// The credentials with which a client authenticates to an API server.
#[derive(Clone)]
pub enum KubeIdentity {
    Anonymous,
    Token(Secret<String>),
    /// A client certificate and its key, in PEM.
    Certificate(Secret<Vec<u8>>, Secret<Vec<u8>>),
}

impl KubeClient {
    /// Returns a client of the same API servers with other credentials. It sends no request yet.
    ///
    /// # Errors
    /// This client was not made by [`Self::open`], or the certificate can't be used.
    pub fn with_identity(&self, identity: &KubeIdentity) -> Result<Self, KubeError> {
        let (Some(dialer), Some(config)) = (&self.dialer, &self.config) else {
            let why = "other credentials work only through a host";
            return Err(KubeError::Config(why.to_owned()));
        };

        let user = match identity {
            KubeIdentity::Anonymous => json!({}),
            KubeIdentity::Token(token) => json!({ "token": token.expose() }),
            KubeIdentity::Certificate(certificate, key) => json!({
                "client-certificate-data": STANDARD.encode(certificate.expose()),
                "client-key-data": STANDARD.encode(key.expose()),
            }),
        };

        let mut config = kube::Config::clone(config);
        config.auth_info = serde_json::from_value(user).map_err(KubeError::config)?;
        Ok(Self {
            client: tunnel_connector::client(dialer, &config).map_err(KubeError::config)?,
            ..self.clone()
        })
    }

    /// Sends `body` to a path, and returns the response. A PATCH is a merge patch. In an error
    /// message, `what` follows the words "failed to".
    ///
    /// # Errors
    /// No API server answers, or it refuses the request.
    pub async fn send(
        &self,
        what: &str,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Result<Value, KubeError> {
        let format = match method {
            Method::PATCH => "application/merge-patch+json",
            _ => "application/json",
        };
        let answer = self.call(what, || async {
            let request = http::Request::builder().method(method.clone()).uri(path);
            let request = request
                .header(CONTENT_TYPE, format)
                .body(body.to_string().into_bytes());
            let request = request.map_err(kube::Error::HttpError)?;
            self.client.request(request).await
        });
        answer.await
    }
}
