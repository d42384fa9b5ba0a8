// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.24;

contract Tickets {
    uint256 public nextId;
    uint256 public totalSeats;
    mapping(uint256 => address) public ownerOf;

    function book(uint256 seats) external {
        ownerOf[nextId++] = msg.sender;
        totalSeats += seats;
    }
}
