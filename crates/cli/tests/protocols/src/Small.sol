// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.24;

import {ERC20, IERC20} from "@openzeppelin/contracts/token/ERC20/ERC20.sol";
import {ERC1967Proxy} from "@openzeppelin/contracts/proxy/ERC1967/ERC1967Proxy.sol";
import {ReentrancyGuard} from "@openzeppelin/contracts/utils/ReentrancyGuard.sol";
import {ERC4626Upgradeable} from "@openzeppelin/contracts-upgradeable/token/ERC20/extensions/ERC4626Upgradeable.sol";
import {ERC721A} from "erc721a/contracts/ERC721A.sol";

contract Token is ERC20("Token", "T") {
    function mint(address to, uint256 amount) external {
        _mint(to, amount);
    }
}

contract FeeToken is Token {
    function transfer(address to, uint256 amount) public override returns (bool) {
        _transfer(msg.sender, treasury(), amount / 100);
        return super.transfer(to, amount - amount / 100);
    }

    function treasury() internal view virtual returns (address) {
        return address(0xfee00);
    }
}

contract ShardedFeeToken is FeeToken {
    function treasury() internal view override returns (address) {
        return address(0xfee00 + uint160(msg.sender) % 256);
    }
}

contract Nft is ERC721A("Nft", "N") {
    function mint(address to) external {
        _mint(to, 1);
    }
}

contract Staking {
    mapping(address => uint256) staked;

    function stake(IERC20 token, uint256 amount) external {
        staked[msg.sender] += amount;
        token.transferFrom(msg.sender, holder(), amount);
    }

    function holder() internal view virtual returns (address) {
        return address(this);
    }
}

contract ShardedStaking is Staking {
    function holder() internal view override returns (address) {
        return address(0xabc00 + uint160(msg.sender) % 256);
    }
}

contract Guarded is ReentrancyGuard {
    mapping(address => uint256) values;

    function set(uint256 value) external nonReentrant {
        values[msg.sender] = value;
    }
}

contract Vault is ERC4626Upgradeable {
    function initialize(IERC20 token) external initializer {
        __ERC4626_init(token);
    }
}
