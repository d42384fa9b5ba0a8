//! The rules of `IssuedMoney.sol`, on a development node.

#![expect(clippy::unwrap_used, clippy::panic, reason = "a test may panic")]

use std::{collections::BTreeSet, time::Duration};

use alloy_primitives::{Address, B256, U256, aliases::U48, b256};
use alloy_sol_types::{SolCall, SolError as _, SolStruct, eip712_domain, sol};
use serde_json::json;
use warpline_coin::{ChainNode, ChainNodeError, issued::sub_address};
use warpline_contracts::issued_money;
use warpline_primitives::Key;
use warpline_regtest::DevNode;

sol! {
    #[derive(Debug, PartialEq)]
    interface Money {
        function issue(address to, uint256 amount);
        function redeem(uint256 amount);
        function allow(address account);
        function disallow(address account);
        function freeze(address account);
        function unfreeze(address account);
        function offerHandover(address next);
        function acceptHandover();
        function transfer(address to, uint256 amount) returns (bool);
        function approve(address spender, uint256 amount) returns (bool);
        function transferFrom(address from, address to, uint256 amount) returns (bool);
        function transferWithAuthorization(address from, address to, uint256 value, uint256 validAfter, uint256 validBefore, bytes32 nonce, uint8 v, bytes32 r, bytes32 s);
        function receiveWithAuthorization(address from, address to, uint256 value, uint256 validAfter, uint256 validBefore, bytes32 nonce, uint8 v, bytes32 r, bytes32 s);
        function issuer() view returns (address);
        function totalSupply() view returns (uint256);
        function balanceOf(address owner) view returns (uint256);
        function accountAt(uint32 number) view returns (address);
        function subAddress(address holder, uint48 tag) view returns (address);
        error NotIssuer(address sender);
        error AccountNotAllowed(address account);
        error AccountFrozen(address account);
        error UnknownHolder(address subAddress);
        error TooMuchMoney(uint256 left);
        error InsufficientBalance(uint256 available, uint256 needed);
        error InvalidReceiver(address to);
        error AuthorizationNotValidNow(uint256 validAfter, uint256 validBefore);
        error AuthorizationAlreadyUsed(bytes32 nonce);
        error InvalidSignature();
    }

    struct TransferWithAuthorization {
        address from;
        address to;
        uint256 value;
        uint256 validAfter;
        uint256 validBefore;
        bytes32 nonce;
    }

    struct ReceiveWithAuthorization {
        address from;
        address to;
        uint256 value;
        uint256 validAfter;
        uint256 validBefore;
        bytes32 nonce;
    }
}

const PATIENCE: Duration = Duration::from_secs(60);
/// The number of the chain of development nodes.
const CHAIN: u64 = 31_337;
const TAG: [u8; 6] = [0, 0, 0, 0, 0, 7];

/// The keys of the accounts that the node gives coins.
const KEYS: [B256; 3] = [
    b256!("0xac0974bec39a17e36ba4a6b4d238ff944bacb478cbed5efcae784d7bf4f2ff80"),
    b256!("0x59c6995e998f97a5a0044966f0945389dc9e86dae88c7a8412f4603b6b78690d"),
    b256!("0x5de4111afa1a4b94908f83103eb1f1706367c2e68ca870fc3fb9a804cdab365a"),
];

/// A chain with money whose issuer is the first account. The others are Ana and Ben.
struct World {
    dev: DevNode,
    node: ChainNode,
    token: Address,
    issuer: Key,
    ana: Key,
    ben: Key,
}

/// What a contract answers when it refuses a call.
type Refusal = Vec<u8>;

impl World {
    fn new(is_open: bool) -> Self {
        warpline_testkit::set_deadline();
        let dev = DevNode::spawn(&[]).unwrap();
        let [issuer, ana, ben] = KEYS.map(Key::new);
        let token =
            dev.deploy(&issued_money("Test Euro", "TEUR", 2, is_open).to_string()).parse().unwrap();
        Self { node: ChainNode::new(dev.url()), dev, token, issuer, ana, ben }
    }

