// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity 0.8.37;

interface IToken {
    function transfer(address to, uint256 amount) external returns (bool);
    function transferFrom(address from, address to, uint256 amount) external returns (bool);
}

/// Channels to one seller, in which each payment is the next preimage of a hash chain (PayWord).
contract HashChains {
    struct Channel {
        address signer;
        uint64 deposit;
        address funder;
        uint64 claimed;
        /// When the funder can take the rest back, in Unix seconds. Zero while the channel is open.
        uint256 endsAt;
    }

    /// What a payer signs. After `n` links, the channel owes `baseTotal + n * unitPrice`.
    struct Terms {
        uint32 channel;
        uint64 baseTotal;
        uint64 unitPrice;
        uint32 length;
        bytes32 tip;
    }

    struct Claim {
        Terms terms;
        uint8 v;
        bytes32 r;
        bytes32 s;
        uint32 count;
        bytes32 link;
    }

    bytes32 private constant DOMAIN = keccak256("EIP712Domain(string name,uint256 chainId,address verifyingContract)");
    bytes32 private constant TERMS =
        keccak256("Terms(uint32 channel,uint64 baseTotal,uint64 unitPrice,uint32 length,bytes32 tip)");

    IToken public token;
    address public seller;
    Channel[] public channels;

    constructor(IToken token_, address seller_) {
        (token, seller) = (token_, seller_);
    }

    function count() external view returns (uint256) {
        return channels.length;
    }

    /// Opens a channel for each key, from the sender's allowance.
    function open(address[] calldata signers, uint64 deposit) external {
        require(token.transferFrom(msg.sender, address(this), signers.length * deposit), "the token refuses");
        for (uint256 i; i < signers.length; ++i) {
            require(signers[i] != address(0), "a signer is missing");
            channels.push(Channel(signers[i], deposit, msg.sender, 0, 0));
        }
    }

    /// Pays the seller for the newest link of each channel. Anybody can send this transaction.
    function claim(Claim[] calldata claims) external {
        bytes32 domain = keccak256(abi.encode(DOMAIN, keccak256("Hash chains"), block.chainid, address(this)));
        uint256 sum;
        for (uint256 i; i < claims.length; ++i) {
            Claim calldata it = claims[i];
            Channel storage channel = channels[it.terms.channel];
            bytes32 digest = keccak256(abi.encodePacked(hex"1901", domain, keccak256(abi.encode(TERMS, it.terms))));
            require(ecrecover(digest, it.v, it.r, it.s) == channel.signer, "wrong signature");
            require(it.count <= it.terms.length, "too many links");
            require(_climb(it.terms.channel, it.link, it.count) == it.terms.tip, "wrong link");
            uint64 total = it.terms.baseTotal + it.count * it.terms.unitPrice;
            if (total > channel.deposit) total = channel.deposit;
            if (total <= channel.claimed) continue;
            sum += total - channel.claimed;
            channel.claimed = total;
        }
        require(token.transfer(seller, sum), "the token refuses");
    }

    /// The first call gives the seller a day to claim. A call after that day returns the rest to the funder.
    function close(uint32 number) external {
        Channel storage channel = channels[number];
        require(msg.sender == channel.funder, "only the funder can close");
        if (channel.endsAt == 0) {
            channel.endsAt = block.timestamp + 1 days;
            return;
        }
        require(block.timestamp >= channel.endsAt, "the seller can still claim");
        uint64 rest = channel.deposit - channel.claimed;
        channel.deposit = channel.claimed;
        require(token.transfer(msg.sender, rest), "the token refuses");
    }

    /// Each step hashes 36 bytes: the channel's number and the link.
    function _climb(uint32 channel, bytes32 link, uint256 steps) private pure returns (bytes32 tip) {
        assembly ("memory-safe") {
            mstore(0, channel)
            mstore(32, link)
            for {} steps { steps := sub(steps, 1) } { mstore(32, keccak256(28, 36)) }
            tip := mload(32)
        }
    }
}
