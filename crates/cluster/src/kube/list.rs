//! Lists in pages, so that no response grows with the cluster
//! (<https://kubernetes.io/docs/reference/using-api/api-concepts/#retrieving-large-results-sets-in-chunks>).

use super::answer_limit::MAX_RESPONSE_BYTES;
use super::{KubeClient, KubeError, Node, Pod, cordoned_by};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ListMeta;
use kube::api::ListParams;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

/// The number of objects in a page, the same as kubectl asks for.
const PAGE_SIZE: u32 = 500;
/// The minimum number of bytes that a page counts as, so that endless empty pages reach the limit.
const MIN_PAGE_BYTES: usize = 64 << 10;
/// The limit in bytes for a list that isn't kept in memory: 150,000 pods of 25 KiB.
pub(super) const MAX_STREAM_BYTES: usize = 4000 << 20;

/// An object in a list.
pub(super) trait ListItem: DeserializeOwned {
    /// Drops the fields that kopsrun never reads. Once parsed, the managed fields are larger than
    /// the rest of an object.
    fn trim(&mut self);
}

impl ListItem for Node {
    fn trim(&mut self) {
        if cordoned_by(self).is_none() {
            self.metadata.managed_fields = None;
        }
        if let Some(status) = &mut self.status {
            status.images = None;
            status.capacity = None;
        }
    }
}

impl ListItem for Pod {
    fn trim(&mut self) {
        self.metadata.managed_fields = None;
    }
}

impl ListItem for Value {
    fn trim(&mut self) {
        if let Some(Self::Object(metadata)) = self.get_mut("metadata") {
            metadata.shift_remove("managedFields");
        }
    }
}

/// A list item that is trimmed before the next one is parsed.
struct TrimmedItem<T>(T);

impl<'de, T: ListItem> Deserialize<'de> for TrimmedItem<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let mut item = T::deserialize(from)?;
        item.trim();
        Ok(Self(item))
    }
}

#[derive(Deserialize)]
#[serde(bound = "T: ListItem")]
struct ListPage<T> {
    #[serde(default)]
    metadata: ListMeta,
    items: Option<Vec<TrimmedItem<T>>>,
}

impl KubeClient {
    /// Returns all objects at `path`, which may have a query.
    pub(super) async fn list<T: ListItem>(
        &self,
        what: &str,
        path: &str,
    ) -> Result<Vec<T>, KubeError> {
        let mut all = Vec::new();
        self.visit_list(what, path, MAX_RESPONSE_BYTES, |item| all.push(item))
            .await?;
        Ok(all)
    }

    /// Calls `visit` once for each object, even if a page is requested again. All pages show the
    /// same moment. `longest` is the limit in bytes for all pages together.
    pub(super) async fn visit_list<T: ListItem>(
        &self,
        what: &str,
        path: &str,
        longest: usize,
        mut visit: impl FnMut(T),
    ) -> Result<(), KubeError> {
        let mut params = ListParams::default().limit(PAGE_SIZE);
        let mut length = 0;
        while length < longest {
            let (page, bytes) = self.call(what, || self.read_page(path, &params)).await?;
            length += bytes.max(MIN_PAGE_BYTES);
            for TrimmedItem(item) in page.items.into_iter().flatten() {
                visit(item);
            }
            match page.metadata.continue_ {
                Some(token) if !token.is_empty() => params.continue_token = Some(token),
                _ => return Ok(()),
            }
        }

        Err(KubeError::Refused(format!(
            "failed to {what}: the list is longer than {} MiB",
            longest >> 20
        )))
    }

    /// Reads one page, and returns it with its length in bytes.
    async fn read_page<T: ListItem>(
        &self,
        path: &str,
        params: &ListParams,
    ) -> Result<(ListPage<T>, usize), kube::Error> {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let paged = kube::core::Request::new(path).list(params);
        let paged = paged.map_err(kube::Error::BuildRequest)?;
        let request = http::Request::get(format!("{}&{query}", paged.uri())).body(Vec::new());
        let request = request.map_err(kube::Error::HttpError)?;

        let text = self.client.request_text(request).await?;
        let page = serde_json::from_str(&text).map_err(kube::Error::SerdeError)?;
        Ok((page, text.len()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http::{Request, Response};
    use kube::client::Body;
    use serde_json::json;
    use std::convert::Infallible;
    use std::sync::atomic::{AtomicBool, Ordering};

    /// Returns a client of a fake API server, because a real one can't be made to fail at one page.
    /// `answer` gets the query of each request.
    fn serve(answer: impl Fn(&str) -> (u16, Value) + Send + 'static) -> KubeClient {
        let server = tower::service_fn(move |request: Request<Body>| {
            let (code, body) = answer(request.uri().query().unwrap_or_default());
            let body = Body::from(body.to_string().into_bytes());
            let response = Response::builder().status(code).body(body);
            std::future::ready(Ok::<_, Infallible>(response.expect("a response")))
        });
        KubeClient {
            client: kube::Client::new(server, "default"),
            ..KubeClient::without_server()
        }
    }

    #[tokio::test]
    async fn a_page_that_fails_is_asked_for_again_and_counts_once() {
        let has_failed = AtomicBool::new(false);
        let kube = serve(move |query| {
            assert!(query.contains("limit=500") && query.ends_with("&labelSelector=a"));
            if !query.contains("continue=x%26y") {
                let page = json!({ "metadata": { "continue": "x&y" }, "items": [1, 2] });
                (200, page)
            } else if has_failed.swap(true, Ordering::Relaxed) {
                (200, json!({ "metadata": { "continue": "" }, "items": [3] }))
            } else {
                let status = json!({ "status": "Failure", "message": "no etcd", "code": 503 });
                (503, status)
            }
        });

        let all = kube.list::<Value>("list", "/api/v1/pods?labelSelector=a");
        assert_eq!(all.await.expect("a list"), [1, 2, 3]);
    }

    #[tokio::test]
    async fn an_election_in_etcd_fails_no_list() {
        let has_failed = AtomicBool::new(false);
        let kube = serve(move |_| {
            if has_failed.swap(true, Ordering::Relaxed) {
                return (200, json!({ "metadata": {}, "items": [1] }));
            }
            let message = "etcdserver: leader changed";
            let status = json!({ "status": "Failure", "message": message, "code": 500 });
            (500, status)
        });

        let all = kube.list::<Value>("list", "/api/v1/pods");
        assert_eq!(all.await.expect("a list"), [1]);
    }

    #[tokio::test]
    async fn a_list_without_a_last_page_is_refused() {
        let kube = serve(|_| (200, json!({ "metadata": { "continue": "x" } })));
        let why = kube.nodes().await.expect_err("a refusal").to_string();
        assert!(why.contains("longer than 512 MiB"), "{why}");
    }
}
