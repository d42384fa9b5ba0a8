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

interface IWallet {
    function isValidSignature(bytes32 digest, bytes calldata signature) external view returns (bytes4);
}

/// A pool of issued money whose balances and payments are encrypted. It cannot mint.
///
/// An owner spends by a transaction, or by a signature for `execute`. A proof shows that the amounts add up, and
/// authorises nothing: all keys and the old balance in its statement come from storage. Strangers change only
/// `pending`, which is part of no proof.
contract ConfidentialMoney {
    struct Holding {
        bytes32 key;
        bytes32[4] balance;
        /// The balance after the last spending, which the owner has encrypted for the own use.
        bytes32[2] copy;
        bytes32[4] pending;
    }

    struct Status {
        /// The owner's wallet signs this value to derive the view key. It is 0 for the first key.
        bytes32 seed;
        /// The number of the next signed call.
        uint64 nonce;
        /// Before this Unix time, the account takes no payment. See `beginKeyChange`.
        uint64 closedUntil;
    }

    /// The crate warpline-confidential describes their inputs.
    enum Operation {
        Register,
        Transfer,
        Withdraw,
        Add,
        Deposit
    }

    uint8 public constant version = 2;
    address private constant PRECOMPILE = address(0x5a4b);
    /// The Pedersen commitment to 0 with the opening 1, which is the proof library's generator H.
    bytes32 private constant COMMITMENT_TO_ZERO = 0x8c9240b456a9e6dc65c377a1048d745f94a08cdb7f44cbcd7b46f34048871134;
    bytes32 private constant DOMAIN_TYPEHASH =
        keccak256("EIP712Domain(string name,string version,uint256 chainId,address verifyingContract)");
    bytes32 private constant CALL_TYPEHASH =
        keccak256("Call(address owner,string action,address to,bytes data,uint64 nonce,uint64 deadline)");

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
    mapping(address owner => Status) public statusOf;
    mapping(address owner => bytes32[]) private earlierKeys;

    event Registered(address indexed owner, bytes32 key);
    event Deposited(address indexed owner, uint48 amount);
    event Withdrawn(address indexed owner, uint48 amount);
    event Paid(address indexed from, address indexed to, bytes32 indexed tag, bytes32[8] amount);
    event LimitsChanged(uint48 cap, uint48 dailyLimit);
    event AuditorChanged(bytes32 previous, bytes32 next);
    /// `balance` is encrypted like a payment from the old key to the new one.
    event KeyReplaced(address indexed owner, bytes32 key, bytes32[8] balance);

    modifier onlyIssuer() {
        require(msg.sender == token.issuer(), "only the token's issuer can do this");
        _;
    }

    /// `auditor_` is a key with its proof, as in `register`. Anybody can deploy a pool whose limits are 0. It takes no
    /// money until the issuer accepts it, and so its auditor, with `setLimits`.
    constructor(IIssuedMoney token_, bytes32[3] memory auditor_, uint48 cap_, uint48 dailyLimit_) {
        (, bytes memory zero) = PRECOMPILE.staticcall(abi.encodePacked(Operation.Add, new bytes(256)));
        require(zero.length == 128, "this chain lacks the precompile for confidential payments");
        _run(abi.encodePacked(Operation.Register, auditor_, bytes32(0)));
        (token, auditor) = (token_, auditor_[0]);
        if (cap_ != 0 || dailyLimit_ != 0) setLimits(cap_, dailyLimit_);
    }

    function setLimits(uint48 cap_, uint48 dailyLimit_) public onlyIssuer {
        (cap, dailyLimit) = (cap_, dailyLimit_);
        emit LimitsChanged(cap_, dailyLimit_);
    }

    /// Later payments are encrypted for this key. Earlier ones still need the earlier key.
    function setAuditor(bytes32[3] calldata keyAndProof) external onlyIssuer {
        _run(abi.encodePacked(Operation.Register, keyAndProof, bytes32(0)));
        emit AuditorChanged(auditor, keyAndProof[0]);
        auditor = keyAndProof[0];
    }

    function holdingOf(address owner) external view returns (Holding memory) {
        return holdings[owner];
    }

    /// Two words for each replaced key, oldest first: the public key, and its secret as encrypted for the next key.
    function earlierKeysOf(address owner) external view returns (bytes32[] memory) {
        return earlierKeys[owner];
    }

    /// Sets the caller's first key. Anybody can copy a key with its proof, so a key identifies nobody.
    function register(bytes32[3] calldata keyAndProof) external {
        Holding storage own = holdings[_caller()];
        require(own.key == 0, "this account has registered already");
        own.balance = _emptyBalance(keyAndProof);
        own.key = keyAndProof[0];
        emit Registered(_caller(), keyAndProof[0]);
    }

    /// Takes a public amount from the caller's allowance.
    function deposit(uint48 amount) external {
        Holding storage own = _own();
        require(uint256(total) + amount <= cap, "the pool would exceed its cap");
        _startDay();
        total += amount;
        own.balance = _sum(abi.encodePacked(Operation.Deposit, own.balance, uint64(amount)));
        emit Deposited(_caller(), amount);
        require(token.transferFrom(_caller(), address(this), amount), "the token refuses");
    }

    /// Transfers a hidden amount. `tag` can name an invoice.
    function pay(address to, bytes32 tag, bytes32[2] calldata copy, bytes calldata proof) external {
        (Holding storage own, Holding storage other) = (_own(), holdings[to]);
        require(other.key != 0, "the receiver has not registered");
        require(block.timestamp >= statusOf[to].closedUntil, "the receiver is replacing a view key: try again later");
        _checkParties(to);
        bytes32[4][2] memory sums = _verifyTransfer(own, other.key, proof);
        own.balance = sums[0];
        own.copy = copy;
        emit Paid(_caller(), to, tag, abi.decode(proof, (bytes32[8])));
        // This read follows the proof, so that payments to one receiver verify in parallel.
        other.pending = _sum(abi.encodePacked(Operation.Add, other.pending, sums[1]));
    }

    /// Makes the received money available.
    function collect() public {
        Holding storage own = _own();
        own.balance = _sum(abi.encodePacked(Operation.Add, own.balance, own.pending));
        delete own.pending;
    }

    /// Returns a public amount to the caller.
    function withdraw(uint48 amount, bytes32[2] calldata copy, bytes calldata proof) external {
        Holding storage own = _own();
        own.balance = _sum(abi.encodePacked(Operation.Withdraw, own.key, own.balance, uint64(amount), proof));
        own.copy = copy;
        _startDay();
        total -= amount;
        require(uint256(total) + dailyLimit >= totalAtDawn, "the pool's daily limit for withdrawals is too low for this");
        emit Withdrawn(_caller(), amount);
        require(token.transfer(_caller(), amount), "the token refuses");
    }

    /// Collects, and refuses payments for ten minutes. Otherwise the thief of a key could block `replaceKey` by paying.
    function beginKeyChange() external {
        collect();
        statusOf[_caller()].closedUntil = uint64(block.timestamp + 10 minutes);
    }

    /// Moves the balance to a new key. `proof` is that of a payment to the new key which leaves 0.
    function replaceKey(bytes32[3] calldata keyAndProof, bytes32 seed, bytes32 wrappedKey, bytes calldata proof) external {
        Holding storage own = _own();
        // Money that stayed under the old key would be lost.
        for (uint256 i; i < 4; ++i) {
            require(own.pending[i] == 0, "a payment has arrived: start the change of the key again");
        }
        require(bytes32(proof[256:288]) == COMMITMENT_TO_ZERO, "the proof must move the whole balance");
        bytes32[4] memory moved = _verifyTransfer(own, keyAndProof[0], proof)[1];
        earlierKeys[_caller()].push(own.key);
        earlierKeys[_caller()].push(wrappedKey);
        own.balance = _sum(abi.encodePacked(Operation.Add, _emptyBalance(keyAndProof), moved));
        own.key = keyAndProof[0];
        delete own.copy;
        Status storage status = statusOf[_caller()];
        (status.seed, status.closedUntil) = (seed, 0);
        emit KeyReplaced(_caller(), keyAndProof[0], abi.decode(proof, (bytes32[8])));
    }

    /// Makes a call that `owner` has signed (EIP-712). The sender pays the gas. A call that fails keeps its nonce.
    function execute(address owner, bytes calldata data, uint64 deadline, bytes calldata signature) external {
        require(block.timestamp <= deadline, "the signed call has expired");
        require(
            _hasSigned(owner, _digest(owner, data, statusOf[owner].nonce++, deadline), signature),
            "the account has not signed this call, or has used its nonce"
        );
        (bool isDone, bytes memory reason) = address(this).call(abi.encodePacked(data, owner));
        if (!isDone) {
            assembly {
                revert(add(reason, 32), mload(reason))
            }
        }
    }

    /// Only `execute` calls the pool itself. It appends the signer, as a forwarder of ERC-2771 does.
    function _caller() private view returns (address) {
        return msg.sender == address(this) ? address(bytes20(msg.data[msg.data.length - 20:])) : msg.sender;
    }

    /// The message repeats the function and the receiver, so that a wallet can show them.
    function _digest(address owner, bytes calldata data, uint64 nonce, uint64 deadline) private view returns (bytes32) {
        address to = bytes4(data) == this.pay.selector ? abi.decode(data[4:], (address)) : owner;
        bytes32 action = keccak256(_action(bytes4(data)));
        bytes32 message = keccak256(data);
        message = keccak256(abi.encode(CALL_TYPEHASH, owner, action, to, message, nonce, deadline));
        bytes32 domain = keccak256(
            abi.encode(DOMAIN_TYPEHASH, keccak256("Confidential money"), keccak256("1"), block.chainid, address(this))
        );
        return keccak256(abi.encodePacked(hex"1901", domain, message));
    }

    function _action(bytes4 selector) private pure returns (bytes memory) {
        if (selector == this.register.selector) return "register";
        if (selector == this.deposit.selector) return "deposit";
        if (selector == this.pay.selector) return "pay";
        if (selector == this.collect.selector) return "collect";
        if (selector == this.withdraw.selector) return "withdraw";
        if (selector == this.beginKeyChange.selector) return "beginKeyChange";
        if (selector == this.replaceKey.selector) return "replaceKey";
        revert("this function takes no signed call");
    }

    /// The key comes before ERC-1271, because an account can have both a key and code (EIP-7702).
    function _hasSigned(address owner, bytes32 digest, bytes calldata signature) private view returns (bool) {
        if (signature.length == 65 && owner != address(0)) {
            (bytes32 r, bytes32 s) = abi.decode(signature, (bytes32, bytes32));
            if (ecrecover(digest, uint8(signature[64]), r, s) == owner) return true;
        }
        if (owner.code.length == 0) return false;
        (bool isDone, bytes memory answer) = owner.staticcall(abi.encodeCall(IWallet.isValidSignature, (digest, signature)));
        return isDone && answer.length >= 32 && bytes32(answer) == IWallet.isValidSignature.selector;
    }

    function _own() private view returns (Holding storage own) {
        own = holdings[_caller()];
        require(own.key != 0, "this account has not registered");
    }

    /// Checks the key, and encrypts 0 in a way that no other account, pool or chain shares.
    function _emptyBalance(bytes32[3] calldata keyAndProof) private view returns (bytes32[4] memory) {
        bytes32 salt = keccak256(abi.encode(block.chainid, address(this), _caller()));
        return _sum(abi.encodePacked(Operation.Register, keyAndProof, salt));
    }

    /// Returns the rest of the balance, and the receiver's credit.
    function _verifyTransfer(Holding storage own, bytes32 receiver, bytes calldata proof)
        private
        view
        returns (bytes32[4][2] memory)
    {
        return abi.decode(
            _run(abi.encodePacked(Operation.Transfer, own.key, receiver, auditor, own.balance, proof)), (bytes32[4][2])
        );
    }

    function _startDay() private {
        uint32 today = uint32(block.timestamp / 1 days);
        if (day != today) (day, totalAtDawn) = (today, total);
    }

    /// The rules that the token applies to its own transfers.
    function _checkParties(address to) private view {
        (,,, bool isPoolFrozen) = token.accountOf(address(this));
        (,,, bool isSenderFrozen) = token.accountOf(_caller());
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
