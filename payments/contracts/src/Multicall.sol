// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity 0.8.37;

/// Several calls in one, with the interface and the error texts of Multicall3. Anybody can spend what it owns.
contract Multicall {
    struct Call {
        address target;
        bytes input;
    }

    struct OptionalCall {
        address target;
        bool mayFail;
        bytes input;
    }

    struct PaidCall {
        address target;
        bool mayFail;
        uint256 value;
        bytes input;
    }

    struct Result {
        bool isDone;
        bytes output;
    }

    function aggregate(Call[] calldata calls) external payable returns (uint256, bytes[] memory) {
        Result[] memory results = tryAggregate(true, calls);
        bytes[] memory outputs = new bytes[](calls.length);
        for (uint256 i; i < calls.length; ++i) outputs[i] = results[i].output;
        return (block.number, outputs);
    }

    function tryAggregate(bool needsAll, Call[] calldata calls) public payable returns (Result[] memory results) {
        results = new Result[](calls.length);
        for (uint256 i; i < calls.length; ++i) results[i] = _call(calls[i].target, 0, calls[i].input, !needsAll);
    }

    /// The hash of the running block is zero.
    function tryBlockAndAggregate(bool needsAll, Call[] calldata calls)
        public
        payable
        returns (uint256, bytes32, Result[] memory)
    {
        return (block.number, 0, tryAggregate(needsAll, calls));
    }

    function blockAndAggregate(Call[] calldata calls) external payable returns (uint256, bytes32, Result[] memory) {
        return tryBlockAndAggregate(true, calls);
    }

    function aggregate3(OptionalCall[] calldata calls) external payable returns (Result[] memory results) {
        results = new Result[](calls.length);
        for (uint256 i; i < calls.length; ++i) results[i] = _call(calls[i].target, 0, calls[i].input, calls[i].mayFail);
    }

    function aggregate3Value(PaidCall[] calldata calls) external payable returns (Result[] memory results) {
        results = new Result[](calls.length);
        uint256 sum;
        for (uint256 i; i < calls.length; ++i) {
            sum += calls[i].value;
            results[i] = _call(calls[i].target, calls[i].value, calls[i].input, calls[i].mayFail);
        }
        require(sum == msg.value, "Multicall3: value mismatch");
    }

    function getEthBalance(address account) external view returns (uint256) {
        return account.balance;
    }

    function getBlockHash(uint256 number) external view returns (bytes32) {
        return blockhash(number);
    }

    function getLastBlockHash() external view returns (bytes32) {
        return block.number == 0 ? bytes32(0) : blockhash(block.number - 1);
    }

    function getBlockNumber() external view returns (uint256) {
        return block.number;
    }

    function getChainId() external view returns (uint256) {
        return block.chainid;
    }

    function getBasefee() external view returns (uint256) {
        return block.basefee;
    }

    function getCurrentBlockCoinbase() external view returns (address) {
        return block.coinbase;
    }

    function getCurrentBlockDifficulty() external view returns (uint256) {
        return block.prevrandao;
    }

    function getCurrentBlockGasLimit() external view returns (uint256) {
        return block.gaslimit;
    }

    function getCurrentBlockTimestamp() external view returns (uint256) {
        return block.timestamp;
    }

    function _call(address target, uint256 value, bytes calldata input, bool mayFail) private returns (Result memory it) {
        (it.isDone, it.output) = target.call{value: value}(input);
        require(it.isDone || mayFail, "Multicall3: call failed");
    }
}
