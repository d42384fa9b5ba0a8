// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity 0.8.37;

import {SignedToken} from "./SignedToken.sol";

/// Money of an issuer: a bank, a central bank's trial, or a company with a stablecoin.
///
/// A transfer writes only the accounts of the two people, so transfers between different people execute in parallel.
///
/// The holder of an account can give each payer an address of its own, without a transaction. Money for such a
/// sub-address reaches the holder's account, and the events name both. The layout is that of TIP-1022:
///
///     number of the holder (4 bytes) | 0xfd, ten times | tag, which the holder chooses (6 bytes)
///
/// An account with this pattern would need about 2^80 attempts. It would gain nothing, because no sub-address
/// ever has money.
contract IssuedMoney is SignedToken {
    struct Account {
        uint96 balance;
        /// The number of the account on the list, from 1. It never changes.
        uint32 number;
        /// Whether the account can receive money.
        bool isAllowed;
        /// Whether the account can neither receive nor send money.
        bool isFrozen;
    }

    enum Role {
        Lister,
        Freezer,
        Pauser,
        Redeemer
    }

    uint80 private constant SUB_ADDRESS = 0xfdfdfdfdfdfdfdfdfdfd;

    string private _name;
    string public symbol;
    uint8 public decimals;
    /// Whether all people can add accounts to the list, and not only the issuer.
    bool public isOpen;
    /// Has all roles, and gives them to others.
    address public issuer;
    /// Whether no money can move.
    bool public paused;
    /// The account that can become the issuer.
    address public nextIssuer;
    /// At most 2^96 - 1 units.
    uint256 public totalSupply;
    /// The number of accounts on the list.
    uint32 public accounts;
    mapping(uint32 number => address) public accountAt;
    mapping(address owner => Account) public accountOf;
    /// What an account can still create.
    mapping(address minter => uint256) public minterAllowance;
    mapping(Role => mapping(address => bool)) public hasRole;

    event Listed(address indexed account, uint32 indexed number);
    event Allowed(address indexed account, bool isAllowed);
    event Frozen(address indexed account, bool isFrozen);
    event HandoverOffered(address indexed issuer, address indexed next);
    event IssuerChanged(address indexed before, address indexed issuer);
    event RoleChanged(address indexed account, Role role, bool hasIt);
    event MinterConfigured(address indexed minter, uint256 allowance);
    event PauseChanged(address indexed sender, bool isPaused);

    error Paused();
    error MinterLimit(uint256 left);
    error NotIssuer(address sender);
    error AccountNotAllowed(address account);
    error AccountFrozen(address account);
    error UnknownHolder(address subAddress);
    error TooMuchMoney(uint256 left);

    modifier onlyIssuer() {
        if (msg.sender != issuer) revert NotIssuer(msg.sender);
        _;
    }

    modifier only(Role role) {
        _checkRole(role);
        _;
    }

    modifier whileRunning() {
        if (paused) revert Paused();
        _;
    }

    /// The sender is the first issuer.
    constructor(string memory name_, string memory symbol_, uint8 decimals_, bool isOpen_) {
        (_name, symbol, decimals, isOpen) = (name_, symbol_, decimals_, isOpen_);
        _changeIssuer(msg.sender);
    }

    function name() public view override returns (string memory) {
        return _name;
    }

    function balanceOf(address owner) external view returns (uint256) {
        return accountOf[owner].balance;
    }

    /// The address of `holder` with a tag.
    function subAddress(address holder, uint48 tag) external view returns (address) {
        uint32 number = accountOf[holder].number;
        if (number == 0) revert AccountNotAllowed(holder);
        return address((uint160(number) << 128) | (uint160(SUB_ADDRESS) << 48) | tag);
    }

    function setRole(Role role, address account, bool hasIt) external onlyIssuer {
        hasRole[role][account] = hasIt;
        emit RoleChanged(account, role, hasIt);
    }

    /// Sets what `minter` can create from now on. Zero removes the minter.
    function configureMinter(address minter, uint256 amount) external onlyIssuer {
        minterAllowance[minter] = amount;
        emit MinterConfigured(minter, amount);
    }

    function pause() external only(Role.Pauser) {
        paused = true;
        emit PauseChanged(msg.sender, true);
    }

    function unpause() external only(Role.Pauser) {
        paused = false;
        emit PauseChanged(msg.sender, false);
    }

    /// Creates money. Only the issuer has no limit.
    function issue(address to, uint256 amount) external whileRunning {
        if (msg.sender != issuer) {
            uint256 allowed = minterAllowance[msg.sender];
            if (allowed == 0) revert NotIssuer(msg.sender);
            if (amount > allowed) revert MinterLimit(allowed);
            if (accountOf[msg.sender].isFrozen) revert AccountFrozen(msg.sender);
            minterAllowance[msg.sender] = allowed - amount;
        }
        uint256 left = type(uint96).max - totalSupply;
        if (amount > left) revert TooMuchMoney(left);
        totalSupply += amount;
        _give(address(0), to, amount);
    }

    /// Destroys money that people have returned to the sender's account.
    function redeem(uint256 amount) external only(Role.Redeemer) whileRunning {
        _take(msg.sender, amount);
        totalSupply -= amount;
        emit Transfer(msg.sender, address(0), amount);
    }

    /// Adds an account to the list, so that it can receive money. If the list is open, anybody can do this.
    function allow(address account) external {
        if (!isOpen) _checkRole(Role.Lister);
        _allow(account);
    }

    /// Lets an account receive no more money. It can still send what it has. In open money, use `freeze`.
    function disallow(address account) external only(Role.Lister) {
        account = _holder(account);
        accountOf[account].isAllowed = false;
        emit Allowed(account, false);
    }

    /// Stops all payments of an account. A sub-address stands for its holder.
    function freeze(address account) external {
        _setFrozen(account, true);
    }

    function unfreeze(address account) external {
        _setFrozen(account, false);
    }

    /// Lets another account become the issuer. The zero address withdraws the offer.
    function offerHandover(address next) external onlyIssuer {
        nextIssuer = next;
        emit HandoverOffered(msg.sender, next);
    }

    /// Makes the sender the issuer. So the role cannot get lost at an address without a key.
    function acceptHandover() external {
        if (msg.sender != nextIssuer) revert NotIssuer(msg.sender);
        _changeIssuer(msg.sender);
    }

    function _checkRole(Role role) private view {
        if (msg.sender != issuer && !hasRole[role][msg.sender]) revert NotIssuer(msg.sender);
    }

    function _setFrozen(address account, bool isFrozen) private only(Role.Freezer) {
        account = _holder(account);
        accountOf[account].isFrozen = isFrozen;
        emit Frozen(account, isFrozen);
    }

    function _changeIssuer(address next) private {
        emit IssuerChanged(issuer, next);
        (issuer, nextIssuer) = (next, address(0));
        // The issuer receives the money that people return.
        _allow(next);
    }

    function _allow(address account) private {
        if (account == address(0) || account == address(this) || _isSubAddress(account)) {
            revert InvalidReceiver(account);
        }
        Account storage entry = accountOf[account];
        if (entry.number == 0) {
            entry.number = ++accounts;
            accountAt[entry.number] = account;
            emit Listed(account, entry.number);
        }
        entry.isAllowed = true;
        emit Allowed(account, true);
    }

    function _transfer(address from, address to, uint256 amount) internal override whileRunning {
        // A frozen account could otherwise spend what others allow it to.
        if (accountOf[msg.sender].isFrozen) revert AccountFrozen(msg.sender);
        _take(from, amount);
        _give(from, to, amount);
    }

    function _take(address from, uint256 amount) private {
        Account storage account = accountOf[from];
        if (account.isFrozen) revert AccountFrozen(from);
        uint256 available = account.balance;
        if (available < amount) revert InsufficientBalance(available, amount);
        account.balance = uint96(available - amount);
    }

    function _give(address from, address to, uint256 amount) private {
        address holder = _holder(to);
        Account storage account = accountOf[holder];
        if (account.isFrozen) revert AccountFrozen(holder);
        if (!account.isAllowed && !isOpen) revert AccountNotAllowed(holder);
        // Money at these addresses would be lost.
        if (holder == address(0) || holder == address(this)) revert InvalidReceiver(holder);
        // All balances together are at most the total supply.
        account.balance += uint96(amount);
        emit Transfer(from, to, amount);
        if (holder != to) emit Transfer(to, holder, amount);
    }

    function _isSubAddress(address account) private pure returns (bool) {
        return uint80(uint160(account) >> 48) == SUB_ADDRESS;
    }

    function _holder(address to) internal view override returns (address) {
        if (!_isSubAddress(to)) return to;
        address holder = accountAt[uint32(uint160(to) >> 128)];
        if (holder == address(0)) revert UnknownHolder(to);
        return holder;
    }
}
