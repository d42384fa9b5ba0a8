//! Key files, and the accounts that a key opens.
//!
//! Bitcoin's public keys have no sign (BIP 340), but Ethereum's have one. So a secret with an odd
//! public key opens two accounts: the one that wallets show, and the *former* account of the negated
//! secret. Release 420feae printed the former account, and the contract knows operators by it. New
//! keys are even, and have one account.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
};

use alloy_primitives::{B256, hex};
use anyhow::{Context as _, bail, ensure};
use bitcoin::{
    PrivateKey,
    key::{Keypair, Secp256k1},
};
use clap::Args;
use warpline_federation::account_key;
use warpline_limits::FileLimit;
use warpline_primitives::Key;
use warpline_terminal::{Printer, write_new};

use super::advice::{quoted, warn};

#[derive(Args, Debug)]
pub struct KeyArgs {
    /// The new file. If it exists, the command only prints the public key. It can also contain a private key
    /// from a wallet, in hexadecimal or WIF.
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Write the key of the former account to this new file. A wallet reaches that account's tokens with it.
    #[arg(long, value_name = "FILE")]
    former: Option<PathBuf>,
}

/// The accounts of a key.
pub(super) struct Accounts {
    /// The account that Ethereum wallets show.
    pub(super) wallet: Key,
    /// The second account of an odd key.
    pub(super) former: Option<Key>,
}

impl Accounts {
    pub(super) fn of(key: &Keypair) -> Self {
        let wallet = Key::new(B256::new(key.secret_bytes()));
        Self { former: Some(account_key(key)).filter(|it| it.address != wallet.address), wallet }
    }

    /// The former account comes first, so that its coins are used up first.
    pub(super) fn all(&self) -> impl Iterator<Item = &Key> {
        self.former.iter().chain([&self.wallet])
    }
}

pub(super) fn key(args: &KeyArgs) -> anyhow::Result<()> {
    if !args.file.exists() && args.former.is_none() {
        let key = Keypair::from_seckey_slice(&Secp256k1::new(), &rand::random::<[u8; 32]>())?;
        write_key(&args.file, &account_key(&key))?;
    }
    let (key, file) = (read_key(&args.file)?, quoted(args.file.display()));
    let Accounts { wallet, former } = Accounts::of(&key);
    if let Some(path) = &args.former {
        write_key(path, former.as_ref().with_context(|| format!("{file} has no former account"))?)?;
    }
    let printer = Printer::new(true);
    printer.line(format_args!("public key: {}", key.x_only_public_key().0))?;
    printer.line(format_args!("account:    {}", wallet.address))?;
    if let Some(former) = former {
        warn(format_args!(
            "this key also opens the former account {}, which wallets do not show. An operator pays its gas \
             from there. `warpline peg balance --key {file} --rpc URL` shows the coins of both",
            former.address
        ));
    }
    Ok(())
}

fn write_key(path: &Path, key: &Key) -> anyhow::Result<()> {
    write_new(path, &format!("{}\n", hex::encode(key.secret())), true)
}

/// Reads a key file of `peg key`, or a private key that a wallet has exported.
pub fn read_key(path: &Path) -> anyhow::Result<Keypair> {
    let name = path.display().to_string();
    // The usual error would print the secret.
    ensure!(
        path.exists() || secret(&name).is_none(),
        "expected the name of a file, but found a private key: save the key in a file"
    );
    let text = FileLimit::KEY.read_text(path).context(name.clone())?;
    parse(&text).context(name)
}

/// Finds the private key in `text`. No error quotes the text.
fn parse(text: &str) -> anyhow::Result<Keypair> {
    let lines = text.split(['\n', '\r']).filter_map(|line| line.split('#').next());
    let words = lines.flat_map(|line| line.split(|it: char| !it.is_alphanumeric()));
    let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
    let is_bare = words.iter().all(|word| secret(word).is_some());
    // Public keys, hashes and the members of a keystore have the same form, so a label must decide.
    let has_label = |at: usize| {
        let label = words[at.saturating_sub(3)..at].concat().to_ascii_lowercase();
        ["privatekey", "privatekeyis", "secretkey", "p2wpkh", "p2pkh"]
            .iter()
            .any(|it| label.ends_with(it))
    };
    let found = (0..words.len()).filter(|at| is_bare || has_label(*at));
    let found: BTreeSet<_> = found.filter_map(|at| secret(words[at])).collect();
    ensure!(found.len() <= 1, "found {} private keys: keep one in each file", found.len());
    if let Some(secret) = found.first() {
        let key = Keypair::from_seckey_slice(&Secp256k1::new(), secret).ok();
        return key.context("the number is not a private key of secp256k1");
    }
    ensure!(
        !words.contains(&"ciphertext"),
        "found an encrypted keystore: save the output of `cast wallet decrypt-keystore` instead"
    );
    ensure!(
        bip39::Mnemonic::parse_normalized(&words.join(" ")).is_err(),
        "found a seed phrase, which has many accounts: export the private key of one from your wallet. \
         A shop takes its coins out with `warpline till withdraw` or `warpline till send`"
    );
    bail!("expected a key from `warpline peg key`, or a private key: 64 hexadecimal digits or WIF")
}

fn secret(word: &str) -> Option<[u8; 32]> {
    let wif = || Some(PrivateKey::from_wif(word).ok()?.inner.secret_bytes());
    hex::decode_to_array(word.to_ascii_lowercase()).ok().or_else(wif)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: &str = "0c28fca386c7a227600b2fe50b7cae11ec86d3bf1fbe471be89827e19d72aa1d";

    #[test]
    fn keys_are_read_as_wallets_export_them() {
        for form in [
            "@",
            " 0x@\r\n\r\n",
            "# savings\n\"0x@\"",
            "export PRIVATE_KEY=0x@",
            "Successfully created new keypair.\nAddress:     0x12\nPrivate key: 0x@\n",
            "ann's private key is: 0x@",
            r#"[{"address":"0x12","private_key":"0x@"}]"#,
            r#"{"privateKey":"0x@"}"#,
            &format!("0X{}", SECRET.to_uppercase()),
            "5HueCGU8rMjxEXxiPuD5BDku4MkFqeZyd4dZ1jvhTVqvbTLvyTJ",
        ] {
            let key = parse(&form.replace('@', SECRET)).expect(form);
            assert_eq!(hex::encode(key.secret_bytes()), SECRET, "{form}");
        }
    }

    #[test]
    fn other_files_are_refused_without_quoting_them() {
        for (form, cause) in [
            ("", "expected a key"),
            ("@0", "64 hexadecimal digits"),
            ("public key: @", "expected a key"),
            (r#"{"crypto":{"ciphertext":"@"}}"#, "keystore"),
            (&format!("@\n{:064}", 1), "2 private keys"),
            (&"0".repeat(64), "not a private key"),
            (&format!("{}about", "abandon ".repeat(11)), "seed phrase"),
        ] {
            let error = format!("{:#}", parse(&form.replace('@', SECRET)).unwrap_err());
            assert!(error.contains(cause) && !error.contains(SECRET), "{form}: {error}");
        }
        assert!(!format!("{:#}", read_key(Path::new(SECRET)).unwrap_err()).contains(SECRET));
    }
}
