//! `_listen`: opens ports for a moment. Without a listener, a firewall that rejects looks like an open way.

use crate::{ArgKind, ArgSpec, Module, ModuleContext, ModuleFailure, ModuleOutcome, ModuleSpec};
use serde::Deserialize;
use std::net::{IpAddr, TcpListener};
use std::time::Duration;

#[derive(Debug, Deserialize)]
pub(super) struct ListenArgs {
    ports: Vec<u16>,
}

impl Module for ListenArgs {
    const SPEC: ModuleSpec = ModuleSpec::new(
        "_listen",
        "Listens on TCP ports, sends one byte, and waits until it is cancelled.",
        &[ArgSpec::new("ports", ArgKind::List, "TCP ports.")
            .with_elements(ArgKind::Int)
            .required()],
    )
    .without_check_mode();

    fn run(self, cx: &ModuleContext) -> Result<ModuleOutcome, ModuleFailure> {
        // A port that is in use answers anyway.
        let bind = |port: &u16| {
            [IpAddr::from([0_u16; 8]), IpAddr::from([0; 4])]
                .map(|any| TcpListener::bind((any, *port)))
        };
        let _listeners: Vec<_> = self.ports.iter().map(bind).collect();
        cx.send(&[0])?;
        cx.sleep(Duration::from_secs(60))?;
        Ok(ModuleOutcome::ok())
    }
}
