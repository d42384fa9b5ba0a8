//! Finds output descriptors (BIP 380) in a text, and reads the dialects that wallets write.
//!
//! The errors of `miniscript` quote their input, which can be a secret. So none of them is passed on.

use bitcoin::bip32::ChildNumber;
use miniscript::{
    DescriptorPublicKey, ForEachKey as _,
    descriptor::{Wildcard, checksum::verify_checksum},
};

use super::{
    Descriptor, PayoutError, format_error,
    keys::{self, AddressType, RECEIVE},
};

/// The longest descriptor in bytes. One with 20 keys has about 3,000.
const MAX_BYTES: usize = 16 << 10;
/// The maximum number of descriptors in an export. Bitcoin Core writes eight.
const MAX_COUNT: usize = 32;
/// The path from an account's key to its change addresses (BIP 44).
const CHANGE: &str = "/1/*";

/// The descriptors in a text, without their labels, and without the line breaks that a PDF or an e-mail adds.
pub(super) fn find(mut text: &str) -> Result<Vec<String>, PayoutError> {
    let mut found = Vec::new();
    while let Some((before, inside)) = text.split_once('(') {
        let name = &before[before.trim_end_matches(|it: char| it.is_ascii_alphabetic()).len()..];
        if name.is_empty() {
            text = inside;
            continue;
        }
        let mut depth = 1_usize;
        let is_end = |it| {
            depth = depth + usize::from(it == '(') - usize::from(it == ')');
            depth == 0
        };
        let (inside, after) = inside.split_once(is_end).ok_or_else(unbalanced)?;
        let end = after.find(|it: char| it.is_whitespace() || "\"',;".contains(it));
        let (checksum, rest) = after.split_at(end.unwrap_or(after.len()));
        text = rest;
        // A label can have parentheses too.
        if keys::words(inside).any(|word| keys::is_public(word) || word.len() > 25) {
            found.push(format!("{name}({inside}){checksum}").replace(char::is_whitespace, ""));
        }
    }
    Ok(found)
}

fn unbalanced() -> PayoutError {
    format_error(
        "the descriptor does not end with its last parenthesis or its checksum. Copy it again",
    )
}

/// Picks the receive descriptor among those of an export. With `has_accounts`, an xpub without a
/// path is a BIP 44 account key, and gets `/0/*`.
pub(super) fn receive(texts: &[String], has_accounts: bool) -> Result<Descriptor, PayoutError> {
    let several =
        || format_error("found several wallets. Copy only the descriptor of the receive addresses");
    if texts.len() > MAX_COUNT {
        return Err(several());
    }
    let all = texts.iter().map(|it| parse(it, has_accounts)).collect::<Result<Vec<_>, _>>()?;
    let changes: Vec<_> = all.iter().map(|it| format!("{it:#}")).collect();
    let changes = changes.iter().filter(|it| it.contains(RECEIVE));
    let changes: Vec<_> = changes.map(|it| it.replace(RECEIVE, CHANGE)).collect();
    let mut all = all.into_iter().filter(|it| !changes.contains(&format!("{it:#}")));
    let first = all.next().ok_or_else(|| format_error("found none of them"))?;
    if all.all(|it| it == first) { Ok(first) } else { Err(several()) }
}

fn parse(text: &str, has_accounts: bool) -> Result<Descriptor, PayoutError> {
    if text.len() > MAX_BYTES {
        return Err(format_error(format!("the descriptor is longer than {MAX_BYTES} bytes")));
    }
    let has_wrong_checksum = text.contains('#') && verify_checksum(text).is_err();
    let text = text.rsplit_once('#').map_or(text, |(descriptor, _)| descriptor);
    if !text.ends_with(')') || text.matches('(').count() != text.matches(')').count() {
        return Err(unbalanced());
    }
    if has_wrong_checksum {
        return Err(format_error(
            "the checksum after # does not fit the descriptor. Copy it again",
        ));
    }
    let mut standard = String::new();
    for part in text.split_inclusive(['(', ')', '{', '}', ',']) {
        let key = part.trim_end_matches(['(', ')', '{', '}', ',']);
        standard += &key_expression(key, has_accounts, !text.contains(','))?;
        standard += &part[key.len()..];
    }
    let descriptor: Descriptor = standard.parse().map_err(|_| {
        format_error("the descriptor does not follow BIP 380. An example is wpkh(xpub…/0/*)")
    })?;
    if !descriptor.for_each_key(can_derive) {
        return Err(format_error(
            "the shop cannot follow the path after the key, because hardened steps need the private key. \
             If this is the path of the account, put it in brackets before the key: \
             wpkh([FINGERPRINT/84h/0h/0h]xpub…/0/*)",
        ));
    }
    if descriptor.has_wildcard() { Ok(descriptor) } else { Err(PayoutError::NoWildcard) }
}

/// Rewrites a key with its origin and path for `miniscript`. Other parts of a descriptor stay as they are.
fn key_expression(
    text: &str,
    has_accounts: bool,
    is_only_key: bool,
) -> Result<String, PayoutError> {
    let (origin, rest) = text.split_at(text.find(']').map_or(0, |end| end + 1));
    if !keys::is_public(rest) {
        return Ok(text.to_owned());
    }
    let (key, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let path = match path {
        "" if has_accounts => RECEIVE.to_owned(),
        // Keystone exports an account with the change path, although it receives on `/0/*`.
        CHANGE if is_only_key && AddressType::of_key(key).is_some() => RECEIVE.to_owned(),
        // BIP 88 and BIP 388 abbreviate the two paths of an account.
        _ => path.replace("/**", RECEIVE),
    };
    // The first of several paths contains the addresses to receive (BIP 389).
    let first = |step| {
        let choices = str::strip_prefix(step, '<').and_then(|it| it.strip_suffix('>'));
        choices.and_then(|it| it.split_once(';')).map_or(step, |(first, _)| first)
    };
    let path = path.split('/').map(first).collect::<Vec<_>>().join("/");
    if path.matches('/').count() > u8::MAX.into() {
        return Err(format_error(
            "the shop cannot follow the path after the key, because it has over 255 steps",
        ));
    }
    Ok(format!("{}{}{}", origin.to_lowercase(), keys::standard(key)?, path.to_lowercase()))
}

/// Whether the public key suffices for its addresses.
fn can_derive(key: &DescriptorPublicKey) -> bool {
    match key {
        DescriptorPublicKey::Single(_) => true,
        DescriptorPublicKey::XPub(key) => {
            key.wildcard != Wildcard::Hardened
                && key.derivation_path.into_iter().all(ChildNumber::is_normal)
        }
        DescriptorPublicKey::MultiXPub(_) => false,
    }
}
