//! The operators, and the scripts of the outputs that they hold.
//!
//! All outputs are taproot outputs with two leaves. Their internal key is a point without a known
//! private key (BIP 341), so a leaf is the only way to spend them.

use std::{
    collections::HashMap,
    fmt,
    sync::{Arc, LazyLock},
};

use bitcoin::{
    Address, Amount, Network, OutPoint, PrivateKey, ScriptBuf,
    amount::serde::as_sat,
    hashes::Hash as _,
    key::{Secp256k1, TapTweak as _, TweakedPublicKey},
    opcodes::all::{OP_CHECKSIGVERIFY, OP_CSV, OP_DROP},
    script::Builder,
    secp256k1::{All, XOnlyPublicKey},
    taproot::{ControlBlock, LeafVersion, TapNodeHash, TaprootBuilder, TaprootSpendInfo},
    transaction::{InputWeightPrediction, Version},
};
use miniscript::descriptor::{Tr, checksum};
use serde::{Deserialize, Serialize};

use crate::version::Rules;

pub(crate) static SECP: LazyLock<Secp256k1<All>> = LazyLock::new(Secp256k1::new);

/// The NUMS point of BIP 341. As the internal key, it disables key path spends.
const NUMS_POINT: &str = "50929b74c1a04954b78b4b6035e97a5e078a5a0f28ec96d547bfee9ace803ac0";
/// The point with the x coordinate 1. Its private key is unknown, so no real peg-in has this owner.
static NO_OWNER: LazyLock<XOnlyPublicKey> =
    LazyLock::new(|| format!("{:064x}", 1).parse().expect("a point on the curve"));
/// The size of a control block at depth 1: leaf version, internal key and sibling hash (BIP 341).
const CONTROL_BLOCK_BYTES: usize = 65;
/// `OP_PUSHBYTES_20`, which precedes the recipient in the leaf of a peg-in.
const PUSH_20: u8 = 20;

/// The number of blocks after which the owner can take a peg-in back: two weeks.
pub const RECLAIM_BLOCKS: u16 = 2_016;
/// The number of blocks without a sweep after which the emergency keys can spend the treasury: 90 days.
pub const EMERGENCY_BLOCKS: u16 = 12_960;

/// A k-of-n multisig: keys and a threshold.
///
/// The order of the keys does not matter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Members")]
pub struct Group {
    threshold: usize,
    keys: Vec<XOnlyPublicKey>,
}

/// A deserialized [`Group`] before validation.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Members {
    threshold: usize,
    keys: Vec<XOnlyPublicKey>,
}

impl TryFrom<Members> for Group {
    type Error = GroupError;

    fn try_from(members: Members) -> Result<Self, GroupError> {
        Self::new(members.threshold, members.keys)
    }
}

/// Keys do not form a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GroupError {
    /// The threshold is zero, or above the number of keys.
    #[error("the threshold must be between 1 and the number of keys, {keys}; found {threshold}")]
    Threshold {
        /// The requested number of signatures.
        threshold: usize,
        /// The number of keys.
        keys: usize,
    },
    /// There are more than [`Group::MAX_KEYS`].
    #[error("at most {} keys are possible, found {found}", Group::MAX_KEYS)]
    TooMany {
        /// The number of keys.
        found: usize,
    },
    /// A key occurs twice.
    #[error("the key {0} occurs twice: each member needs its own")]
    Repeated(XOnlyPublicKey),
}

impl Group {
    /// The largest group. With more keys, sweeps would have little room for peg-ins.
    pub const MAX_KEYS: usize = 32;

    /// A group in which `threshold` members must sign.
    ///
    /// # Errors
    /// Fails if the threshold is impossible, if a key occurs twice, or if there are too many keys.
    pub fn new(threshold: usize, mut keys: Vec<XOnlyPublicKey>) -> Result<Self, GroupError> {
        if !(1..=keys.len()).contains(&threshold) {
            return Err(GroupError::Threshold { threshold, keys: keys.len() });
        }
        if keys.len() > Self::MAX_KEYS {
            return Err(GroupError::TooMany { found: keys.len() });
        }
        keys.sort_unstable();
        match keys.windows(2).find(|pair| pair[0] == pair[1]) {
            Some(pair) => Err(GroupError::Repeated(pair[0])),
            None => Ok(Self { threshold, keys }),
        }
    }

