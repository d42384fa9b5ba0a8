//! Keys and exports give the addresses of their wallets.

use bitcoin::bip32::Xpriv;
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng};

use super::*;

// The account of the words `abandon … about`, and its first addresses, from BIP 84 and BIP 49.
const ZPUB: &str = "zpub6rFR7y4Q2AijBEqTUquhVz398htDFrtymD9xYYfG1m4wAcvPhXNfE3EfH1r1ADqtfSdVCToUG868RvUUkgDKf31mGDtKsAYz2oz2AGutZYs";
const UPUB: &str = "upub5EFU65HtV5TeiSHmZZm7FUffBGy8UKeqp7vw43jYbvZPpoVsgU93oac7Wk3u6moKegAEWtGNF8DehrnHtv21XXEMYRUocHqguyjknFHYfgY";

#[test]
fn keys_give_the_addresses_of_their_wallet() {
    let payout = Payout::parse(ZPUB, Network::Bitcoin).unwrap();
    assert_eq!(payout.address(0).to_string(), "bc1qcr8te4kr609gcawutmrza0j4xv80jy8z306fyu");
    assert_eq!(payout.address(1).to_string(), "bc1qnjg0jd8228aq7egyzacy8cys3knf9xvrerkf9g");
    assert_eq!(Payout::parse(&payout.to_string(), Network::Bitcoin), Ok(payout));
    let payout = Payout::parse(UPUB, Network::Testnet).unwrap();
    assert_eq!(payout.address(0).to_string(), "2Mww8dCYPUpKHofjgcXcBCEGmniw9CoaiD2");
}

#[test]
fn other_texts_are_refused_with_a_reason() {
    let refusal = |text: &str| Payout::parse(text, Network::Bitcoin).unwrap_err().to_string();
    let zprv = "zprvAdG4iTXWBoARxkkzNpNh8r6Qag3irQB8PzEMkAFeTRXxHpbF9z4QgEvBRmfvqWvGp42t42nvgGpNgYSJA9iefm1yYNZKEm7z6qUWCroSQnE";
    assert!(refusal(zprv).starts_with("this is a private key"));
    assert!(refusal("bc1qcr8te4kr609gcawutmrza0j4xv80jy8z306fyu").contains("single address"));
    assert!(refusal("hello").starts_with("expected a public key"));
    assert!(refusal(&ZPUB[..50]).starts_with("expected a public key"));
    assert!(refusal(UPUB).contains("a test network, but the shop uses bitcoin"));
    let one = Payout::parse(ZPUB, Network::Bitcoin).unwrap().to_string();
    let one = one.split('#').next().unwrap().replace("/*", "/0");
    assert_eq!(refusal(&one), PayoutError::NoWildcard.to_string());
}

// The keys at m/48h/0h/0h/2h of three seeds, whose 32 bytes are all 1, 2 and 3. Electrum 4.3.4 has derived them, and
// the addresses below.
const KEYS: [&str; 3] = [
    "xpub6DknhdAsmeDQc7uaCcTBvPM5HJ2sN2gaBmNiJJtpczK3hMQWdKeodaBUSgi9qJrMKqPLqPuNFa7egPzCn8oJ7uU1zzhgAeHvzgYpxqchsQS",
    "xpub6FAQRNJPfe8DZextv3BwkyE9GovxWr6NPx5DFosrY4WDdAeu96gcry37PJrV9agkn2pRsLieS487vaom77nSinfuerwfz926ZaNwkjUbhdt",
    "xpub6Ewx2N9hNSArJyF35CUGhaZLuZxQPNmJzWVwmpoV9U7Xu5wqka93nd3zEzokew9MzkNV4u6TCVDkHHR6QHQuYEFaasKzWkrkncXHMXGNdZP",
];
const MULTISIG_KEYS: [&str; 3] = [
    "Zpub74KQSCF9dxrjjHTBozVRAdstM2N2TdMALG4pnMx8kmuDRjbsu3NCxpMgHoaoPZP6NagwCw6c47DFa8q6WknGrrwta9CvjsPuRrwzKzVb4op",
    "Zpub75j29wNfXxmYgpWWXREB1DkxLYG7cSkxYSmKjrwAfr6PMYrGQpQ2CDDKERj8hqDVpn82EsutEbDipKeeqjmRTk9nE1SvZN84zkn77nLuaFj",
    "Zpub75WZkwDyEkpBS8negaWVwq69yJHZUyRu91C4FsroHFhhdU9D2HrT7sEC67gQDBg73Vg5SSHh12KMB2Fz8uPtHBjTA1qF5yxjDnvSidAz9yt",
];
const LEGACY: &str = "1HzhMZtjjmt3u2aTRcnmUNkhx1t4MpQfLy";
const NESTED: &str = "3CkGGkMpDF7kthAiyJZQB6VvxpzU2YptE1";
const NATIVE: &str = "bc1qhf4k38l073e7e0umu6mnttpsjdgu675rq7a44c";
const MULTISIG_LEGACY: &str = "3BrAR7qVjHZN8TppWvbLhFFrwbWVLkUTx5";
const MULTISIG_NESTED: &str = "33YCams8n5JHjGCzf18kPsHG6dj9U3Pu8P";
const MULTISIG_NATIVE: &str = "bc1qx8937xy0sfx6hpctgj26fktppey88y8tknj83dvh4gqtjr7ez6sqdmjwtf";
// From BIP 84 and BIP 86.
const OF_ZPUB: &str = "bc1qcr8te4kr609gcawutmrza0j4xv80jy8z306fyu";
const TAPROOT_KEY: &str = "xpub6BgBgsespWvERF3LHQu6CnqdvfEvtMcQjYrcRzx53QJjSxarj2afYWcLteoGVky7D3UKDP9QyrLprQ3VCECoY49yfdDEHGCtMMj92pReUsQ";
const TAPROOT: &str = "bc1p5cyxnuxmeuwuvkwfem96lqzszd02n6xdcjrs20cac6yqjjwudpxqkedrcr";

