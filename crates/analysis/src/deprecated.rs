//! Names of earlier releases. `docs/old-releases.md` lists those that cannot have an alias.

use warpline_primitives::AccessHints;

use crate::{
    bytecode::{Opener, Scope},
    predict::WriteObserver,
};

impl WriteObserver {
    /// Calls [`WriteObserver::into_hints`].
    #[deprecated(note = "use `WriteObserver::into_hints`")]
    pub fn happened(self) -> AccessHints {
        self.into_hints()
    }
}

impl Opener {
    /// Creates [`Self::Join`]. Patterns cannot use it.
    #[deprecated(note = "use `Opener::Join`")]
    #[expect(non_snake_case, reason = "it stands for a variant")]
    pub const fn Meeting(pc: u32) -> Self {
        Self::Join(pc)
    }
}

impl Scope {
    /// Calls [`Scope::is_shared_by_all`].
    #[deprecated(note = "use `Scope::is_shared_by_all`")]
    pub fn is_everything(&self) -> bool {
        self.is_shared_by_all()
    }
}