    fn single(key: XOnlyPublicKey) -> Self {
        Self { threshold: 1, keys: vec![key] }
    }

    /// The number of members that must sign.
    pub const fn threshold(&self) -> usize {
        self.threshold
    }

    /// The members' keys, sorted.
    pub fn keys(&self) -> &[XOnlyPublicKey] {
        &self.keys
    }

    /// Whether `signers` reach the threshold. They must be distinct.
    pub fn is_met_by<'k>(&self, signers: impl IntoIterator<Item = &'k XOnlyPublicKey>) -> bool {
        self.count(signers) >= self.threshold
    }

    pub(crate) fn count<'k>(&self, signers: impl IntoIterator<Item = &'k XOnlyPublicKey>) -> usize {
        signers.into_iter().filter(|it| self.keys.contains(it)).count()
    }
}

/// Writes the group as miniscript.
impl fmt::Display for Group {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "multi_a({}", self.threshold)?;
        self.keys.iter().try_for_each(|key| write!(f, ",{key}"))?;
        write!(f, ")")
    }
}

/// The recipient and the refund key of a [peg-in](crate::PegIn). They determine its address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Terms {
    /// The account on the chain that receives the bitcoin, or [`RESERVE`](Self::RESERVE).
    #[serde(with = "crate::serde_hex")]
    pub recipient: [u8; 20],
    /// The key that can take the bitcoin back after [`RECLAIM_BLOCKS`].
    pub owner: XOnlyPublicKey,
}

impl Terms {
    /// As a recipient: no account receives the bitcoin. It pays the fees of later sweeps.
    pub const RESERVE: [u8; 20] = [0; 20];

    /// The terms of a direct payment to [`Peg::treasury_address`]. A sweep takes such a payment into
    /// the reserve. It has no owner who could take it back.
    pub fn treasury() -> Self {
        Self { recipient: Self::RESERVE, owner: *NO_OWNER }
    }
}

/// A withdrawal: a payment from the chain to a bitcoin address.
///
/// The *queue* holds the peg-outs that the operators have accepted for payment, and a *position* is
/// an index in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PegOut {
    /// The script of the address.
    pub script: ScriptBuf,
    /// What the chain has taken from the sender.
    #[serde(with = "as_sat")]
    pub amount: Amount,
    /// The highest fee that the receiver pays. The reserve pays the rest.
    #[serde(with = "as_sat")]
    pub max_fee: Amount,
}

/// The operators of a chain, and the emergency keys.
#[derive(Clone, Debug)]
pub struct Peg {
    operators: Group,
    emergency: Group,
    network: Network,
    treasury: Tr<XOnlyPublicKey>,
    treasury_leaf: Leaf,
    emergency_leaf: Leaf,
    treasury_key: TweakedPublicKey,
    /// The operators before the last handover.
    pub(crate) former: Option<Arc<Self>>,
    /// The number of handovers before these operators.
    pub(crate) generation: u32,
    /// The generation of each known peg-in that former operators hold.
    pub(crate) peg_in_generations: HashMap<OutPoint, u32>,
    pub(crate) rules: Rules,
    /// The unpaid peg-outs, with their positions in the sidechain's payment queue.
    pub(crate) queue: Arc<[(u64, PegOut)]>,
}

impl Peg {
    /// A peg on the given bitcoin network.
    ///
    /// # Panics
    /// Never: all groups have a valid script.
    pub fn new(operators: Group, emergency: Group, network: Network, rules: Rules) -> Self {
        let key = NUMS_POINT.parse().expect("a point on the curve");
        Self::with_internal_key(operators, emergency, network, rules, key)
    }

    /// Gives a new peg its own addresses: pegs with different salts share none.
    ///
    /// The salt tweaks the internal key, whose private key stays unknown (BIP 341).
    #[must_use]
    pub fn with_salt(self, salt: [u8; 32]) -> Self {
        let (key, _) =
            self.treasury.internal_key().tap_tweak(&SECP, Some(TapNodeHash::hash(&salt)));
        Self::with_internal_key(
            self.operators,
            self.emergency,
            self.network,
            self.rules,
            key.into(),
        )
    }

    /// A peg with the same parameters, other operators and no handover history.
    pub(crate) fn with_operators(&self, operators: Group) -> Self {
        let key = *self.treasury.internal_key();
        Self::with_internal_key(operators, self.emergency.clone(), self.network, self.rules, key)
    }