    /// Money on a list with Ana and Ben, of which Ana has 100 units.
    fn with_ana_and_ben() -> Self {
        let world = Self::new(false);
        for account in [world.ana.address, world.ben.address] {
            world.call(&world.issuer, Money::allowCall { account }).unwrap();
        }
        world.issue(world.ana.address, 100).unwrap();
        world
    }

    fn call(&self, from: &Key, call: impl SolCall) -> Result<(), Refusal> {
        match self.node.send(from, self.token, U256::ZERO, call.abi_encode().into()) {
            Ok(sent) => {
                let receipt = self.node.wait(sent, PATIENCE).unwrap().unwrap();
                assert!(receipt.has_succeeded());
                Ok(())
            }
            Err(ChainNodeError::Refused { reason, .. }) => Err(reason.into()),
            Err(error) => panic!("{error}"),
        }
    }

    fn view<C: SolCall>(&self, call: C) -> C::Return {
        let newest = self.node.newest().unwrap().hash;
        self.node.view(self.token, &call, newest).unwrap()
    }

    fn issue(&self, to: Address, amount: u64) -> Result<(), Refusal> {
        self.call(&self.issuer, Money::issueCall { to, amount: U256::from(amount) })
    }

    fn pay(&self, from: &Key, to: Address, amount: u64) -> Result<(), Refusal> {
        self.call(from, Money::transferCall { to, amount: U256::from(amount) })
    }

    fn has(&self, owner: Address) -> u64 {
        self.view(Money::balanceOfCall { owner }).to()
    }
}

fn frozen(account: &Key) -> Result<(), Refusal> {
    Err(Money::AccountFrozen { account: account.address }.abi_encode())
}

fn not_allowed(account: Address) -> Result<(), Refusal> {
    Err(Money::AccountNotAllowed { account }.abi_encode())
}

fn not_issuer(sender: &Key) -> Result<(), Refusal> {
    Err(Money::NotIssuer { sender: sender.address }.abi_encode())
}

#[test]
fn only_the_issuer_creates_and_destroys_money() {
    let world = World::with_ana_and_ben();
    let World { issuer, ana, .. } = &world;
    let amount = U256::from(60);
    assert_eq!(world.call(ana, Money::issueCall { to: ana.address, amount }), not_issuer(ana));
    assert_eq!(world.call(ana, Money::redeemCall { amount }), not_issuer(ana));
    world.pay(ana, issuer.address, 60).unwrap();
    world.call(issuer, Money::redeemCall { amount }).unwrap();
    assert_eq!((world.has(ana.address), world.has(issuer.address)), (40, 0));
    assert_eq!(world.view(Money::totalSupplyCall {}), U256::from(40));
    let more = Money::InsufficientBalance { available: U256::ZERO, needed: amount };
    assert_eq!(world.call(issuer, Money::redeemCall { amount }), Err(more.abi_encode()));
    // All balances fit into 96 bits.
    let left = (U256::ONE << 96) - U256::from(41);
    let all = Money::issueCall { to: ana.address, amount: left + U256::ONE };
    assert_eq!(world.call(issuer, all), Err(Money::TooMuchMoney { left }.abi_encode()));
    world.call(issuer, Money::issueCall { to: ana.address, amount: left }).unwrap();
}

