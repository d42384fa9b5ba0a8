// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity 0.8.37;

interface IToken {
    function transfer(address to, uint256 amount) external returns (bool);
    function receiveWithAuthorization(
        address from,
        address to,
        uint256 value,
        uint256 validAfter,
        uint256 validBefore,
        bytes32 nonce,
        uint8 v,
        bytes32 r,
        bytes32 s
    ) external;
    function receiveWithAuthorization(address, address, uint256, uint256, uint256, bytes32, bytes calldata) external;
}

/// Moves tokens into a payment channel with a signature of the payer (EIP-3009), who needs no coins for fees.
contract Collector {
    /// The contract of the channels. Only it can call the collector: tokens from another caller would reach the
    /// contract, but no channel.
    address private constant CHANNELS = 0x4020074e9dF2ce1deE5A9C1b5c3f541D02a10003;

    error NotAllowed(address sender);
    error TransferFailed();

    /// The nonce of the signature contains the channel, so the tokens cannot reach another one.
    function collect(address payer, address token, uint256 amount, bytes32 channelId, bytes calldata data) external {
        if (msg.sender != CHANNELS) revert NotAllowed(msg.sender);
        _receive(IToken(token), payer, amount, channelId, data);
        if (!IToken(token).transfer(CHANNELS, amount)) revert TransferFailed();
    }

    function _receive(IToken token, address payer, uint256 amount, bytes32 channelId, bytes memory data) private {
        (uint256 start, uint256 end, uint256 salt, bytes memory signature) =
            abi.decode(data, (uint256, uint256, uint256, bytes));
        bytes32 nonce = keccak256(abi.encode(channelId, salt));
        if (signature.length != 65) {
            return token.receiveWithAuthorization(payer, address(this), amount, start, end, nonce, signature);
        }
        // Some tokens have only this form.
        (bytes32 r, bytes32 s) = abi.decode(signature, (bytes32, bytes32));
        token.receiveWithAuthorization(payer, address(this), amount, start, end, nonce, uint8(signature[64]), r, s);
    }
}
