//! bare KEY ADDRESS...: logs in to all hosts at once as root, runs `true` on each, and does nothing else: the least that russh can cost.
//! Host keys are not checked: for the rig of `benches/compare` only.
#![allow(clippy::disallowed_methods, reason = "a program of its own")]

use futures::future::join_all;
use russh::client::{Config, Handler, connect};
use russh::keys::{PrivateKeyWithHashAlg, PublicKeyOrCertificate, load_secret_key};
use russh::{ChannelMsg, Error};
use std::sync::Arc;

struct TrustAnyHost;

impl Handler for TrustAnyHost {
    type Error = Error;

    async fn check_server_key(&mut self, _: &PublicKeyOrCertificate) -> Result<bool, Error> {
        Ok(true)
    }
}

#[tokio::main]
async fn main() {
    let mut words = std::env::args().skip(1);
    let file = words.next().expect("usage: bare KEY ADDRESS...");
    let key = Arc::new(load_secret_key(file, None).expect("a key"));
    let mut config = Config::default();
    config.nodelay = true;
    let config = Arc::new(config);
    let hosts = words.map(|address| {
        let key = PrivateKeyWithHashAlg::new(Arc::clone(&key), None);
        let config = Arc::clone(&config);
        tokio::spawn(async move {
            let mut host = connect(config, (address, 22), TrustAnyHost).await?;
            let answer = host.authenticate_publickey_direct("root", key).await?;
            assert!(answer.success(), "the key is refused");
            let mut channel = host.channel_open_session().await?;
            channel.exec(false, "true").await?;
            while let Some(message) = channel.wait().await {
                if let ChannelMsg::ExitStatus { exit_status } = message {
                    assert_eq!(exit_status, 0, "true is false");
                    return Ok::<_, Error>(host);
                }
            }
            Err(Error::Disconnect)
        })
    });
    for host in join_all(hosts).await {
        host.expect("no panic").expect("it answers");
    }
}