#[test]
fn only_allowed_accounts_receive_money() {
    let world = World::with_ana_and_ben();
    let World { issuer, ana, ben, token, .. } = &world;
    let stranger = Address::repeat_byte(0x55);
    assert_eq!(world.pay(ana, stranger, 1), not_allowed(stranger));
    assert_eq!(world.issue(stranger, 1), not_allowed(stranger));
    assert_eq!(world.pay(ana, Address::ZERO, 1), not_allowed(Address::ZERO));
    assert_eq!(world.call(ana, Money::allowCall { account: stranger }), not_issuer(ana));
    for account in [Address::ZERO, *token, sub_address(1, TAG)] {
        let invalid = Err(Money::InvalidReceiver { to: account }.abi_encode());
        assert_eq!(world.call(issuer, Money::allowCall { account }), invalid);
    }
    // An account without the permission can return its money, but gets no more.
    world.call(issuer, Money::disallowCall { account: ana.address }).unwrap();
    assert_eq!(world.issue(ana.address, 1), not_allowed(ana.address));
    world.pay(ana, ben.address, 100).unwrap();
    assert_eq!(world.pay(ben, ana.address, 1), not_allowed(ana.address));
    world.call(issuer, Money::allowCall { account: ana.address }).unwrap();
    world.pay(ben, ana.address, 1).unwrap();
    // The number of an account stays the same.
    let third = world.view(Money::accountAtCall { number: 3 });
    assert_eq!(
        (third, world.view(Money::accountAtCall { number: 4 })),
        (ben.address, Address::ZERO)
    );
}

#[test]
fn frozen_accounts_neither_send_nor_receive() {
    let world = World::with_ana_and_ben();
    let World { issuer, ana, ben, .. } = &world;
    let amount = U256::from(50);
    world.call(ana, Money::approveCall { spender: ben.address, amount }).unwrap();
    assert_eq!(world.call(ana, Money::freezeCall { account: ben.address }), not_issuer(ana));
    // The issuer can name a sub-address, as the events do.
    world.call(issuer, Money::freezeCall { account: sub_address(3, TAG) }).unwrap();
    assert_eq!(world.pay(ana, ben.address, 1), frozen(ben));
    assert_eq!(world.pay(ana, sub_address(3, TAG), 1), frozen(ben));
    assert_eq!(world.issue(ben.address, 1), frozen(ben));
    let spend = Money::transferFromCall { from: ana.address, to: issuer.address, amount };
    assert_eq!(world.call(ben, spend.clone()), frozen(ben));
    world.call(issuer, Money::unfreezeCall { account: ben.address }).unwrap();
    world.call(ben, spend).unwrap();
    world.call(issuer, Money::freezeCall { account: ana.address }).unwrap();
    assert_eq!(world.pay(ana, ben.address, 1), frozen(ana));
    assert_eq!(world.has(ana.address), 50);
}

#[test]
fn the_role_of_the_issuer_cannot_get_lost() {
    let world = World::with_ana_and_ben();
    let World { issuer, ana, ben, .. } = &world;
    let is_issuer = |key: &Key| world.view(Money::issuerCall {}) == key.address;
    let offer = |next| Money::offerHandoverCall { next };
    assert_eq!(world.call(ana, offer(ana.address)), not_issuer(ana));
    world.call(issuer, offer(Address::ZERO)).unwrap();
    assert_eq!(world.call(ana, Money::acceptHandoverCall {}), not_issuer(ana));
    assert!(is_issuer(issuer));
    // The issuer takes the offer back.
    world.call(issuer, offer(ana.address)).unwrap();
    world.call(issuer, offer(ben.address)).unwrap();
    assert_eq!(world.call(ana, Money::acceptHandoverCall {}), not_issuer(ana));
    world.issue(ana.address, 1).unwrap();
    world.call(ben, Money::acceptHandoverCall {}).unwrap();
    assert!(is_issuer(ben));
    assert_eq!(world.issue(ana.address, 1), not_issuer(issuer));
    assert_eq!(world.call(ben, Money::acceptHandoverCall {}), not_issuer(ben));
}

