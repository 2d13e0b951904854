//! The statically linked agents that are embedded in this program.

/// The packed agents by architecture. `build.rs` embeds them only in release builds. Other builds
/// look for them next to the program.
pub static EMBEDDED_AGENTS: &[(&str, &[u8])] = &[
    #[cfg(embedded_agent)]
    ("x86_64", include_bytes!(env!("KOPSRUN_AGENT_X86_64"))),
    #[cfg(embedded_arm_agent)]
    ("aarch64", include_bytes!(env!("KOPSRUN_AGENT_AARCH64"))),
];