    /// The `nVersion` of sweeps and handovers. TRUC transactions have version 3 (BIP 431).
    pub(crate) const fn transaction_version(&self) -> Version {
        if self.rules.bounds_pinning { Version(3) } else { Version::TWO }
    }

    fn with_internal_key(
        operators: Group,
        emergency: Group,
        network: Network,
        rules: Rules,
        key: XOnlyPublicKey,
    ) -> Self {
        let timelocked = format!("and_v(v:older({EMERGENCY_BLOCKS}),{emergency})");
        let descriptor = format!("tr({key},{{{operators},{timelocked}}})");
        let treasury: Tr<XOnlyPublicKey> = descriptor.parse().expect("a valid descriptor");
        let info = treasury.spend_info();
        let mut leaves = info.leaves().zip([&operators, &emergency]).map(|(leaf, signers)| Leaf {
            script: leaf.script().to_owned(),
            control: leaf.control_block().serialize(),
            signers: signers.clone(),
        });
        let mut next = || leaves.next().expect("the descriptor has two leaves");
        let (treasury_leaf, emergency_leaf) = (next(), next());
        drop(leaves);
        let treasury_key = info.output_key();
        Self {
            operators,
            emergency,
            network,
            treasury,
            treasury_leaf,
            emergency_leaf,
            treasury_key,
            former: None,
            generation: 0,
            peg_in_generations: HashMap::new(),
            rules,
            queue: Arc::default(),
        }
    }

    /// The operators.
    pub const fn operators(&self) -> &Group {
        &self.operators
    }

    /// The emergency keys.
    pub const fn emergency_keys(&self) -> &Group {
        &self.emergency
    }

    /// The bitcoin network of the addresses.
    pub const fn network(&self) -> Network {
        self.network
    }

    /// The descriptor of the treasury. Other wallets can import it, for example those of the emergency
    /// keys.
    pub const fn descriptor(&self) -> &Tr<XOnlyPublicKey> {
        &self.treasury
    }

    /// The [descriptor](Self::descriptor) with a secret key in place of its public one; `None` if it has no such key.
    pub fn secret_descriptor(&self, key: PrivateKey) -> Option<String> {
        let public = format!("{:#}", self.treasury);
        let secret =
            public.replace(&key.inner.x_only_public_key(&SECP).0.to_string(), &key.to_wif());
        let mut engine = checksum::Engine::new();
        engine.input(&secret).ok()?;
        (secret != public).then(|| format!("{secret}#{}", engine.checksum()))
    }

    /// The address of the treasury. Payments after the first one are peg-ins with
    /// [`Terms::treasury`].
    pub fn treasury_address(&self) -> Address {
        self.treasury.address(self.network)
    }

    /// The address of a peg-in.
    pub fn address(&self, terms: &Terms) -> Address {
        Address::p2tr_tweaked(self.output_key(terms), self.network)
    }

    pub(crate) fn treasury_script(&self) -> ScriptBuf {
        ScriptBuf::new_p2tr_tweaked(self.treasury_key)
    }

    pub(crate) fn peg_in_script(&self, terms: &Terms) -> ScriptBuf {
        ScriptBuf::new_p2tr_tweaked(self.output_key(terms))
    }

    pub(crate) const fn treasury_leaf(&self) -> &Leaf {
        &self.treasury_leaf
    }

    pub(crate) const fn emergency_leaf(&self) -> &Leaf {
        &self.emergency_leaf
    }

    /// The output of a peg-in, and the leaf by which the operators spend it.
    pub(crate) fn sweep_leaf(&self, terms: &Terms) -> (ScriptBuf, Leaf) {
        if *terms == Terms::treasury() {
            return (self.treasury_script(), self.treasury_leaf.clone());
        }
        let info = self.peg_in_spend_info(terms);
        let leaf = Leaf::new(self.sweep_script(terms.recipient), &info, &self.operators);
        (ScriptBuf::new_p2tr_tweaked(info.output_key()), leaf)
    }

    /// The leaf by which the owner takes a peg-in back.
    pub(crate) fn reclaim_leaf(&self, terms: &Terms) -> Leaf {
        Leaf::new(
            reclaim_script(terms.owner),
            &self.peg_in_spend_info(terms),
            &Group::single(terms.owner),
        )
    }

