//! Names of earlier releases. `docs/old-releases.md` lists those that cannot have an alias.

use crate::Rules;

impl Rules {
    /// Calls [`Rules::has_reference`].
    #[deprecated(note = "use `Rules::has_reference`")]
    pub const fn has_oracle(self) -> bool {
        self.has_reference()
    }
}
