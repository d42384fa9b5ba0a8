// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.24;

// Each function is followed by its verdict, and by the use of each hot variable. The names give no hint.
contract Uses {
    struct Pair { uint128 x; uint64 y; uint64 z; }
    struct Entry { address user; uint256 amount; }

    uint256 a; uint256 b; uint256 c; uint256 d = 1e9; uint256 e; uint256 f; uint256 g; uint256 h = 1e6; uint256 i;
    uint256 j; uint256 k; uint256 l; uint256 m = 1; uint256 n; uint256 o; uint256 r; uint256 s; uint256 t; uint256 u;
    Pair p = Pair(0, 3, 0);
    Pair q = Pair(0, 1e9, 0);
    Entry[] entries;
    mapping(address => uint256) own;
    mapping(uint256 => address) owners;
    mapping(uint256 => address) others;

    event Seen(uint256 value);

    function add(uint256 x) external { a += x; } // sequential: sum
    function count() external { b++; } // sequential: sum
    function capped(uint256 x) external { c += x; require(c <= 1e9 && x > 0, "a reason that is longer than one word of memory"); } // sequential: limit
    function stock(uint256 x) external { d -= x; } // sequential: limit
    function id() external { owners[e++] = msg.sender; } // sequential: id
    function edition() external { require(f < 1e4); others[++f] = msg.sender; } // sequential: limited-id
    function append(uint256 x) external { entries.push(Entry(msg.sender, x)); } // sequential: list
    function overwrite(uint256 x) external { g = x; } // sequential: overwritten
    function price(uint256 x) external { own[msg.sender] += x * 1e18 / h; h += x; } // sequential: result
    function tier(uint256 x) external { own[msg.sender] += i < 1e9 ? 2 * x : x; i += x; } // sequential: result
    function curve() external payable { require(msg.value >= j); j += 1; } // sequential: result
    function running(uint256 x) external { k += x; emit Seen(k); } // sequential: result
    function chain(uint256 x) external { l = uint256(keccak256(abi.encode(l, x))); } // sequential: result
    function doubling() external { m += m; } // sequential: result
    function record(uint256 x) external { own[msg.sender] += x; if (x > n) n = x; } // sequential: result
    function bid() external payable { require(msg.value > o); o = msg.value; } // sequential: result
    function lottery() external { own[msg.sender] += r++ % 7; } // sequential: result
    function packed(uint64 x) external { p.x += x; p.z += 1; own[msg.sender] += x * p.y; } // sequential: sum
    function packedCap(uint64 x) external { q.x += x; require(q.x <= q.y); } // sequential: limit
    function flagged(uint256 x) external { require(u >> 255 == 0); u = (u & (2 ** 255 - 1)) + x; } // sequential: sum
    function donate(uint256 x) external { s += x; } // sequential: result
    function quote(uint256 x) external { own[msg.sender] += x * s; } // parallel
    function stamp(uint256 x) external { t = block.timestamp; own[msg.sender] += x; } // parallel
    function create() external { new Empty(); } // sequential: factory
    function sale() external payable { require(address(this).balance <= 1e30); } // sequential: limit
    function pay() external { require(address(this).balance >= 1); payable(msg.sender).transfer(1); } // sequential: balance
}

contract Empty {}
