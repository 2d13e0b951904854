//! A request for a page, with what all pages show.

use super::draw;
use crate::http::users::{AuthenticatedUser, UserRole};
use crate::service::{ApiError, ClusterService};
use axum::extract::FromRequestParts;
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use minijinja::value::Serde;
use minijinja::{Value, context};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Nodes and tasks that a page has, unless all are asked for: it stays light, however large the cluster is.
pub(super) const SHORT: usize = 100;

pub(super) struct PageRequest {
    pub service: Arc<ClusterService>,
    pub user: AuthenticatedUser,
    pub query: BTreeMap<String, String>,
    /// The entry of the navigation that the page belongs to.
    section: String,
}

impl FromRequestParts<Arc<ClusterService>> for PageRequest {
    type Rejection = StatusCode;

    async fn from_request_parts(
        parts: &mut Parts,
        service: &Arc<ClusterService>,
    ) -> Result<Self, StatusCode> {
        let user = parts.extensions.get::<AuthenticatedUser>();
        let query = parts.uri.query().unwrap_or_default().as_bytes();
        Ok(Self {
            service: Arc::clone(service),
            user: user.ok_or(StatusCode::UNAUTHORIZED)?.clone(),
            query: url::form_urlencoded::parse(query).into_owned().collect(),
            section: match parts.uri.path().split('/').nth(1) {
                None | Some("nodes") => "/".to_owned(),
                Some(first) => format!("/{first}"),
            },
        })
    }
}

impl PageRequest {
    /// Empty if the address has none.
    pub fn parameter(&self, name: &str) -> &str {
        self.query.get(name).map_or("", |text| text.trim())
    }

    pub fn wants_all(&self) -> bool {
        self.parameter("all") == "yes"
    }

    pub fn is_operator(&self) -> bool {
        self.user.role >= UserRole::Operator
    }

    /// What the forms of these operations need, in this order.
    pub fn operation_forms(&self, names: &[&str]) -> Value {
        let offers = &self.service.offers;
        let find = |name: &&str| offers.iter().find(|offer| offer.name == *name);
        let offers: Vec<_> = names.iter().filter_map(find).collect();
        let hosts = self.service.site.inventory.hosts();
        // A list of thousands in each form would be megabytes. Without one, the name is typed.
        let listed = if hosts.len() > SHORT { &[] } else { &hosts[..] };
        let hosts: Vec<String> = listed.iter().map(ToString::to_string).collect();
        context! { offers => Serde(&offers), hosts => hosts }
    }

    pub fn render(&self, template: &str, values: Value) -> Response {
        let common = context! {
            here => self.section.as_str(),
            cluster => self.service.cluster_name.as_str(),
            user => self.user.name.as_str(),
            is_operator => self.is_operator(),
        };
        draw(template, context! { ..values, ..common })
    }

    pub fn render_error(&self, ApiError(status, why): ApiError) -> Response {
        let values = context! { status => status.as_u16(), why => why };
        (status, self.render("trouble.html", values)).into_response()
    }
}
