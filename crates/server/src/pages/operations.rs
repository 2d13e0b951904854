//! What can be started: by hand, and by schedules.

use super::request::PageRequest;
use crate::service::ApiError;
use axum::response::Response;
use minijinja::context;
use minijinja::value::Serde;

/// The daily work first, and what loses data last.
const GROUPS: [(&str, &[&str]); 6] = [
    (
        "Maintenance",
        &["patch", "upgrade", "apply", "drain", "cordon", "uncordon"],
    ),
    (
        "Nodes",
        &[
            "replace-node",
            "add-node",
            "remove-node",
            "fence",
            "unfence",
        ],
    ),
    (
        "Backups",
        &["backup-create", "backup-drill", "restore-objects"],
    ),
    (
        "Certificates",
        &[
            "renew-certificates",
            "rotate-certificates",
            "commit-rotation",
            "revert-rotation",
        ],
    ),
    ("Playbooks", &[]),
    ("When the cluster is down", &["recover", "restore-etcd"]),
];

pub(super) async fn show(page: PageRequest) -> Response {
    let names = page.service.offers.iter().map(|offer| offer.name.as_str());
    let playbooks = Vec::from_iter(names.filter(|name| name.starts_with("play-")));
    let groups = GROUPS.map(|(title, names)| {
        let names = if names.is_empty() { &playbooks } else { names };
        context! { title => title, ..page.operation_forms(names) }
    });
    page.render("operations.html", context! { groups => groups.to_vec() })
}

pub(super) async fn schedules(page: PageRequest) -> Response {
    let service = &page.service;
    // Without their state they are shown as the settings have them.
    let (schedules, unknown) = match service.schedules().await {
        Ok(schedules) => (schedules, None),
        Err(ApiError(_, why)) => (service.plans(), Some(why)),
    };
    let values = context! {
        schedules => Serde(&crate::viewer::schedules(&page.user, schedules)),
        unknown => unknown,
        leader => service.leader_status.leadership_deadline().is_some(),
        other => service.leader_status.other_leader(),
    };
    page.render("schedules.html", values)
}

#[cfg(test)]
mod tests {
    #[test]
    fn each_operation_is_in_one_group() {
        for form in crate::operation_catalog::catalog(&[]) {
            let names = super::GROUPS.iter().flat_map(|(_, names)| *names);
            assert_eq!(
                names.filter(|name| **name == form.name).count(),
                1,
                "{}",
                form.name
            );
        }
    }
}
