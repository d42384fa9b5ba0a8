// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity 0.8.28;

import {OwnableUpgradeable} from "@openzeppelin/contracts-upgradeable/access/OwnableUpgradeable.sol";
import {UUPSUpgradeable} from "@openzeppelin/contracts/proxy/utils/UUPSUpgradeable.sol";

contract Box is OwnableUpgradeable, UUPSUpgradeable {
    uint256 internal stored;

    function initialize(uint256 first) public initializer {
        __Ownable_init(msg.sender);
        stored = first;
    }

    function value() external view virtual returns (uint256) {
        return stored;
    }

    function _authorizeUpgrade(address) internal override onlyOwner {}
}

/// @custom:oz-upgrades-unsafe-allow missing-initializer
contract DoubledBox is Box {
    function value() external view override returns (uint256) {
        return 2 * stored;
    }
}
