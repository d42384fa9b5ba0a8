//! The files in which wallets export their public keys.
//!
//! A guessed kind of address would send money where the wallet does not look. So an export with an unknown
//! layout is refused, and an address in the export must match.

use serde_json::Value;

use super::{
    Descriptor, PayoutError, descriptors, format_error,
    keys::{self, AddressType, RECEIVE},
};

/// The start of an Electrum file that is encrypted as a whole: `BIE` in Base64.
const ENCRYPTED: &str = "QklF";

/// A wallet as an export describes it.
pub(super) struct Export {
    pub(super) descriptor: Descriptor,
    /// The first receive address, if the export names it.
    pub(super) first: Option<String>,
}

impl Export {
    fn of(descriptor: String) -> Result<Self, PayoutError> {
        Ok(Self { descriptor: descriptors::receive(&[descriptor], false)?, first: None })
    }
}

pub(super) fn read(text: &str) -> Result<Export, PayoutError> {
    if text.starts_with('{') {
        return json(text);
    }
    if text.starts_with(ENCRYPTED) {
        return Err(format_error(
            "this Electrum file is encrypted. Copy the master public key from the wallet's information",
        ));
    }
    // Word processors replace the apostrophes in paths.
    let text = text.replace(['’', '‘'], "'");
    let lines = text.split(['\n', '\r']).map(str::trim);
    let lines: Vec<_> =
        lines.filter(|it| !it.is_empty() && !it.starts_with("# ") && *it != "#").collect();
    match lines[..] {
        ["BSMS 1.0", descriptor, paths, first] if descriptor.contains('(') => {
            return bsms(descriptor, paths, first);
        }
        _ if field(&lines, "Policy").is_some() && !lines.concat().contains("multi(") => {
            return Export::of(coldcard_multisig(&lines)?);
        }
        _ => {}
    }
    let found = descriptors::find(&lines.join("\n"))?;
    if !found.is_empty() {
        return Ok(Export { descriptor: descriptors::receive(&found, false)?, first: None });
    }
    if keys::words(&text).filter(|it| keys::is_public(it)).count() > 1 {
        return Err(format_error(
            "found several keys. Copy only one, or the descriptor of the whole wallet",
        ));
    }
    let key = lines.concat().replace(char::is_whitespace, "");
    let key = key.trim_matches(['"', '\'', '“', '”']);
    let path = key.split_once(']').and_then(|(origin, _)| origin.split_once('/'));
    if !key.starts_with('[') && !keys::is_public(key) && keys::words(&text).any(keys::is_public) {
        return Err(format_error(
            "found a key among other text. Copy only the key, or the wallet's descriptor",
        ));
    }
    Export::of(keys::single(key, path.unwrap_or_default().1, AddressType::Native)?)
}

/// A descriptor record of BIP 129.
fn bsms(descriptor: &str, paths: &str, first: &str) -> Result<Export, PayoutError> {
    if descriptor.contains("/**") && !paths.starts_with(RECEIVE) {
        return Err(format_error("the receive addresses of a BSMS file must have the path /0/*"));
    }
    let descriptor = descriptors::receive(&[descriptor.to_owned()], true)?;
    Ok(Export { descriptor, first: Some(first.to_owned()) })
}

/// The value in the first line of the form `name: value`.
fn field<'t>(lines: &[&'t str], name: &str) -> Option<&'t str> {
    let mut fields = lines.iter().filter_map(|line| line.split_once(':'));
    fields.find(|(it, _)| it.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim())
}

/// Reads `2 of 3`, `2of3` or `2/3`.
fn quorum(text: &str) -> Option<(u64, u64)> {
    let (needed, total) = text.split_once("of").or_else(|| text.split_once('/'))?;
    Some((needed.trim().parse().ok()?, total.trim().parse().ok()?))
}

/// Coldcard's setup file, which Sparrow, BlueWallet, Passport and Keystone write too.
fn coldcard_multisig(lines: &[&str]) -> Result<String, PayoutError> {
    let quorum = field(lines, "Policy").and_then(quorum);
    let quorum =
        quorum.ok_or_else(|| format_error("the file needs a line such as `Policy: 2 of 3`"))?;
    let kind = AddressType::of_multisig(field(lines, "Format").unwrap_or_default())?;
    let values =
        lines.iter().filter(|it| !it.starts_with('#')).filter_map(|it| it.rsplit(':').next());
    let keys: Vec<_> = values.map(str::trim).filter(|it| keys::is_public(it)).collect();
    keys::multisig(quorum, &keys, kind)
}