#[test]
fn sub_addresses_belong_to_their_holder() {
    let world = World::with_ana_and_ben();
    let World { ana, ben, node, token, .. } = &world;
    let address = sub_address(3, TAG);
    let tag = U48::from(7);
    assert_eq!(world.view(Money::subAddressCall { holder: ben.address, tag }), address);
    world.pay(ana, address, 30).unwrap();
    assert_eq!((world.has(ben.address), world.has(address)), (30, 0));
    let newest = node.newest().unwrap().number.to();
    let seen = node.token_transfers(*token, ben.address, 0..=newest).unwrap();
    let [seen] = seen[..] else { panic!("{seen:?}") };
    assert_eq!((seen.other, seen.tag, seen.is_received), (ana.address, Some(TAG), true));
    assert_eq!(seen.units, U256::from(30));
    // Ana pays herself: one movement in each direction.
    world.pay(ana, sub_address(2, TAG), 5).unwrap();
    world.pay(ana, ana.address, 5).unwrap();
    assert_eq!(world.has(ana.address), 70);
    let seen = node.token_transfers(*token, ana.address, newest + 1..=newest + 2).unwrap();
    assert_eq!(seen.iter().map(|it| it.is_received).collect::<Vec<_>>(), [false, true]);
    let unknown = sub_address(9, TAG);
    let refused = Err(Money::UnknownHolder { subAddress: unknown }.abi_encode());
    assert_eq!(world.pay(ana, unknown, 1), refused);
}

#[test]
fn everybody_can_receive_open_money() {
    let world = World::new(true);
    let World { issuer, ana, ben, token, .. } = &world;
    world.issue(ana.address, 100).unwrap();
    for to in [Address::ZERO, *token] {
        let invalid = Err(Money::InvalidReceiver { to }.abi_encode());
        assert_eq!(world.pay(ana, to, 1), invalid);
    }
    // Only sub-addresses need the list. Anybody can add an account.
    world.call(ana, Money::allowCall { account: ben.address }).unwrap();
    world.pay(ana, sub_address(2, TAG), 10).unwrap();
    assert_eq!(world.has(ben.address), 10);
    world.call(issuer, Money::freezeCall { account: ben.address }).unwrap();
    assert_eq!(world.pay(ana, ben.address, 1), frozen(ben));
}

#[test]
fn transfers_between_different_people_write_no_common_slot() {
    let world = World::new(true);
    let World { dev, node, issuer, ana, ben, token } = &world;
    world.issue(issuer.address, 2).unwrap();
    world.issue(ana.address, 2).unwrap();
    // The slots that a transfer changes.
    let written = |from: &Key, to: Address| {
        let input = Money::transferCall { to, amount: U256::ONE }.abi_encode().into();
        let sent = node.send(from, *token, U256::ZERO, input).unwrap();
        assert!(node.wait(sent, PATIENCE).unwrap().unwrap().has_succeeded());
        let options = json!({ "tracer": "prestateTracer", "tracerConfig": { "diffMode": true } });
        let changes = dev.ask("debug_traceTransaction", &json!([sent, options]));
        let account = token.to_string().to_lowercase();
        let slots = changes["post"][&account]["storage"].as_object().unwrap();
        slots.keys().cloned().collect::<BTreeSet<_>>()
    };
    let first = written(issuer, Address::repeat_byte(0x55));
    let second = written(ana, ben.address);
    assert_eq!((first.len(), second.len()), (2, 2));
    assert!(first.is_disjoint(&second));
}

/// A transfer that Ana has signed.
#[derive(Clone, Copy)]
struct Signed {
    to: Address,
    chain: u64,
    valid_before: u64,
    nonce: u8,
    /// Replaces the signature by its twin.
    has_high_s: bool,
}

impl Signed {
    fn to(to: Address) -> Self {
        Self { to, chain: CHAIN, valid_before: u64::MAX, nonce: 1, has_high_s: false }
    }

    fn call(self, world: &World, signer: &Key) -> Money::transferWithAuthorizationCall {
        let transfer = TransferWithAuthorization {
            from: world.ana.address,
            to: self.to,
            value: U256::from(10),
            validAfter: U256::ZERO,
            validBefore: U256::from(self.valid_before),
            nonce: B256::repeat_byte(self.nonce),
        };
        let [r, s, v] = self.sign(world, signer, &transfer);
        let TransferWithAuthorization { from, to, value, validAfter, validBefore, nonce } =
            transfer;
        let (v, r, s) = (v.to(), r.into(), s.into());
        Money::transferWithAuthorizationCall {
            from,
            to,
            value,
            validAfter,
            validBefore,
            nonce,
            v,
            r,
            s,
        }
    }

