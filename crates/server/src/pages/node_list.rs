//! The table of nodes: filtered, sorted and cut into pages here, so that a browser gets no more for a big cluster than for a small one.

use super::request::SHORT;
use kopsrun_cluster::ReleaseVersion;
use kopsrun_reports::cluster_status::NodeLine;
use serde::Serialize;

/// The parameters of the page's address, as they were typed.
#[derive(Clone, Copy, Default)]
pub(super) struct NodeQuery<'a> {
    /// Words. A node must have each in one of its columns.
    pub(super) filter: &'a str,
    /// `name`, `version` or `address`. Otherwise nodes with a problem come first, then those with a role.
    pub(super) sort: &'a str,
    /// Counted from 1. One that doesn't exist gives the nearest: nodes may leave while a page is open.
    pub(super) page: &'a str,
}

#[derive(Serialize)]
pub(super) struct NodeListPage<'a> {
    nodes: Vec<&'a NodeLine>,
    /// On all pages.
    count: usize,
    page: usize,
    pages: usize,
    /// The cluster has more nodes than fit on a page.
    is_long: bool,
    filter: &'a str,
    sort: &'a str,
    previous: Option<String>,
    next: Option<String>,
}

fn has_word(node: &NodeLine, word: &str) -> bool {
    let state = if node.ready == "True" {
        "ready"
    } else {
        "notready"
    };
    let texts = [&node.name, &node.version, &node.address, &node.zone].into_iter();
    let mut texts = (texts.chain(&node.roles)).chain(node.taints.iter().map(|taint| &taint.key));
    word == state
        || word == "cordoned" && node.cordoned.is_some()
        || word == "worker" && node.roles.is_empty()
        || word != "ready" && texts.any(|text| text.to_lowercase().contains(word))
}

impl<'a> NodeQuery<'a> {
    /// `all`: in the order of their names.
    pub(super) fn select_page(self, all: &'a [NodeLine]) -> NodeListPage<'a> {
        let (words, is_long) = (self.filter.to_lowercase(), all.len() > SHORT);
        let matches = |node: &&NodeLine| words.split_whitespace().all(|word| has_word(node, word));
        let mut nodes = Vec::from_iter(all.iter().filter(matches));
        match self.sort {
            "version" => nodes.sort_by_cached_key(|node| ReleaseVersion::parse(&node.version)),
            "address" => {
                nodes.sort_by_cached_key(|node| node.address.parse::<std::net::IpAddr>().ok());
            }
            "name" => {}
            _ if !is_long => {}
            _ => nodes.sort_by_key(|node| {
                let is_well = node.ready == "True" && node.cordoned.is_none();
                (is_well, node.roles.is_empty())
            }),
        }
        let (count, pages) = (nodes.len(), nodes.len().div_ceil(SHORT).max(1));
        let page = self.page.parse::<usize>().unwrap_or(1).clamp(1, pages);
        NodeListPage {
            nodes: nodes
                .into_iter()
                .skip((page - 1) * SHORT)
                .take(SHORT)
                .collect(),
            count,
            page,
            pages,
            is_long,
            filter: self.filter,
            sort: self.sort,
            previous: (page > 1).then(|| self.make_link(page - 1)),
            next: (page < pages).then(|| self.make_link(page + 1)),
        }
    }

    fn make_link(self, page: usize) -> String {
        let page = page.to_string();
        let pairs = [
            ("filter", self.filter),
            ("sort", self.sort),
            ("page", &page),
        ];
        let mut query = url::form_urlencoded::Serializer::new(String::new());
        format!("/?{}#nodes", query.extend_pairs(pairs).finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn make_nodes() -> Vec<NodeLine> {
        let node = |number: usize| NodeLine {
            name: format!("w{number:04}"),
            ready: if number == 4321 { "Unknown" } else { "True" }.to_owned(),
            version: if number == 77 { "v1.34.9" } else { "v1.34.10" }.to_owned(),
            address: format!("10.1.{}.{}", number / 250, number % 250),
            ..crate::cluster_cache::tests::make_node("")
        };
        (0..5000).map(node).collect()
    }

    #[test]
    fn nodes_are_filtered_sorted_and_paged() {
        let all = make_nodes();
        let select = |filter, sort, page| NodeQuery { filter, sort, page }.select_page(&all);
        let first = |list: NodeListPage<'_>| (list.nodes[0].name.clone(), list.count);
        assert_eq!(first(select("", "", "")), ("w4321".to_owned(), 5000));
        assert_eq!(first(select("", "version", "x")).0, "w0077");
        assert_eq!(first(select("", "address", "2")).0, "w0100");
        assert_eq!(first(select("", "name", "99")).0, "w4900");
        assert_eq!(first(select("NotReady", "", "")), ("w4321".to_owned(), 1));
        assert_eq!(first(select("Ready w432", "", "")), ("w4320".to_owned(), 9));
        assert_eq!(select("none", "", "3").nodes.len(), 0);
    }

    #[test]
    fn the_page_links_to_the_next_with_the_same_filter() {
        let all = make_nodes();
        let query = NodeQuery {
            filter: "ready w1",
            sort: "name",
            page: "2",
        };
        let list = minijinja::value::Serde(query.select_page(&all));
        let template = super::super::TEMPLATES.get_template("node_list.html");
        let values = minijinja::context! { list => list };
        let text = template.and_then(|one| one.render(values)).expect("a page");
        assert_eq!(text.matches("<th scope=\"row\"").count(), SHORT);
        for part in [
            "1000 nodes",
            "page 2 of 10",
            "filter=ready+w1&amp;sort=name&amp;page=3",
        ] {
            assert!(text.contains(part), "no {part} in {text}");
        }
    }
}