fn json(text: &str) -> Result<Export, PayoutError> {
    let damaged =
        |error: serde_json::Error| format_error(format!("line {} is not valid JSON", error.line()));
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<Value>();
    let file = values.next().transpose().map_err(damaged)?.unwrap_or_default();
    // Electrum appends its changes after the JSON document, so handle it before rejecting trailing
    // data.
    if let Some(wallet_type) = file["wallet_type"].as_str() {
        return Export::of(electrum(&file, wallet_type)?);
    }
    if values.next().is_some() {
        return Err(format_error("the file continues after its JSON document"));
    }
    // Specter
    if let Some(text) = file["descriptor"].as_str().or(file["recv_descriptor"].as_str()) {
        let descriptor = descriptors::receive(&descriptors::find(text)?, true)?;
        return Ok(Export { descriptor, first: None });
    }
    if let Some(list) = file["descriptors"].as_array() {
        return Ok(Export { descriptor: bitcoin_core(list)?, first: None });
    }
    if let Some(signers) = file["extendedPublicKeys"].as_array() {
        return Export::of(caravan(&file, signers)?);
    }
    // Wasabi and Cobo Vault
    if let Some(key) = file["ExtPubKey"].as_str() {
        let path = file["AccountKeyPath"].as_str().unwrap_or_default();
        return Export::of(keys::single(key, path, AddressType::Native)?);
    }
    // Coldcard and Passport list an account for each kind of address.
    for purpose in ["84", "86", "49", "44"] {
        let account = &file[format!("bip{purpose}")];
        if let Some(key) = account["xpub"].as_str() {
            let first = account["first"].as_str().map(str::to_owned);
            return Ok(Export {
                first,
                ..Export::of(keys::single(key, purpose, AddressType::Native)?)?
            });
        }
    }
    Err(format_error(
        "the shop does not know this kind of JSON file. Export the wallet's descriptor",
    ))
}

/// In Electrum, `xpub` means legacy addresses, whatever the path is.
fn electrum(file: &Value, wallet_type: &str) -> Result<String, PayoutError> {
    if let ("standard", Some(key)) = (wallet_type, file["keystore"]["xpub"].as_str()) {
        return keys::single(key, "", AddressType::Legacy);
    }
    let quorum = quorum(wallet_type).ok_or_else(|| {
        format_error(
            "this Electrum wallet is neither a standard wallet with an xpub nor a multisig wallet",
        )
    })?;
    let key = |number| {
        let signer = file.get(format!("x{number}/")).or_else(|| file.get(format!("x{number}")));
        signer?["xpub"].as_str()
    };
    let keys: Vec<_> = (1_u32..).map_while(key).collect();
    let kind = keys.first().and_then(|key| AddressType::of_key(key));
    if keys.iter().any(|key| AddressType::of_key(key) != kind) {
        return Err(format_error("the keys of the wallet are for different kinds of address"));
    }
    keys::multisig(quorum, &keys, kind.unwrap_or(AddressType::Legacy))
}

fn caravan(file: &Value, signers: &[Value]) -> Result<String, PayoutError> {
    if file["startingAddressIndex"].as_u64().is_some_and(|index| index > 0) {
        return Err(format_error(
            "the wallet does not look at its first addresses. Set `startingAddressIndex` to 0 in Caravan",
        ));
    }
    let count = |name| file["quorum"][name].as_u64();
    let quorum = count("requiredSigners").zip(count("totalSigners"));
    let quorum = quorum
        .ok_or_else(|| format_error("the file needs `requiredSigners` and `totalSigners`"))?;
    let kind = AddressType::of_multisig(file["addressType"].as_str().unwrap_or_default())?;
    let keys: Vec<_> = signers.iter().filter_map(|it| it["xpub"].as_str()).collect();
    keys::multisig(quorum, &keys, kind)
}

/// The answer to `listdescriptors` has an account for each kind of address. Native SegWit is the node's default.
fn bitcoin_core(list: &[Value]) -> Result<Descriptor, PayoutError> {
    let receive = list.iter().filter(|it| it["internal"] != true && it["active"] != false);
    let (native, other): (Vec<_>, Vec<_>) = receive
        .filter_map(|it| it["desc"].as_str().map(str::to_owned))
        .partition(|it| it.starts_with("wpkh("));
    descriptors::receive(if native.is_empty() { &other } else { &native }, false)
}