    fn sign(self, world: &World, signer: &Key, message: &impl SolStruct) -> [U256; 3] {
        const ORDER: B256 =
            b256!("0xfffffffffffffffffffffffffffffffebaaedce6af48a03bbfd25e8cd0364141");
        let domain = eip712_domain! {
            name: "Test Euro",
            version: "1",
            chain_id: self.chain,
            verifying_contract: world.token,
        };
        let signature = signer.sign_hash(message.eip712_signing_hash(&domain));
        let (s, v) = (signature.s(), u8::from(signature.v()));
        match self.has_high_s {
            true => [signature.r(), U256::from_be_bytes(ORDER.0) - s, U256::from(28 - v)],
            false => [signature.r(), s, U256::from(27 + v)],
        }
    }
}

#[test]
fn a_signature_moves_money_once() {
    let world = World::with_ana_and_ben();
    let World { issuer, ana, ben, .. } = &world;
    // Ben pays the fee for Ana.
    let send = |signed: Signed| world.call(ben, signed.call(&world, ana));
    let signed = Signed::to(ben.address);
    let invalid = Err(Money::InvalidSignature {}.abi_encode());
    assert_eq!(send(Signed { chain: 1, ..signed }), invalid);
    assert_eq!(send(Signed { has_high_s: true, ..signed }), invalid);
    assert_eq!(world.call(ben, signed.call(&world, ben)), invalid);
    let mut more = signed.call(&world, ana);
    more.value = U256::from(11);
    assert_eq!(world.call(ben, more), invalid);
    let (start, end) = (U256::ZERO, U256::ONE);
    let late = Money::AuthorizationNotValidNow { validAfter: start, validBefore: end };
    assert_eq!(send(Signed { valid_before: 1, ..signed }), Err(late.abi_encode()));
    send(signed).unwrap();
    let used = Money::AuthorizationAlreadyUsed { nonce: B256::repeat_byte(1) };
    assert_eq!(send(signed), Err(used.abi_encode()));
    // To a sub-address.
    send(Signed { nonce: 2, ..Signed::to(sub_address(3, TAG)) }).unwrap();
    assert_eq!((world.has(ana.address), world.has(ben.address)), (80, 20));
    world.call(issuer, Money::freezeCall { account: ana.address }).unwrap();
    assert_eq!(send(Signed { nonce: 3, ..signed }), frozen(ana));
}

#[test]
fn the_holder_of_a_sub_address_fetches_a_signed_payment() {
    let world = World::with_ana_and_ben();
    let World { issuer, ana, ben, .. } = &world;
    let (to, nonce) = (sub_address(3, TAG), B256::repeat_byte(1));
    let transfer = ReceiveWithAuthorization {
        from: ana.address,
        to,
        value: U256::from(10),
        validAfter: U256::ZERO,
        validBefore: U256::MAX,
        nonce,
    };
    let [r, s, v] = Signed::to(to).sign(&world, ana, &transfer);
    let ReceiveWithAuthorization { from, value, validAfter, validBefore, .. } = transfer;
    let (v, r, s) = (v.to(), r.into(), s.into());
    let call = Money::receiveWithAuthorizationCall {
        from,
        to,
        value,
        validAfter,
        validBefore,
        nonce,
        v,
        r,
        s,
    };
    let invalid = Err(Money::InvalidReceiver { to }.abi_encode());
    assert_eq!(world.call(issuer, call.clone()), invalid);
    world.call(ben, call).unwrap();
    assert_eq!(world.has(ben.address), 10);
}

