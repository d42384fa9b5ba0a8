//! The prices of the paywall by path prefix.
//!
//! The gate and its upstream service must agree on which path a request names. Servers differ in
//! how they read `..`, `//`, `%2F`, `;` and capitals, so the gate refuses a path whose price could
//! depend on that.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;
use warpline_money::FinePrice;

/// What the paths below a prefix cost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Tariff {
    Free,
    /// The price of each path.
    Each(FinePrice),
    /// The price of a *pass*, which opens all paths below the prefix for some time.
    Pass(FinePrice),
}

/// The tariffs that differ from the gate's price. The longest prefix decides.
#[derive(Clone, Debug, Default)]
pub struct Paths(Vec<Rule>);

#[derive(Clone, Debug)]
struct Rule {
    /// The decoded segments of the prefix. `None` stands for any one segment.
    segments: Vec<Option<Vec<u8>>>,
    tariff: Tariff,
}

/// A prefix cannot be used.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PrefixError {
    #[error(
        "a prefix is a path such as `/films/*`, without spaces, `..`, `//` or any of `;?#=,{{}}`. A `*` stands for one whole segment, in place of `:id`. Give each prefix its own flag"
    )]
    Form,
    #[error("this prefix has a price already")]
    Repeated,
}

/// Servers could read a path in ways that have different prices.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Ambiguous;

/// The tariff of a path, and the part of the path that has matched its prefix.
pub(super) type Found<'a> = (Tariff, &'a str);

/// The decoded segments, without the empty one after a final slash.
fn segments(path: &str) -> Result<Vec<Cow<'_, [u8]>>, Ambiguous> {
    let decode = |raw| {
        let segment = Cow::from(percent_decode_str(raw));
        let is_plain = !matches!(name(&segment), b"" | b"." | b"..")
            && !segment.iter().any(|it| matches!(it, b'/' | b'\\') || it.is_ascii_control());
        is_plain.then_some(segment).ok_or(Ambiguous)
    };
    path.strip_prefix('/').ok_or(Ambiguous)?.split_terminator('/').map(decode).collect()
}

/// A segment without its parameters (RFC 3986, 3.3), as Java's servers read it.
fn name(segment: &[u8]) -> &[u8] {
    segment.split(|it| *it == b';').next().unwrap_or_default()
}

impl Paths {
    /// Sets the tariff of `prefix`, which matches whole segments.
    ///
    /// # Errors
    /// Fails if the prefix is no plain path, or has a tariff.
    pub fn add(&mut self, prefix: &str, tariff: Tariff) -> Result<(), PrefixError> {
        let parts = segments(prefix).map_err(|Ambiguous| PrefixError::Form)?;
        let segments =
            Vec::from_iter(parts.into_iter().map(|it| (*it != *b"*").then(|| it.into_owned())));
        // These are typing errors, or the patterns of routers. A real path can have them percent-encoded.
        let is_mistaken = prefix.contains([' ', '=', ',', '{', '}']) || prefix.contains("/:");
        if is_mistaken || segments.iter().flatten().flatten().any(|it| b"*;?#".contains(it)) {
            return Err(PrefixError::Form);
        }
        let folded = |all: &[Option<Vec<u8>>]| {
            Vec::from_iter(all.iter().map(|it| it.as_deref().map(<[u8]>::to_ascii_lowercase)))
        };
        if self.0.iter().any(|it| folded(&it.segments) == folded(&segments)) {
            return Err(PrefixError::Repeated);
        }
        self.0.push(Rule { segments, tariff });
        // Of equally long prefixes, the one with the later `*` comes first.
        self.0.sort_by_cached_key(|it| {
            let stars = Vec::from_iter(it.segments.iter().map(Option::is_none));
            (std::cmp::Reverse(stars.len()), stars)
        });
        Ok(())
    }

    pub(super) fn prices(&self) -> impl Iterator<Item = FinePrice> {
        self.0.iter().filter_map(|it| it.tariff.price())
    }

