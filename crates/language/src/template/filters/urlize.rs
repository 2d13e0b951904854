//! `urlize`: web and mail addresses in a text become HTML links.

use super::text::escape_html;
use super::text::with_trust_of;
use super::{FilterEntry, filter};
use crate::template::eval::args::{CallArgs, flag, optional_int, text_of};
use crate::template::eval::{EvalResult, TemplateInterpreter};
use crate::value::Value;
use fancy_regex::Regex;
use std::collections::BTreeSet;
use std::sync::LazyLock;

pub(super) const FILTERS: &[FilterEntry] = &[filter(
    "urlize",
    urlize,
    (
        "'a@b.org' | urlize",
        r#"'<a href="mailto:a@b.org">a@b.org</a>'"#,
    ),
)];

static WEB_ADDRESS: LazyLock<Regex> = LazyLock::new(|| {
    let hosts = [
        r"(https?://|www\.)([\w%-]+\.)*([a-z]{2,}|xn--[\w%]{2,})",
        r"([\w%-]{2,}\.)+(com|edu|gov|info|int|mil|net|org)",
        r"https?://((\d{1,3}\.){3}\d{1,3}|\[[\da-f:]{2,}\])",
    ];
    Regex::new(&format!(
        r"(?i)^({})(:\d{{1,5}})?([/?#].*)?$",
        hosts.join("|")
    ))
    .expect("the pattern is valid")
});
static MAIL_ADDRESS: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"^(mailto:.+|(?!www\.|@)[^:]+)@\w[\w.-]*\.\w+$").expect("the pattern is valid")
});

/// What stands before an address, the address, and what follows. A bracket that opens in the address closes in it.
fn split_punctuation(word: &str) -> [&str; 3] {
    let rest = word.trim_start_matches(['(', '<']);
    let mut end = rest.trim_end().trim_end_matches([')', '>', '.', ',']).len();
    for (open, close) in [('(', ')'), ('<', '>')] {
        let opened = rest[..end].matches(open).count();
        if opened > rest[..end].matches(close).count() {
            end +=
                (rest[end..].match_indices(close).take(opened).last()).map_or(0, |(at, _)| at + 1);
        }
    }
    [&word[..word.len() - rest.len()], &rest[..end], &rest[end..]]
}

fn urlize(_: &mut TemplateInterpreter, value: &Value, args: CallArgs) -> EvalResult {
    let names = [
        "trim_url_limit",
        "nofollow",
        "target",
        "rel",
        "extra_schemes",
    ];
    let [limit, nofollow, target, rel, schemes] = args.bind("urlize", names)?;
    let limit =
        optional_int("trim_url_limit", limit)?.and_then(|limit| usize::try_from(limit).ok());
    let [target, rel] = [target, rel].map(|text| {
        text.filter(Value::truthy)
            .map(|text| escape_html(&text.to_text()))
    });
    let mut relations = BTreeSet::from(["noopener"]);
    relations.extend(rel.iter().flat_map(|rel| rel.split_whitespace()));
    relations.extend(flag(nofollow.as_ref(), false)?.then_some("nofollow"));
    let mut attributes = format!(r#" rel="{}""#, Vec::from_iter(relations).join(" "));
    attributes.extend(target.map(|target| format!(r#" target="{target}""#)));
    let schemes = schemes
        .filter(Value::truthy)
        .map(|all| all.iterate())
        .transpose()?;
    let schemes = Vec::from_iter(schemes.iter().flatten().map(Value::to_text));
    let mut html = String::new();
    for word in text_of(value)?.split_inclusive(char::is_whitespace) {
        let [before, address, after] = split_punctuation(word).map(escape_html);
        let link = if WEB_ADDRESS.is_match(address.as_str()).unwrap_or(false) {
            let scheme = if address.starts_with("http://") || address.starts_with("https://") {
                ""
            } else {
                "https://"
            };
            let cut = limit.and_then(|limit| address.char_indices().nth(limit));
            let shown = cut.map_or_else(
                || address.clone(),
                |(at, _)| format!("{}...", &address[..at]),
            );
            format!(r#"<a href="{scheme}{address}"{attributes}>{shown}</a>"#)
        } else if MAIL_ADDRESS.is_match(address.as_str()).unwrap_or(false) {
            let address = address.strip_prefix("mailto:").unwrap_or(&address);
            format!(r#"<a href="mailto:{address}">{address}</a>"#)
        } else if schemes
            .iter()
            .any(|scheme| address.starts_with(scheme) && address != *scheme)
        {
            format!(r#"<a href="{address}"{attributes}>{address}</a>"#)
        } else {
            address
        };
        html.extend([before, link, after]);
    }
    Ok(with_trust_of(value, html))
}
