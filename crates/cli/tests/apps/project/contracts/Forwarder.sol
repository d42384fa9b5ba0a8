// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity 0.8.28;

contract Refusal {
    constructor() {
        revert("refused");
    }
}

/// Gives an indexer a reverted creation, an inner payment, a storage write and a log.
contract Forwarder {
    uint256 public total;

    event Forwarded(uint256 amount);

    function forward(address payable recipient) external payable {
        try new Refusal() {} catch {}
        recipient.transfer(msg.value);
        total += msg.value;
        emit Forwarded(msg.value);
    }
}
