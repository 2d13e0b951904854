//! The inventory variable `fence` of one host. It is read by hand, because serde's errors quote values.

use crate::clouds::CloudSettings;
use crate::fence_agent::FenceAgent;
use crate::http::{CloudHttpClient, DeviceTrust};
use crate::redfish::RedfishClient;
use crate::{CloudError, PowerControl};
use jiff::SignedDuration;
use kopsrun_safe_types::secret::Secret;
use serde::Deserialize;
use serde_json::Value;
use std::path::{Path, PathBuf};

/// BMCs have slow processors.
const REDFISH_TIMEOUT: SignedDuration = SignedDuration::from_secs(30);
/// The keys of each kind. The first one names it.
const KINDS: [&[&str]; 3] = [
    &[
        "redfish",
        "username",
        "password",
        "ca",
        "validate_certs",
        "uuid",
    ],
    &["agent", "options"],
    &["cloud"],
];

/// What switches one machine.
pub struct FenceDevice {
    pub control: Box<dyn PowerControl>,
    /// The machine's UUID, if the inventory says it.
    pub uuid: Option<String>,
}

impl FenceDevice {
    /// Sends nothing yet. `resolve_path` says where a file is that `fence` names.
    ///
    /// # Errors
    /// A key is missing, unknown or has a wrong value, or a file can't be read.
    pub fn open(fence: &Value, resolve_path: &dyn Fn(&str) -> PathBuf) -> Result<Self, CloudError> {
        let known = KINDS.iter().find(|keys| fence.get(keys[0]).is_some());
        let known = known.ok_or_else(|| {
            CloudError::Settings(
                "it must be a mapping with `redfish`, `agent` or `cloud`".to_owned(),
            )
        })?;
        if let Some((key, _)) = fence
            .as_object()
            .into_iter()
            .flatten()
            .find(|(key, _)| !known.contains(&key.as_str()))
        {
            // Without a space behind the colon, the value is a part of the key.
            let key = key.split([':', '=', ' ']).next().unwrap_or_default();
            return Err(CloudError::Settings(format!(
                "unknown key `{key}`; expected: {}",
                known.join(", ")
            )));
        }
        let control: Box<dyn PowerControl> = match known[0] {
            "redfish" => Box::new(open_redfish(fence, resolve_path)?),
            "agent" => Box::new(open_agent(fence)?),
            _ => open_cloud(&fence["cloud"], resolve_path)?,
        };
        Ok(Self {
            control,
            uuid: fence
                .get("uuid")
                .map(|_| read_text(fence, "uuid"))
                .transpose()?,
        })
    }
}

fn read_text(mapping: &Value, key: &str) -> Result<String, CloudError> {
    match &mapping[key] {
        Value::String(text) => Ok(text.clone()),
        Value::Number(number) => Ok(number.to_string()),
        Value::Bool(is_set) => Ok(u8::from(*is_set).to_string()),
        Value::Null => Err(CloudError::Settings(format!(
            "`{}` has no value",
            key.split([':', '=']).next().unwrap_or_default()
        ))),
        _ => Err(CloudError::Settings(format!(
            "`{key}` must be text or a number"
        ))),
    }
}

fn read_file(resolve_path: &dyn Fn(&str) -> PathBuf, file: &Path) -> Result<String, CloudError> {
    let path = resolve_path(&file.to_string_lossy());
    std::fs::read_to_string(&path)
        .map_err(|why| CloudError::Settings(format!("{}: {why}", path.display())))
}

fn open_redfish(
    fence: &Value,
    resolve_path: &dyn Fn(&str) -> PathBuf,
) -> Result<RedfishClient, CloudError> {
    let ca = fence
        .get("ca")
        .map(|_| read_file(resolve_path, read_text(fence, "ca")?.as_ref()))
        .transpose()?;
    let http = match (&fence["validate_certs"], &ca) {
        (Value::Null | Value::Bool(true), Some(ca)) => {
            CloudHttpClient::for_device(REDFISH_TIMEOUT, DeviceTrust::Only(ca.as_bytes()))?
        }
        (Value::Null | Value::Bool(true), None) => {
            CloudHttpClient::for_device(REDFISH_TIMEOUT, DeviceTrust::System)?
        }
        (Value::Bool(false), None) => {
            CloudHttpClient::for_device(REDFISH_TIMEOUT, DeviceTrust::Anything)?
        }
        _ => {
            return Err(CloudError::Settings(
                "`validate_certs` must be true, or false without `ca`".to_owned(),
            ));
        }
    };
    RedfishClient::new(
        &read_text(fence, "redfish")?,
        &read_text(fence, "username")?,
        Secret::new(read_text(fence, "password")?),
        http,
    )
}

