//! Former names of public items, kept so that programs written against earlier releases still compile.
//!
//! Enums and tuple structs are re-exported instead of aliased, because a type alias can neither import
//! variants nor act as a constructor. The compiler does not warn about the use of a deprecated re-export.

#![expect(
    missing_docs,
    reason = "each item's deprecation note names its documented replacement"
)]

pub(crate) mod root {
    #[deprecated = "use `ExitReason`"]
    pub use crate::ExitReason as Ending;
    #[deprecated = "use `VmIdentity`"]
    pub type Identity = crate::VmIdentity;
    #[deprecated = "use `IdentityHandshakeConfig`"]
    pub type IntroductionConfig = crate::IdentityHandshakeConfig;
    #[deprecated = "use `VmInfo`"]
    pub type Machine = crate::VmInfo;
    #[deprecated = "use `VmConfig`"]
    pub type MachineConfig = crate::VmConfig;
    #[deprecated = "use `VmEvent`"]
    pub use crate::VmEvent as MachineEvent;
    #[deprecated = "use `VmStatus`"]
    pub type MachineStatus = crate::VmStatus;
    #[deprecated = "use `ErrorResponse`"]
    pub type Refused = crate::ErrorResponse;
    #[deprecated = "use `SnapshotInfo`"]
    pub type WrittenSnapshot = crate::SnapshotInfo;
}
