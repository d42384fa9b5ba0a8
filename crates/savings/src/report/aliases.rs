//! Members of `warpline.report.v1` that also have a deprecated name.
//!
//! A field with `#[serde(flatten, serialize_with = ...)]` and one of these functions becomes two
//! members. A second field would break the struct literals of other programs.

use serde::{Serialize, Serializer};

macro_rules! aliases {
    ($($name:ident: $alias:literal,)*) => {$(
        pub(super) fn $name<S: Serializer>(value: impl Serialize, to: S) -> Result<S::Ok, S::Error> {
            to.collect_map([(stringify!($name), &value), ($alias, &value)])
        }
    )*};
}

aliases! {
    wasted: "in_vain",
    gas_after_read: "gas_behind",
    ms_after_read: "ms_behind",
    stable_fee_gwei: "fee_at_rest_gwei",
    executions: "in_vain",
    total_ms: "of_ms",
}
