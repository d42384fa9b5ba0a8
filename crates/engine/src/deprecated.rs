//! Names of earlier releases. `docs/old-releases.md` lists those that cannot have an alias.

use crate::Technique;

#[expect(non_upper_case_globals, reason = "the constants stand for variants")]
impl Technique {
    /// Alias of [`Self::Serial`].
    #[deprecated(note = "use `Technique::Serial`")]
    pub const Lines: Self = Self::Serial;
    /// Alias of [`Self::Suspicion`].
    #[deprecated(note = "use `Technique::Suspicion`")]
    pub const Doubts: Self = Self::Suspicion;
    /// Alias of [`Self::Handover`].
    #[deprecated(note = "use `Technique::Handover`")]
    pub const Alone: Self = Self::Handover;
}