    /// The weight of a peg-in as an input. It is the same for all terms.
    pub(crate) fn peg_in_input(&self) -> InputWeightPrediction {
        let script_bytes = self.sweep_script(Terms::RESERVE).len();
        self.operators.input(script_bytes)
    }

    /// The recipient, if `script` is the leaf of a peg-in to these operators. The control block must
    /// prove that `output` contains the leaf.
    pub(crate) fn recipient(
        &self,
        output: &ScriptBuf,
        script: &[u8],
        control: &[u8],
    ) -> Option<[u8; 20]> {
        let recipient = *script.strip_prefix(&[PUSH_20])?.first_chunk()?;
        let leaf = self.sweep_script(recipient);
        let control = ControlBlock::decode(control).ok()?;
        let key = XOnlyPublicKey::from_slice(output.as_bytes().get(2..)?).ok()?;
        let is_ours = output.is_p2tr()
            && leaf.as_bytes() == script
            && control.leaf_version == LeafVersion::TapScript
            && control.verify_taproot_commitment(&SECP, key, &leaf);
        is_ours.then_some(recipient)
    }

    fn output_key(&self, terms: &Terms) -> TweakedPublicKey {
        if *terms == Terms::treasury() {
            self.treasury_key
        } else {
            self.peg_in_spend_info(terms).output_key()
        }
    }

    fn peg_in_spend_info(&self, terms: &Terms) -> TaprootSpendInfo {
        let builder = TaprootBuilder::new().add_leaf(1, self.sweep_script(terms.recipient));
        let builder = builder.and_then(|it| it.add_leaf(1, reclaim_script(terms.owner)));
        let internal = self.treasury.internal_key();
        let info = builder.ok().and_then(|it| it.finalize(&SECP, *internal).ok());
        info.expect("two leaves at depth 1 are a tree")
    }

    /// `<recipient> OP_DROP`, and then the operators' multisig. The sweep's witness thus reveals
    /// the recipient to every node.
    fn sweep_script(&self, recipient: [u8; 20]) -> ScriptBuf {
        let prefix = Builder::new().push_slice(recipient).push_opcode(OP_DROP).into_bytes();
        ScriptBuf::from_bytes([&prefix, self.treasury_leaf.script.as_bytes()].concat())
    }
}

fn reclaim_script(owner: XOnlyPublicKey) -> ScriptBuf {
    let signed = Builder::new().push_x_only_key(&owner).push_opcode(OP_CHECKSIGVERIFY);
    signed.push_int(RECLAIM_BLOCKS.into()).push_opcode(OP_CSV).into_script()
}

/// A tapscript leaf with its control block and its signers.
#[derive(Clone, Debug)]
pub(crate) struct Leaf {
    pub(crate) script: ScriptBuf,
    pub(crate) control: Vec<u8>,
    pub(crate) signers: Group,
}

impl Leaf {
    fn new(script: ScriptBuf, info: &TaprootSpendInfo, signers: &Group) -> Self {
        let leaf = (script, LeafVersion::TapScript);
        let control = info.control_block(&leaf).expect("the output contains the leaf");
        Self { script: leaf.0, control: control.serialize(), signers: signers.clone() }
    }

    /// The weight of an input that spends this leaf.
    pub(crate) fn input(&self) -> InputWeightPrediction {
        self.signers.input(self.script.len())
    }
}

impl Group {
    /// The weight of an input that spends a leaf at depth 1 with a script of `script_bytes`. Each
    /// signature has 64 bytes; a member that does not sign leaves an empty element.
    pub(crate) fn input(&self, script_bytes: usize) -> InputWeightPrediction {
        let signature = |index| if index < self.threshold { 64 } else { 0 };
        let signatures = (0..self.keys.len()).map(signature);
        InputWeightPrediction::new(0, signatures.chain([script_bytes, CONTROL_BLOCK_BYTES]))
    }
}

#[cfg(test)]
mod tests {
    use miniscript::{Miniscript, Tap};

    use super::*;

    #[test]
    fn the_leaf_of_the_owner_is_miniscript() {
        let text = format!("and_v(v:pk({NUMS_POINT}),older({RECLAIM_BLOCKS}))");
        let expected: Miniscript<XOnlyPublicKey, Tap> = text.parse().unwrap();
        assert_eq!(reclaim_script(NUMS_POINT.parse().unwrap()), expected.encode());
    }
}
