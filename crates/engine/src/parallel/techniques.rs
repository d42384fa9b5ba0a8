//! Parts of the parallel path that can be disabled, to measure what they give.

use std::fmt;

/// A part of the parallel path that only serves speed. To measure what it gives, disable it with
/// [`Engine::with_techniques`](crate::Engine::with_techniques).
///
/// Without any technique, workers execute transactions speculatively in block order, one at a time,
/// and validate each at its ordered commit. Without [`Balances`](Self::Balances), some conflicts are found only at
/// the commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Technique {
    /// Blocks that would probably not gain are executed sequentially.
    Width,
    /// Workers take several short transactions at once, and commit them together.
    Batches,
    /// Payments to an account do not conflict with transactions that do not use its balance.
    Balances,
    /// The commit repairs a transaction that has only computed with an outdated slot.
    Repair,
    /// Calls of a function that keep conflicting start one after the other.
    Serial,
    /// Transactions that would otherwise end last start early.
    Early,
    /// Transactions that have read an outdated value are executed again before their commit.
    Suspicion,
    /// If several workers are slower than one, one continues in block order.
    Handover,
}

impl Technique {
    /// All techniques that the engine has.
    pub const ALL: &[Self] = &[
        Self::Width,
        Self::Batches,
        Self::Balances,
        Self::Repair,
        Self::Serial,
        Self::Early,
        Self::Suspicion,
        Self::Handover,
    ];

    /// A short name, for tables.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Width => "width",
            Self::Batches => "batches",
            Self::Balances => "balances",
            Self::Repair => "repair",
            Self::Serial => "serial",
            Self::Early => "early",
            Self::Suspicion => "suspicion",
            Self::Handover => "handover",
        }
    }

    /// A sentence about what the technique does.
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Width => "blocks that would probably not gain are executed sequentially",
            Self::Batches => "workers take several short transactions at once",
            Self::Balances => "payments conflict only with transactions that use the balance",
            Self::Repair => "the commit repairs additions to an outdated slot",
            Self::Serial => "calls that keep conflicting start one after the other",
            Self::Early => "transactions that would end last start early",
            Self::Suspicion => "outdated executions are repeated before their commit",
            Self::Handover => "if several workers are slower than one, one continues alone",
        }
    }
}

/// A set of techniques. The result of a block does not depend on it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Techniques(u16);

impl Default for Techniques {
    /// All techniques.
    fn default() -> Self {
        Self((1 << Technique::ALL.len()) - 1)
    }
}

impl Techniques {
    /// No technique.
    pub const NONE: Self = Self(0);

    /// This set without `technique`.
    pub const fn without(self, technique: Technique) -> Self {
        Self(self.0 & !(1 << technique as u16))
    }

    /// This set with `technique`.
    pub const fn with(self, technique: Technique) -> Self {
        Self(self.0 | 1 << technique as u16)
    }

    /// Whether the set contains `technique`.
    pub const fn has(self, technique: Technique) -> bool {
        self.0 >> technique as u16 & 1 == 1
    }
}

impl fmt::Debug for Techniques {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(Technique::ALL.iter().filter(|it| self.has(**it))).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn techniques_can_be_removed_one_by_one() {
        for removed in Technique::ALL {
            let techniques = Techniques::default().without(*removed);
            for technique in Technique::ALL {
                assert_eq!(techniques.has(*technique), technique != removed);
            }
        }
        let all = Technique::ALL.iter();
        let none = all.fold(Techniques::default(), |some, technique| some.without(*technique));
        assert_eq!(none, Techniques::NONE);
        let two = Techniques::NONE.with(Technique::Serial).with(Technique::Early);
        assert_eq!(format!("{two:?}"), "{Serial, Early}");
    }
}
