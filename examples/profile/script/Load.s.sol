// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.24;

import {Tickets} from "../src/Tickets.sol";

// A project with forge-std inherits `Script` instead.
interface Vm {
    function broadcast() external;
    function broadcast(address sender) external;
}

contract Load {
    Vm constant vm = Vm(address(uint160(uint256(keccak256("hevm cheat code")))));

    function run() external {
        vm.broadcast();
        Tickets tickets = new Tickets();
        for (uint160 user = 1; user <= 32; user++) {
            vm.broadcast(address(0x10000 + user));
            tickets.book(2);
        }
    }
}