/// Exports with their first addresses.
const EXPORTS: [(&str, &str); 23] = [
    ("\u{feff} \"$Z\"\r\n", OF_ZPUB),
    ("[73C5DA0A/84’/0’/0’]$Z", OF_ZPUB),
    ("wpkh([73c5da0a/84'/0'/0']$Z/1/*)", OF_ZPUB),
    (r#"{"ExtPubKey": "$Z", "AccountKeyPath": "84'/0'/0'"}"#, OF_ZPUB),
    ("[73c5da0a/86h/0h/0h]$T", TAPROOT),
    ("[00000001/49H/0H/0H]$1/<0;1>/*", NESTED),
    ("[00000001/44h/0h/0h]$1", LEGACY),
    ("Receive (new): wpkh($1/**)", NATIVE),
    ("wpkh($1/1/*)\r\n\r\nwpkh($1\n/0/*)", NATIVE),
    (
        "# Both (BIP389):\nwpkh($1/<0;1>/*)\n# Receive:\nwpkh($1/0/*)\n# Change:\nwpkh($1/1/*)",
        NATIVE,
    ),
    (r#"{"label": "a", "descriptor": "sh(wpkh($1))"}"#, NESTED),
    (
        r#"{"descriptors": [{"desc": "pkh($2/0/*)"}, {"desc": "wpkh($1/0/*)", "internal": false}]}"#,
        NATIVE,
    ),
    (r#"{"xpub": "$2", "bip44": {"xpub": "$3"}, "bip84": {"xpub": "$1"}}"#, NATIVE),
    (
        r#"{"wallet_type": "standard", "keystore": {"xpub": "$1", "xprv": null}}, {"op": "add"}"#,
        LEGACY,
    ),
    (r#"{"wallet_type": "standard", "keystore": {"xpub": "$Z"}}"#, OF_ZPUB),
    (
        r#"{"wallet_type": "2of3", "x1/": {"xpub": "$1"}, "x2/": {"xpub": "$2"}, "x3/": {"xpub": "$3"}}"#,
        MULTISIG_LEGACY,
    ),
    (
        r#"{"wallet_type": "2of3", "x1": {"xpub": "$M3"}, "x2": {"xpub": "$M2"}, "x3": {"xpub": "$M1"}}"#,
        MULTISIG_NATIVE,
    ),
    (
        r#"{"addressType": "P2SH-P2WSH", "quorum": {"requiredSigners": 2, "totalSigners": 3},
            "extendedPublicKeys": [{"xpub": "$1"}, {"xpub": "$2"}, {"xpub": "$3"}]}"#,
        MULTISIG_NESTED,
    ),
    (
        "# Setup (new)\nPolicy: 2 of 3\nFormat: P2WSH\n\n00000001: $1\n00000002: $M2\n00000003: $3",
        MULTISIG_NATIVE,
    ),
    ("policy: 2/3\rformat: p2wsh-p2sh\r$3\r$2\r$1", MULTISIG_NESTED),
    ("wsh(sortedmulti(2, $1/<0;1;2>/*, $2/<0;1;2>/*, $3/<0;1;2>/*))", MULTISIG_NATIVE),
    (
        "BSMS 1.0\nsh(sortedmulti(2,$1/**,$2/**,$3/**))\n/0/*,/1/*\n3BrAR7qVjHZN8TppWvbLhFFrwbWVLkUTx5",
        MULTISIG_LEGACY,
    ),
    ("$1", NATIVE),
];

/// Puts keys in place of their short names.
fn with_keys(text: &str) -> String {
    let mut text = text.replace("$Z", ZPUB).replace("$T", TAPROOT_KEY);
    for (number, (key, multisig)) in (1..).zip(KEYS.iter().zip(MULTISIG_KEYS)) {
        text = text.replace(&format!("${number}"), key).replace(&format!("$M{number}"), multisig);
    }
    text
}

fn read(text: &str) -> Result<Payout, PayoutError> {
    Payout::parse(&with_keys(text), Network::Bitcoin)
}

#[test]
fn exports_give_the_first_address_of_their_wallet() {
    for (text, first) in EXPORTS {
        let payout = read(text).unwrap_or_else(|error| panic!("{text}: {error}"));
        assert_eq!(payout.address(0).to_string(), first, "{text}");
        assert_eq!(read(&payout.to_string()), Ok(payout), "{text}");
    }
}

/// A shop must keep the addresses that it has given out.
#[test]
fn a_standard_descriptor_keeps_its_path_and_the_order_of_its_keys() {
    for text in [
        "wpkh($1/1/*)",
        "wpkh($1/*)",
        "wsh(multi(1,$2/0/*,$1/7/*))",
        "tr($1/0/*,{pk($2/0/*),pk($3/0/*)})",
    ] {
        assert_eq!(format!("{:#}", read(text).unwrap().descriptor), with_keys(text));
    }
    assert_eq!(
        read("wsh(multi(1,$M1/1/*,$2/1/*))").unwrap(),
        read("wsh(multi(1,$1/1/*,$2/1/*))").unwrap()
    );
}

#[test]
fn a_doubtful_export_is_refused_with_its_defect() {
    let deep = format!("wpkh($1{}/*)", "/0".repeat(255));
    for (text, expected) in [
        ("wpkh($1/84h/0h/0h/0/*)", "in brackets before the key"),
        ("wpkh($1/0/*')", "in brackets before the key"),
        (&deep, "cannot follow the path"),
        ("wpkh($1/0/*)#qqqqqqqq", "checksum after #"),
        ("sh(wpkh($1/0/*)", "last parenthesis"),
        ("(wpkh($1/0/*))", "last parenthesis"),
        ("SH(wpkh($1/0/*))", "BIP 380"),
        ("wpkh($1/0/*)\nwpkh($2/0/*)", "several wallets"),
        ("$1\n$2", "several keys"),
        ("Taproot: $1", "among other text"),
        ("$M1", "one of a multisig wallet"),
        ("[00000001/48h/0h/0h/2h]$1", "one of a multisig wallet"),
        (&KEYS[0].replace('Q', "R"), "wrong character"),
        ("Policy: 2 of 3\nFormat: P2WSH\n$1\n$2", "has 3 keys, but the export has 2"),
        ("Policy: 2 of 2\n$1\n$2", "needs the format"),
        (&format!("BSMS 1.0\nwpkh($1/**)\n/0/*,/1/*\n{OF_ZPUB}"), "first address"),
        (
            r#"{"bip84": {"xpub": "$1", "first": "1HzhMZtjjmt3u2aTRcnmUNkhx1t4MpQfLy"}}"#,
            "first address",
        ),
        (r#"{"extendedPublicKeys": [], "startingAddressIndex": 5}"#, "startingAddressIndex"),
        (r#"{"wallet_type": "2fa"}"#, "neither a standard wallet"),
        (r#"{"xpub": "$1"}"#, "kind of JSON file"),
        ("{\n\"xpub\": ", "line 2 is not valid JSON"),
        ("QklFMQ", "encrypted"),
    ] {
        let error = read(text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn secrets_are_recognised() {
    let master = Xpriv::new_master(Network::Bitcoin, &[1; 32]).unwrap();
    let numbered: Vec<_> = (1..=24).map(|number| format!("{number}. Abandon")).collect();
    for text in [
        "abandon ".repeat(11) + "about",
        numbered.join("\n"),
        format!("wpkh({master}/0/*)"),
        format!("wpkh({})", master.to_priv()),
        format!(
            r#"{{"wallet_type": "standard", "keystore": {{"xpub": "$1", "xprv": "{master}"}}}}"#
        ),
    ] {
        assert_eq!(read(&text), Err(PayoutError::Private), "{text}");
    }
}

/// The seed of each round is its number.
#[test]
fn damaged_exports_cause_no_panic_and_are_not_quoted() {
    const PARTS: [&str; 20] = [
        "", "(", ")", "[", "]", "{", "}", ",", "/", "*", "'", "h", "<", ";", "#", "\n", "é", "tr(",
        "$2", "hunter2",
    ];
    for seed in 0..3_000 {
        let mut random = StdRng::seed_from_u64(seed);
        let text = EXPORTS[random.random_range(0..EXPORTS.len())].0;
        let mut parts: Vec<_> = text.split("").collect();
        for _ in 0..random.random_range(1..4) {
            let place = random.random_range(0..parts.len());
            let end = place + random.random_range(0..=1);
            parts.splice(place..end, [PARTS[random.random_range(0..PARTS.len())]]);
        }
        match read(&parts.concat()) {
            Ok(payout) => {
                assert_ne!(payout.address(0), payout.address(1), "seed {seed}");
                assert_eq!(read(&payout.to_string()), Ok(payout), "seed {seed}");
            }
            Err(error) => assert!(!format!("{error} {error:?}").contains("hunter2"), "seed {seed}"),
        }
    }
}
