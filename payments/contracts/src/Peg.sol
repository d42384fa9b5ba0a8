// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity 0.8.37;

/// The way of bitcoin out of the chain.
///
/// A user sends the chain's coin to this contract, and names a bitcoin script. The operators accept the
/// request, and then pay all accepted requests in the order of their acceptance. Coins of accepted requests stay
/// in this contract for ever, because their bitcoin has left the chain.
///
/// This is version 2. It replaces the code of version 1 on running chains, so new variables go after the others.
contract Peg {
    /// A satoshi in units of the chain's coin, which has 18 decimals.
    uint256 private constant SATOSHI = 1e10;
    /// The most requests that one call accepts.
    uint256 private constant MAX_ACCEPTED = 100;
    /// Separates acceptances from all other messages that an operator's key signs.
    bytes32 private constant ACCEPTANCE = keccak256("warpline acceptance 2");

    enum State { None, Open, Accepted, Cancelled }

    struct Request {
        address sender;
        /// In satoshis.
        uint64 amount;
        State state;
        /// The highest fee that the receiver pays, in satoshis.
        uint64 maxFee;
        bytes script;
    }

    /// The operators' accounts, in ascending order.
    address[] public operators;
    /// The number of operators that must sign.
    uint256 public threshold;

    Request[] private requests;
    /// The accepted requests, in the order of their payment.
    uint64[] private queue;
    /// The amounts of the accepted requests up to each position, in satoshis.
    uint64[] private totals;

    /// The hash of the peg's description. The genesis block or the upgrade sets it.
    bytes32 public pegId;
    /// For each request, a hash of the chain before it. Zero for a request that version 1 has taken.
    mapping(uint256 => bytes32) private histories;
    /// A running hash of the requests that this version has accepted.
    bytes32 private queueHash;

    event Requested(uint256 indexed id, address indexed sender, uint64 amount, uint64 maxFee, bytes script);
    event Cancelled(uint256 indexed id);
    event Accepted(uint256 indexed id, uint256 position);

    error NotWholeSatoshis();
    error NoAddress();
    error TooSmall(uint256 smallest);
    error TooLarge(uint256 largest);
    error NoRequests();
    error NotOpen();
    error NotSender();
    error TooMany(uint256 most);
    error MissingSignatures(uint256 valid, uint256 needed);
    error RefundFailed();

    /// Asks for a payment of the sent coins to `script`, less a fee of at most `maxFee` satoshis.
    function withdraw(bytes calldata script, uint64 maxFee) external payable returns (uint256 id) {
        if (msg.value % SATOSHI != 0) revert NotWholeSatoshis();
        if (!isAddress(script)) revert NoAddress();
        // The highest limit of bitcoin nodes for an output that is worth its cost.
        uint256 smallest = uint256(maxFee) + 546;
        uint256 amount = msg.value / SATOSHI;
        if (amount < smallest) revert TooSmall(smallest);
        if (amount > type(uint64).max) revert TooLarge(type(uint64).max);
        id = requests.length;
        histories[id] = keccak256(abi.encode(blockhash(block.number - 1), block.number, block.timestamp));
        requests.push(Request(msg.sender, uint64(amount), State.Open, maxFee, script));
        emit Requested(id, msg.sender, uint64(amount), maxFee, script);
    }

    /// Takes a request back that the operators have not accepted.
    function cancel(uint256 id) external {
        Request storage request = requests[id];
        if (request.sender != msg.sender) revert NotSender();
        if (request.state != State.Open) revert NotOpen();
        request.state = State.Cancelled;
        emit Cancelled(id);
        (bool paid, ) = msg.sender.call{value: uint256(request.amount) * SATOSHI}("");
        if (!paid) revert RefundFailed();
    }

    /// Accepts requests for payment, in this order. Skips those that are cancelled. The signatures are
    /// over [`digest`], in the order of the signers' addresses.
    function accept(uint64[] calldata ids, bytes[] calldata signatures) external {
        if (ids.length == 0) revert NoRequests();
        if (ids.length > MAX_ACCEPTED) revert TooMany(MAX_ACCEPTED);
        checkSignatures(digest(queue.length, ids), signatures);
        uint64 total = acceptedTotal();
        bytes32 running = queueHash;
        for (uint256 i = 0; i < ids.length; i++) {
            Request storage request = requests[ids[i]];
            if (request.state == State.Cancelled) continue;
            if (request.state != State.Open) revert NotOpen();
            request.state = State.Accepted;
            total += request.amount;
            emit Accepted(ids[i], queue.length);
            queue.push(ids[i]);
            totals.push(total);
            running = extend(running, ids[i]);
        }
        queueHash = running;
    }

    /// What the operators sign to accept requests from a position in the queue on. It leaves out the state of
    /// a request, so that a cancellation does not hold up the others.
    function digest(uint256 position, uint64[] calldata ids) public view returns (bytes32) {
        bytes32 running = queueHash;
        for (uint256 i = 0; i < ids.length; i++) running = extend(running, ids[i]);
        return keccak256(
            abi.encode(ACCEPTANCE, block.chainid, address(this), pegId, position, acceptedTotal(), running)
        );
    }

    /// What a signer needs, besides the requests, to compute [`digest`] itself.
    function digestInputs(uint64[] calldata ids)
        external view returns (bytes32 running, uint64 total, bytes32[] memory found)
    {
        found = new bytes32[](ids.length);
        for (uint256 i = 0; i < ids.length; i++) found[i] = histories[ids[i]];
        return (queueHash, acceptedTotal(), found);
    }

    /// Up to `count` accepted requests from `position` on, and the sum of all accepted ones before them.
    function accepted(uint256 position, uint256 count)
        external view returns (uint64 before, Request[] memory found)
    {
        if (position > 0) before = totals[position - 1];
        uint256 end = queue.length < position + count ? queue.length : position + count;
        found = new Request[](end > position ? end - position : 0);
        for (uint256 i = 0; i < found.length; i++) found[i] = requests[queue[position + i]];
    }

    /// The number of accepted requests, and the number of all.
    function lengths() external view returns (uint256 acceptedRequests, uint256 allRequests) {
        return (queue.length, requests.length);
    }

    /// Up to `count` requests from `id` on.
    function requestsFrom(uint256 id, uint256 count) external view returns (Request[] memory found) {
        uint256 end = requests.length < id + count ? requests.length : id + count;
        found = new Request[](end > id ? end - id : 0);
        for (uint256 i = 0; i < found.length; i++) found[i] = requests[id + i];
    }

    function acceptedTotal() private view returns (uint64) {
        return totals.length == 0 ? 0 : totals[totals.length - 1];
    }

    /// Adds a request to a running hash.
    function extend(bytes32 running, uint64 id) private view returns (bytes32) {
        Request storage request = requests[id];
        return keccak256(abi.encode(
            running, id, request.sender, request.amount, request.maxFee, keccak256(request.script), histories[id]
        ));
    }

    function checkSignatures(bytes32 message, bytes[] calldata signatures) private view {
        uint256 valid = 0;
        uint256 next = 0;
        for (uint256 i = 0; i < signatures.length; i++) {
            bytes calldata signature = signatures[i];
            if (signature.length != 65) continue;
            address signer = ecrecover(
                message, uint8(signature[64]), bytes32(signature[:32]), bytes32(signature[32:64])
            );
            // Both lists are in ascending order, so no operator counts twice.
            while (next < operators.length && operators[next] < signer) next++;
            if (next == operators.length) break;
            if (operators[next] != signer) continue;
            valid++;
            next++;
        }
        if (valid < threshold) revert MissingSignatures(valid, threshold);
    }

    /// Whether bitcoin nodes forward payments to the script: P2WPKH, P2WSH, P2TR, P2PKH or P2SH.
    function isAddress(bytes calldata script) private pure returns (bool) {
        uint256 length = script.length;
        if (length == 22) return script[0] == 0x00 && script[1] == 0x14;
        if (length == 34) return (script[0] == 0x00 || script[0] == 0x51) && script[1] == 0x20;
        if (length == 23) return script[0] == 0xa9 && script[1] == 0x14 && script[22] == 0x87;
        return length == 25 && script[0] == 0x76 && script[1] == 0xa9 && script[2] == 0x14
            && script[23] == 0x88 && script[24] == 0xac;
    }
}