fn open_agent(fence: &Value) -> Result<FenceAgent, CloudError> {
    let options = &fence["options"];
    let keys = options
        .as_object()
        .ok_or_else(|| {
            CloudError::Settings(
                "`options` must be a mapping, such as {ip: pve1, plug: 105}".to_owned(),
            )
        })?
        .keys();
    let pairs = keys.map(|key| Ok((key.clone(), Secret::new(read_text(options, key)?))));
    FenceAgent::new(
        &read_text(fence, "agent")?,
        pairs.collect::<Result<_, CloudError>>()?,
    )
}

fn open_cloud(
    written: &Value,
    resolve_path: &dyn Fn(&str) -> PathBuf,
) -> Result<Box<dyn PowerControl>, CloudError> {
    let cloud = CloudSettings::deserialize(written)
        .map_err(|why| CloudError::Settings(format!("`cloud`: {why}")))?;
    let [token, ca] = [cloud.token_file(), cloud.ca_file()]
        .map(|file| file.map(|file| read_file(resolve_path, file)).transpose());
    let name = format!("the cloud ({})", read_text(written, "kind")?);
    Ok(cloud.open(
        name,
        token?.map(Secret::new),
        ca?.as_deref().map(str::as_bytes),
    )?)
}

/// SMBIOS stores the first three fields little-endian since version 2.6 (DMTF DSP0134, 7.2.1), and not all firmware turns them around.
pub fn is_same_uuid(one: &str, other: &str) -> bool {
    let parse =
        |text: &str| u128::from_str_radix(&text.trim().replace('-', ""), 16).map(u128::to_be_bytes);
    let (Ok(one), Ok(other)) = (parse(one), parse(other)) else {
        return false;
    };
    let mut swapped = other;
    for field in [0..4, 4..6, 6..8] {
        swapped[field].reverse();
    }
    one == other || one == swapped
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn uuids_are_compared_in_both_byte_orders() {
        let is_same = |other| is_same_uuid("00112233-4455-6677-8899-AABBCCDDEEFF", other);
        assert!(
            is_same("00112233445566778899aabbccddeeff")
                && is_same("33221100-5544-7766-8899-aabbccddeeff")
        );
        assert!(!is_same("33221100-5544-7766-9988-aabbccddeeff") && !is_same_uuid("", ""));
    }

    #[test]
    fn wrong_settings_are_named_without_their_values() {
        let redfish = |url| json!({ "redfish": url, "username": "ops", "password": "hunter2" });
        let agent = |options| json!({ "agent": "fence_pve", "options": options });
        for (fence, expected) in [
            (json!("hunter2"), "a mapping"),
            (
                json!({ "redfish": "https://a", "password:hunter2": null }),
                "unknown key `password`",
            ),
            (
                json!({ "redfish": "https://a", "username": "a", "password": ["hunter2"] }),
                "must be text",
            ),
            (
                json!({ "redfish": "https://a", "agent": "fence_pve" }),
                "unknown key `agent`",
            ),
            (redfish("https://ops:hunter2@a"), "without a user"),
            (redfish("http://a"), "https://HOST"),
            (
                json!({ "agent": "fence_/../../bin/sh", "options": {} }),
                "name of a fence agent",
            ),
            (
                agent(json!({ "password": "hunter2\nplug=1" })),
                "line break",
            ),
            (agent(json!({ "action": "reboot" })), "not allowed"),
        ] {
            let why = FenceDevice::open(&fence, &|path| path.into())
                .err()
                .expect("a refusal")
                .to_string();
            assert!(why.contains(expected) && !why.contains("hunter2"), "{why}");
        }
    }
}
