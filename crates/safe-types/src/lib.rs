//! Types that keep a promise by themselves: secrets don't show, and what other machines say can't lead out of its place.
//!
//! ```
//! use kopsrun_safe_types::{foreign::FileName, secret::Secret};
//!
//! let password = Secret::new("hunter2".to_owned());
//! assert_eq!(format!("{password:?}"), "***");
//! assert!(FileName::new("../.ssh/authorized_keys").is_none());
//! ```

pub mod foreign;
pub mod secret;