    /// `None` if no prefix matches. Without any prefix, no path is ambiguous.
    pub(super) fn find<'a>(&self, path: &'a str) -> Result<Option<Found<'a>>, Ambiguous> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let asked = segments(path)?;
        let first = |is_same: fn(&[u8], &[u8]) -> bool| {
            self.0.iter().position(|rule| {
                let mut pairs = rule.segments.iter().zip(&asked);
                rule.segments.len() <= asked.len()
                    && pairs.all(|(own, it)| own.as_ref().is_none_or(|own| is_same(own, it)))
            })
        };
        let exact = first(|own, asked| own == asked);
        if exact != first(|own, asked| own.eq_ignore_ascii_case(name(asked))) {
            return Err(Ambiguous);
        }
        Ok(exact.map(|at| {
            let Rule { segments, tariff } = &self.0[at];
            let end = path.match_indices('/').nth(segments.len()).map_or(path.len(), |it| it.0);
            (*tariff, &path[..end.max(1)])
        }))
    }

    /// The prefix that a payment for `path` opens, if the gate sells a pass there.
    pub(super) fn pass_scope<'a>(&self, path: &'a str) -> Option<&'a str> {
        let (tariff, scope) = self.find(path).ok()??;
        matches!(tariff, Tariff::Pass(_)).then_some(scope)
    }

    /// Whether the payment for `from` may also pay for a redirect to `to`. Otherwise an open
    /// redirect would sell any path at the lowest price.
    pub(super) fn covers_redirect(&self, from: &str, to: &str) -> bool {
        match (self.find(from), self.find(to)) {
            (_, Ok(Some((Tariff::Free, _)))) => true,
            (Ok(from), Ok(to)) => from == to,
            _ => false,
        }
    }
}

impl Tariff {
    pub(super) const fn price(self) -> Option<FinePrice> {
        match self {
            Self::Free => None,
            Self::Each(price) | Self::Pass(price) => Some(price),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_prefix_decides_and_no_spelling_evades_it() {
        let [chat, film] = ["400sat", "9sat"].map(|it| FinePrice::read(it).unwrap());
        let (chat, film, mut paths) = (Tariff::Each(chat), Tariff::Pass(film), Paths::default());
        assert_eq!(paths.find("/a/../b"), Ok(None));
        for (prefix, tariff) in [
            ("/films/*", film),
            ("/chat/", chat),
            ("/films/ads", Tariff::Free),
            ("/", Tariff::Free),
        ] {
            paths.add(prefix, tariff).unwrap();
        }
        for (path, expected) in [
            ("/chat", (chat, "/chat")),
            ("/%63hat/a;b", (chat, "/%63hat")),
            ("/chatter", (Tariff::Free, "/")),
            ("/", (Tariff::Free, "/")),
            ("/films/", (Tariff::Free, "/")),
            ("/films/Sea%20A/hd/1.ts", (film, "/films/Sea%20A")),
            ("/films/ads/1.ts", (Tariff::Free, "/films/ads")),
        ] {
            assert_eq!(paths.find(path), Ok(Some(expected)), "{path}");
        }
        let spellings = "/CHAT /chat;a //chat /a/../chat /a/%2e%2E/chat /a/..;/chat /./chat /chat%2Fa /a\\b /chat%00 /films/ADS/1.ts *";
        for path in spellings.split(' ') {
            assert_eq!(paths.find(path), Err(Ambiguous), "{path}");
        }
        for prefix in
            ["", "chat", "/a*", "/a?b", "/a/../b", "/a ", "/a/:id", "/a/{id}", "/a=5sat,/b"]
        {
            assert_eq!(paths.add(prefix, chat), Err(PrefixError::Form), "{prefix}");
        }
        assert_eq!(paths.add("/Chat", chat), Err(PrefixError::Repeated));
    }
}
