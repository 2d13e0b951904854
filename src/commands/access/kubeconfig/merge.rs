//! Adds a cluster to a kubeconfig that the user already has.

use serde_json::{Value, json};

const LISTS: [&str; 3] = ["clusters", "users", "contexts"];

/// Adds the one cluster, user and context of `ours` to `theirs`, and returns their common name:
/// `wanted`, or `wanted-N` if that is taken. An entry is replaced only if it is an earlier export,
/// that is, if it has the same CA and user. The current context stays, if there is one.
///
/// The error says why `theirs` is not a kubeconfig.
pub(super) fn merge(theirs: &mut Value, ours: &Value, wanted: &str) -> Result<String, String> {
    if theirs.is_null() {
        *theirs = json!({ "apiVersion": "v1", "kind": "Config" });
    }
    let is_list = |list: &&str| theirs[list].is_null() || theirs[list].is_array();
    if theirs["kind"] != "Config" && !theirs["clusters"].is_array() || !LISTS.iter().all(is_list) {
        return Err("it is not a kubeconfig".to_owned());
    }

    let entry = |list: &str, name: &str| {
        let mut entries = theirs[list].as_array().into_iter().flatten();
        entries.find(|entry| entry["name"] == name)
    };
    let identity = |cluster: &Value| {
        ["certificate-authority-data", "tls-server-name"].map(|key| cluster["cluster"][key].clone())
    };
    let is_usable = |name: &String| {
        let is_earlier = entry("clusters", name).map(identity)
            == Some(identity(&ours["clusters"][0]))
            && entry("contexts", name).is_some_and(|context| context["context"]["user"] == **name);
        is_earlier || LISTS.iter().all(|list| entry(list, name).is_none())
    };
    let numbered = (2..=u32::MAX).map(|number| format!("{wanted}-{number}"));
    let mut names = [wanted.to_owned()].into_iter().chain(numbered);
    let name = names.find(is_usable).unwrap_or_default();

    let mut context = entry("contexts", &name).cloned().unwrap_or_default();
    context["context"]["cluster"] = name.as_str().into();
    context["context"]["user"] = name.as_str().into();
    let added = [
        ours["clusters"][0].clone(),
        ours["users"][0].clone(),
        context,
    ];
    for (list, mut new) in LISTS.into_iter().zip(added) {
        new["name"] = name.as_str().into();
        let mut entries = theirs[list].as_array().cloned().unwrap_or_default();
        entries.retain(|entry| entry["name"] != name);
        entries.push(new);
        theirs[list] = entries.into();
    }

    if theirs["current-context"].as_str().is_none_or(str::is_empty) {
        theirs["current-context"] = name.as_str().into();
    }
    Ok(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn export(authority: &str, key: &str) -> Value {
        json!({
            "clusters": [{ "name": "c", "cluster": { "certificate-authority-data": authority } }],
            "users": [{ "name": "u", "user": { "client-key-data": key } }],
        })
    }

    #[test]
    fn nothing_of_other_clusters_is_lost() {
        let before = json!({
            "kind": "Config",
            "preferences": { "colors": true },
            "current-context": "cloud",
            "clusters": [{ "name": "cloud", "cluster": { "server": "https://cloud" } }],
            "users": [{ "name": "prod", "user": { "exec": { "command": "login" } } }],
            "contexts": [{ "name": "cloud", "context": { "cluster": "cloud", "user": "prod" } }],
        });

        let mut config = before.clone();
        let mut add = |ours: Value| merge(&mut config, &ours, "prod").expect("merged");
        assert_eq!(add(export("a", "old")), "prod-2");
        assert_eq!(add(export("b", "other")), "prod-3");
        assert_eq!(add(export("a", "new")), "prod-2");

        for key in ["preferences", "current-context"] {
            assert_eq!(config[key], before[key]);
        }
        for list in LISTS {
            assert_eq!(config[list][0], before[list][0]);
            assert_eq!(config[list].as_array().map(Vec::len), Some(3));
        }
        assert_eq!(config["users"][2]["user"]["client-key-data"], "new");
    }

    #[test]
    fn other_files_are_refused() {
        for mut other in [json!({ "all": { "hosts": {} } }), json!("text"), json!([1])] {
            assert!(merge(&mut other, &export("a", "k"), "prod").is_err());
        }
    }
}
