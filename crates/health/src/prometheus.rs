//! Queries to Prometheus.

use crate::http_client::{TrustedCas, client_builder, innermost_reason};
use reqwest::redirect;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::time::Duration;

const PROMETHEUS: Duration = Duration::from_secs(10);
const MAX_ANSWER_MIB: usize = 32;
/// The usual query of a gate.
pub const CRITICAL_ALERTS: &str = r#"ALERTS{alertstate="firing",severity="critical"}"#;

pub type SeriesLabels = BTreeMap<String, String>;

/// Checks that the query has no result. Disruptive actions start only then.
///
/// # Errors
/// The query has a result, or fails.
pub async fn gate(url: &str, query: &str) -> Result<(), String> {
    match query_prometheus(url, query).await {
        Ok(series) if series.is_empty() => Ok(()),
        Ok(series) => {
            let name = series.iter().find_map(|labels| labels.get("alertname"));
            let name = name.map_or_else(|| query.to_owned(), Clone::clone);
            Err(format!("Prometheus reports {name}"))
        }
        // A failed query closes the gate, as in kured.
        Err(why) => Err(format!("the Prometheus query failed: {why}")),
    }
}

/// The labels of each series of an instant query's result.
///
/// # Errors
/// The URL is invalid, Prometheus is unreachable or returns an error, or the result is incomplete or no vector.
pub async fn query_prometheus(url: &str, query: &str) -> Result<Vec<SeriesLabels>, String> {
    // Prometheus redirects to its route prefix, and the query carries no token.
    let client = client_builder(TrustedCas::SystemAnd(None)).and_then(|builder| {
        builder
            .redirect(redirect::Policy::default())
            .timeout(PROMETHEUS)
            .build()
    });
    let mut address = url::Url::parse(&format!("{}/api/v1/query", url.trim_end_matches('/')))
        .map_err(|error| format!("{url}: {error}"))?;
    address.query_pairs_mut().append_pair("query", query);
    let request = client.map_err(|e| innermost_reason(&e))?.get(address);
    let mut answer = request.send().await.map_err(|e| innermost_reason(&e))?;
    let status = answer.status();
    if !status.is_success() {
        return Err(format!("Prometheus returned {status}"));
    }

    let mut body = Vec::new();
    while let Some(piece) = answer.chunk().await.map_err(|e| innermost_reason(&e))? {
        body.extend_from_slice(&piece);
        if body.len() > MAX_ANSWER_MIB << 20 {
            return Err(format!("the answer is larger than {MAX_ANSWER_MIB} MiB"));
        }
    }
    parse_answer(&body)
}

fn parse_answer(body: &[u8]) -> Result<Vec<SeriesLabels>, String> {
    #[derive(Deserialize)]
    struct QueryResponse {
        data: QueryData,
        #[serde(default)]
        warnings: Vec<String>,
        /// VictoriaMetrics sets it if a storage node is down.
        #[serde(default, rename = "isPartial")]
        is_partial: bool,
    }
    #[derive(Deserialize)]
    struct QueryData {
        #[serde(rename = "resultType")]
        kind: String,
        result: serde_json::Value,
    }
    #[derive(Deserialize)]
    struct QuerySeries {
        metric: SeriesLabels,
    }

    let answer: QueryResponse = serde_json::from_slice(body)
        .map_err(|error| format!("unexpected response from Prometheus: {error}"))?;
    // Thanos warns of each source that is gone. Prometheus' own remarks on the query lose no series.
    let mut warnings = answer.warnings.iter();
    if let Some(warning) = warnings.find(|text| !text.starts_with("PromQL ")) {
        return Err(format!("the answer may be incomplete: {warning:.200}"));
    }
    if answer.is_partial {
        return Err("the answer is incomplete".to_owned());
    }
    if answer.data.kind != "vector" {
        return Err(format!(
            "the query returns a {}, not a vector",
            answer.data.kind
        ));
    }
    let series: Vec<QuerySeries> = serde_json::from_value(answer.data.result)
        .map_err(|error| format!("unexpected response from Prometheus: {error}"))?;
    Ok(series.into_iter().map(|series| series.metric).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partial_answer_is_not_an_empty_one() {
        let parse = |more: &str| {
            let data = r#""data": {"resultType": "vector", "result": []}"#;
            parse_answer(format!(r#"{{"status": "success", {data}, {more}}}"#).as_bytes())
        };
        assert!(parse(r#""warnings": ["No StoreAPIs matched for this query"]"#).is_err());
        assert!(parse(r#""isPartial": true"#).is_err());
        let remark = r#""warnings": ["PromQL info: metric might not be a counter"]"#;
        assert_eq!(parse(remark), Ok(Vec::new()));
    }
}
