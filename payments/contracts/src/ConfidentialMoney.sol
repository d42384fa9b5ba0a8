// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity 0.8.37;

interface IIssuedMoney {
    function issuer() external view returns (address);
    function isOpen() external view returns (bool);
    function paused() external view returns (bool);
    function accountOf(address owner) external view returns (uint96, uint32, bool isAllowed, bool isFrozen);
    function transfer(address to, uint256 amount) external returns (bool);
    function transferFrom(address from, address to, uint256 amount) external returns (bool);
}

/// A pool of issued money whose balances and payments are encrypted. It cannot mint.
///
/// Only `msg.sender` spends. A proof shows that the amounts add up, and authorises nothing: all keys and the old
/// balance in its statement come from storage. Strangers change only `pending`, which is part of no proof.
contract ConfidentialMoney {
    struct Holding {
        bytes32 key;
        bytes32[4] balance;
        /// The balance after the last spending, which the owner has encrypted for the own use.
        bytes32[2] copy;
        bytes32[4] pending;
    }

    /// The crate warpline-confidential describes their inputs.
    enum Operation {
        Register,
        Transfer,
        Withdraw,
        Add,
        Deposit
    }

    address private constant PRECOMPILE = address(0x5a4b);

    IIssuedMoney public token;
    bytes32 public auditor;
    /// All deposits, less all withdrawals. Wallets can decrypt 48 bits.
    uint48 public total;
    uint48 public cap;
    /// By how much withdrawals may exceed deposits in a day of UTC.
    uint48 public dailyLimit;
    uint32 private day;
    uint48 private totalAtDawn;
    mapping(address owner => Holding) private holdings;

    event Registered(address indexed owner, bytes32 key);
    event Deposited(address indexed owner, uint48 amount);
    event Withdrawn(address indexed owner, uint48 amount);
    event Paid(address indexed from, address indexed to, bytes32 indexed tag, bytes32[8] amount);
    event LimitsChanged(uint48 cap, uint48 dailyLimit);

    /// `auditor_` is a key with its proof, as in `register`.
    constructor(IIssuedMoney token_, bytes32[3] memory auditor_, uint48 cap_, uint48 dailyLimit_) {
        (, bytes memory zero) = PRECOMPILE.staticcall(abi.encodePacked(Operation.Add, new bytes(256)));
        require(zero.length == 128, "this chain lacks the precompile for confidential payments");
        _run(abi.encodePacked(Operation.Register, auditor_, bytes32(0)));
        (token, auditor) = (token_, auditor_[0]);
        setLimits(cap_, dailyLimit_);
    }

    function setLimits(uint48 cap_, uint48 dailyLimit_) public {
        require(msg.sender == token.issuer(), "only the token's issuer can do this");
        (cap, dailyLimit) = (cap_, dailyLimit_);
        emit LimitsChanged(cap_, dailyLimit_);
    }

    function holdingOf(address owner) external view returns (Holding memory) {
        return holdings[owner];
    }

    /// Sets the sender's key for good. Anybody can copy a key with its proof, so a key identifies nobody.
    function register(bytes32[3] calldata keyAndProof) external {
        Holding storage own = holdings[msg.sender];
        require(own.key == 0, "this account has registered already");
        bytes32 salt = keccak256(abi.encode(block.chainid, address(this), msg.sender));
        own.balance = _sum(abi.encodePacked(Operation.Register, keyAndProof, salt));
        own.key = keyAndProof[0];
        emit Registered(msg.sender, keyAndProof[0]);
    }

    /// Takes a public amount from the sender's allowance.
    function deposit(uint48 amount) external {
        Holding storage own = _own();
        require(uint256(total) + amount <= cap, "the pool would exceed its cap");
        _startDay();
        total += amount;
        own.balance = _sum(abi.encodePacked(Operation.Deposit, own.balance, uint64(amount)));
        emit Deposited(msg.sender, amount);
        require(token.transferFrom(msg.sender, address(this), amount), "the token refuses");
    }

    /// Transfers a hidden amount. `tag` can name an invoice.
    function pay(address to, bytes32 tag, bytes32[2] calldata copy, bytes calldata proof) external {
        (Holding storage own, Holding storage other) = (_own(), holdings[to]);
        require(other.key != 0, "the receiver has not registered");
        _checkParties(to);
        bytes32[4][2] memory sums = abi.decode(
            _run(abi.encodePacked(Operation.Transfer, own.key, other.key, auditor, own.balance, proof)), (bytes32[4][2])
        );
        own.balance = sums[0];
        own.copy = copy;
        emit Paid(msg.sender, to, tag, abi.decode(proof, (bytes32[8])));
        // This read follows the proof, so that payments to one receiver verify in parallel.
        other.pending = _sum(abi.encodePacked(Operation.Add, other.pending, sums[1]));
    }

    /// Makes the received money available.
    function collect() external {
        Holding storage own = _own();
        own.balance = _sum(abi.encodePacked(Operation.Add, own.balance, own.pending));
        delete own.pending;
    }

    /// Returns a public amount to the sender.
    function withdraw(uint48 amount, bytes32[2] calldata copy, bytes calldata proof) external {
        Holding storage own = _own();
        own.balance = _sum(abi.encodePacked(Operation.Withdraw, own.key, own.balance, uint64(amount), proof));
        own.copy = copy;
        _startDay();
        total -= amount;
        require(uint256(total) + dailyLimit >= totalAtDawn, "the pool's daily limit for withdrawals is too low for this");
        emit Withdrawn(msg.sender, amount);
        require(token.transfer(msg.sender, amount), "the token refuses");
    }

    function _own() private view returns (Holding storage own) {
        own = holdings[msg.sender];
        require(own.key != 0, "this account has not registered");
    }

    function _startDay() private {
        uint32 today = uint32(block.timestamp / 1 days);
        if (day != today) (day, totalAtDawn) = (today, total);
    }

    /// The rules that the token applies to its own transfers.
    function _checkParties(address to) private view {
        (,,, bool isPoolFrozen) = token.accountOf(address(this));
        (,,, bool isSenderFrozen) = token.accountOf(msg.sender);
        (,, bool isAllowed, bool isFrozen) = token.accountOf(to);
        require(!isPoolFrozen && !isSenderFrozen && !isFrozen, "the issuer has frozen an account");
        require(isAllowed || token.isOpen(), "the issuer has not allowed the receiver");
        // Older tokens have no pause. A sender who starves this call has too little gas left for the proof.
        try token.paused() returns (bool isPaused) {
            require(!isPaused, "the issuer has paused the token");
        } catch {}
    }

    function _sum(bytes memory input) private view returns (bytes32[4] memory) {
        return abi.decode(_run(input), (bytes32[4]));
    }

    /// A refusal has no bytes, as has a call of a missing precompile.
    function _run(bytes memory input) private view returns (bytes memory output) {
        bool isDone;
        (isDone, output) = PRECOMPILE.staticcall(input);
        require(isDone && output.length >= 128, "the proof is invalid, or the balance has changed");
    }
}
