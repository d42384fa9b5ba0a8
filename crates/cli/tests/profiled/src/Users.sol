// SPDX-License-Identifier: MIT OR Apache-2.0
pragma solidity ^0.8.24;

// These functions need the caller's own state. Each is followed by its verdict, and by the use of each hot variable.
contract Token {
    address immutable owner = msg.sender;
    mapping(address => uint256) balances;
    mapping(address => mapping(address => uint256)) allowed;

    event Transfer(address indexed from, address indexed to, uint256 amount);

    function balanceOf(address user) external view returns (uint256) { return balances[user]; } // read-only
    function mint(address to, uint256 x) external { require(msg.sender == owner); balances[to] += x; } // administrator, sequential* for one to
    function approve(address to) external { allowed[msg.sender][to] = 1e30; } // parallel
    function transfer(address to, uint256 x) external { move(msg.sender, to, x); } // sequential for one to
    function pull(address from, uint256 x) external { allowed[from][msg.sender] -= x; move(from, msg.sender, x); } // untested
    function permit(bytes32 hash, uint8 v, bytes32 r, bytes32 s) external { allowed[ecrecover(hash, v, r, s)][msg.sender] = 1; } // parallel

    function force(address from, address to) external { move(from, to, 1); } // untested

    function move(address from, address to, uint256 x) private {
        balances[from] -= x;
        balances[to] += x;
        emit Transfer(from, to, x);
    }
}

contract Bank {
    Token immutable token;
    mapping(address => uint256) held;

    constructor(Token asset) { token = asset; }

    function deposit(uint256 x) external { held[msg.sender] += x; token.pull(msg.sender, x); } // sequential: tokens
    function leave() external { token.transfer(msg.sender, held[msg.sender]); held[msg.sender] = 0; } // sequential: tokens
    function mocked(Token other) external { held[msg.sender] += 1; other.pull(msg.sender, 1); } // unknown
}

contract Vault {
    Token immutable token;
    uint256 supply;
    mapping(address => uint256) shares;

    constructor(Token asset) { token = asset; }

    function join(uint256 x) external { // sequential: result result
        uint256 minted = supply == 0 ? x : x * supply / token.balanceOf(address(this));
        shares[msg.sender] += minted;
        supply += minted;
        token.pull(msg.sender, x);
    }
}

contract Market {
    address immutable keeper = msg.sender;
    uint256 rate = 1;
    uint256 next;
    uint256 pot = 100;
    address[] orders;
    mapping(uint256 => address) owners;
    mapping(string => address) names;
    mapping(uint256 => uint256) pools;
    mapping(uint256 => uint256) accounts;
    mapping(address => uint256) idOf;
    mapping(address => uint256) own;

    function setRate(uint256 x) external { require(msg.sender == keeper); rate = x; } // administrator, sequential
    function trade(uint256 x) external { own[msg.sender] += x * rate; } // parallel
    function issue(uint256 id) external { require(owners[id] == address(0)); owners[id] = msg.sender; } // parallel
    function give(address to, uint256 id) external { require(owners[id] == msg.sender); owners[id] = to; } // parallel
    function register(string calldata name) external { require(names[name] == address(0)); names[name] = msg.sender; } // parallel
    function stake(uint256 pool, uint256 x) external { pools[pool] += x; } // sequential for one pool: sum
    function order() external { orders.push(msg.sender); } // sequential: list
    function cancel(uint256 at) external { require(orders[at] == msg.sender); delete orders[at]; } // parallel
    function open() external { idOf[msg.sender] = ++next; } // sequential: id
    function save(uint256 x) external { accounts[idOf[msg.sender]] += x; } // sequential for one Market.idOf: sum
    function sweep() external { own[msg.sender] += pot; pot = 0; } // sequential: result
    function late() external { require(block.timestamp == 1e9); own[msg.sender] += 1; } // parallel
    function refuse() external { own[msg.sender] = 1; require(rate == 0); } // unknown
}

// Plain copies of these calls would look parallel.
contract Traps {
    uint256 fees;
    uint256 names;
    mapping(address => bool) listed;
    mapping(address => uint256) own;
    mapping(bytes32 => bool) known;
    mapping(uint256 => uint256) bits;

    constructor(address candidate) { listed[msg.sender] = listed[candidate] = true; }

    function exempt(uint256 x) external { own[msg.sender] += x; if (!listed[msg.sender]) fees += x; } // sequential: sum
    function vote(address candidate) external { require(listed[candidate]); own[candidate]++; } // sequential for one candidate
    function tag(bytes32 x) external { own[msg.sender]++; if (!known[x]) { known[x] = true; names++; } } // sequential: sum
    function claim(uint256 at) external { require(bits[at >> 8] >> (at & 255) & 1 == 0); bits[at >> 8] |= 1 << (at & 255); } // sequential for one range of at: result
}