sol! {
    function setRole(uint8 role, address account, bool hasIt);
    function configureMinter(address minter, uint256 amount);
    function pause();
    function unpause();
    function permit(address owner, address spender, uint256 value, uint256 deadline, bytes signature);
    function cancelAuthorization(address authorizer, bytes32 nonce, uint8 v, bytes32 r, bytes32 s);
    struct Permit { address owner; address spender; uint256 value; uint256 nonce; uint256 deadline; }
    struct CancelAuthorization { address authorizer; bytes32 nonce; }
    error Paused();
    error MinterLimit(uint256 left);
}

#[test]
fn each_role_opens_only_its_own_functions() {
    let world = World::with_ana_and_ben();
    let (World { issuer, ana, ben, .. }, amount) = (&world, U256::ONE);
    for role in 0..4 {
        let set = |sender, has| {
            world.call(sender, setRoleCall { role, account: ana.address, hasIt: has })
        };
        set(issuer, true).unwrap();
        let results = [
            world.call(ana, Money::allowCall { account: ben.address }),
            world.call(ana, Money::unfreezeCall { account: ben.address }),
            world.call(ana, unpauseCall {}),
            world.call(ana, Money::redeemCall { amount }),
            world.call(ana, Money::issueCall { to: ana.address, amount }),
            world.call(ana, configureMinterCall { minter: ana.address, amount }),
            set(ana, true),
        ];
        for (index, result) in (0..).zip(results) {
            assert_eq!(
                result,
                if index == role { Ok(()) } else { not_issuer(ana) },
                "{role} {index}"
            );
        }
        set(issuer, false).unwrap();
    }
}

#[test]
fn a_minter_has_a_limit_and_a_pause_stops_all_money() {
    let world = World::with_ana_and_ben();
    let World { issuer, ana, ben, .. } = &world;
    world
        .call(issuer, configureMinterCall { minter: ben.address, amount: U256::from(10) })
        .unwrap();
    let mint = || world.call(ben, Money::issueCall { to: ben.address, amount: U256::from(7) });
    world.call(issuer, pauseCall {}).unwrap();
    for result in [
        mint(),
        world.pay(ana, ben.address, 1),
        world.call(ben, Signed::to(ben.address).call(&world, ana)),
    ] {
        assert_eq!(result, Err(Paused {}.abi_encode()));
    }
    world.call(issuer, unpauseCall {}).unwrap();
    assert_eq!([mint(), mint()], [Ok(()), Err(MinterLimit { left: U256::from(3) }.abi_encode())]);
}

#[test]
fn keys_and_contract_wallets_sign_permits_and_cancellations() {
    let world = World::with_ana_and_ben();
    let (World { ana, ben, .. }, value) = (&world, U256::from(5));
    let (signed, owner, spender, nonce) =
        (Signed::to(ben.address), ana.address, ben.address, B256::repeat_byte(1));
    let [r, s, v] = signed.sign(&world, ana, &CancelAuthorization { authorizer: owner, nonce });
    world
        .call(
            ben,
            cancelAuthorizationCall {
                authorizer: owner,
                nonce,
                v: v.to(),
                r: r.into(),
                s: s.into(),
            },
        )
        .unwrap();
    assert_eq!(
        world.call(ben, signed.call(&world, ana)),
        Err(Money::AuthorizationAlreadyUsed { nonce }.abi_encode())
    );

    let permits = |deadline| {
        let [r, s, v] = signed.sign(
            &world,
            ana,
            &Permit { owner, spender, value, nonce: U256::ZERO, deadline },
        );
        let signature = [r.to_be_bytes_vec(), s.to_be_bytes_vec(), vec![v.to()]].concat().into();
        world.call(ben, permitCall { owner, spender, value, deadline, signature }).is_ok()
    };
    assert_eq!([U256::ONE, U256::MAX, U256::MAX].map(permits), [false, true, false]);
    world.call(ben, Money::transferFromCall { from: owner, to: spender, amount: value }).unwrap();
    for (answer, agrees) in [("ffffffff", false), ("1626ba7e", true)] {
        world.dev.ask("anvil_setCode", &json!([owner, format!("0x63{answer}600452602080f3")]));
        assert_eq!(permits(U256::MAX), agrees);
    }
}
