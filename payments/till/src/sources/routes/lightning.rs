//! The routes that the Lightning node needs of the same sources, and what a failure of each stops there.

use warpline_http::Route;

/// The node has a substitute for the route.
pub const DERIVED: &str = "the node derives the answer from other routes, with more requests";
/// The node cannot use the server for anything.
pub const NO_BLOCKS: &str = "the node reads no blocks from this server";
/// The node reads blocks, but its sync does not end.
pub const NO_CHANNELS: &str = "the node cannot watch its channels with this server";
/// The channels are safe.
pub const NO_WALLET: &str = "the node's wallet sees no new coins with this server";
/// LDK repeats a broadcast until its transaction confirms.
pub const NO_BROADCAST: &str = "the node cannot send a transaction through this server";
/// The node reads blocks all the same.
pub const NO_FEES: &str = "the node takes its fee rates from elsewhere";

/// The same path or method, with another effect of its failure.
const fn shared(route: Route, without: &'static str) -> Route {
    Route { without, ..route }
}

/// The paths of Esplora's HTTP API.
pub mod esplora {
    use super::{
        super::esplora as shop, DERIVED, NO_BROADCAST, NO_CHANNELS, NO_FEES, NO_WALLET, Route,
        shared,
    };

    const NO_SUBSTITUTE: &str = "the node cannot replace another failed route of this server";

    /// The hash of the newest block.
    pub const TIP: Route = Route { name: "/blocks/tip/hash", without: DERIVED };
    /// The hash of a block of the best chain.
    pub const BLOCK_HASH: Route = shared(
        shop::BLOCK_HASH,
        "the node's wallet may miss coins, and the node follows no reorganisation with this server",
    );
    /// The header of a block.
    pub const HEADER: Route = Route { name: "/block/{hash}/header", without: NO_CHANNELS };
    /// Whether a block is in the best chain, and its height.
    pub const BLOCK_STATUS: Route = Route { name: "/block/{hash}/status", without: DERIVED };
    /// The transaction that spends an output.
    pub const SPENDER: Route = shared(shop::SPENDER, DERIVED);
    /// A header with the proof of one transaction (BIP 37).
    pub const MERKLE_BLOCK: Route =
        Route { name: "/tx/{txid}/merkleblock-proof", without: DERIVED };
    /// A transaction in bytes.
    pub const TRANSACTION: Route = Route { name: "/tx/{txid}/raw", without: DERIVED };
    /// The newest blocks.
    pub const BLOCKS: Route = Route { name: "/blocks", without: NO_WALLET };
    /// The newest transactions of a script.
    pub const HISTORY: Route = Route { name: "/scripthash/{scripthash}/txs", without: NO_WALLET };
    /// The transactions of a script before a given one.
    pub const OLDER_HISTORY: Route =
        Route { name: "/scripthash/{scripthash}/txs/chain/{txid}", without: DERIVED };
    /// Takes a transaction by POST.
    pub const BROADCAST: Route = shared(shop::BROADCAST, NO_BROADCAST);
    /// Fee rates by target. The node asks for them apart from its blocks.
    pub const FEES: Route = shared(shop::FEES, NO_FEES);

    /// The height of the newest block, in place of [`TIP`].
    pub const TIP_HEIGHT: Route = shared(shop::TIP, NO_SUBSTITUTE);
    /// The height of a block, in place of [`BLOCK_STATUS`].
    pub const BLOCK: Route = shared(shop::BLOCK, NO_SUBSTITUTE);
    /// Whether a transaction is confirmed. It tells what a 404 of another route means.
    pub const STATUS: Route = Route { name: "/tx/{txid}/status", without: NO_SUBSTITUTE };
    /// A Merkle branch, in place of [`MERKLE_BLOCK`].
    pub const MERKLE_PROOF: Route = shared(shop::MERKLE_PROOF, NO_SUBSTITUTE);
    /// A transaction in hexadecimal digits, in place of [`TRANSACTION`].
    pub const HEX_TRANSACTION: Route = shared(shop::RAW_TRANSACTION, NO_SUBSTITUTE);

    /// The routes for blocks and transactions.
    pub const NEEDED: &[Route] = &[
        TIP,
        BLOCK_HASH,
        HEADER,
        BLOCK_STATUS,
        SPENDER,
        MERKLE_BLOCK,
        TRANSACTION,
        BLOCKS,
        HISTORY,
        OLDER_HISTORY,
        BROADCAST,
    ];
    /// The further routes from which the node derives answers.
    pub const SUBSTITUTES: &[Route] = &[TIP_HEIGHT, BLOCK, STATUS, MERKLE_PROOF, HEX_TRANSACTION];
}

/// The methods of the Electrum protocol.
pub mod electrum {
    use super::{
        super::electrum as shop, NO_BLOCKS, NO_BROADCAST, NO_CHANNELS, NO_FEES, NO_WALLET, Route,
        shared,
    };

    /// The newest block.
    pub const TIP: Route = shared(shop::TIP, NO_BLOCKS);
    /// One header. It shows the network, and each reorganisation.
    pub const HEADER: Route = shared(shop::HEADER, NO_BLOCKS);
    /// A range of headers.
    pub const HEADERS: Route = shared(shop::HEADERS, NO_WALLET);
    /// The ids of a script's transactions.
    pub const HISTORY: Route = shared(shop::HISTORY, NO_CHANNELS);
    /// A transaction in hexadecimal digits.
    pub const TRANSACTION: Route = shared(shop::TRANSACTION, NO_CHANNELS);
    /// The path from a transaction to its block.
    pub const MERKLE_PROOF: Route = shared(shop::MERKLE_PROOF, NO_CHANNELS);
    /// Takes a transaction.
    pub const BROADCAST: Route = shared(shop::BROADCAST, NO_BROADCAST);
    /// The fee rate for one target. The node asks for it apart from its blocks.
    pub const FEES: Route = shared(shop::FEES, NO_FEES);

    /// The methods for blocks and transactions.
    pub const NEEDED: &[Route] =
        &[TIP, HEADER, HEADERS, HISTORY, TRANSACTION, MERKLE_PROOF, BROADCAST];
}

/// The methods of Bitcoin Core's JSON-RPC.
pub mod node {
    use super::{super::node as shop, NO_BLOCKS, NO_BROADCAST, NO_FEES, Route, shared};

    const NO_MEMPOOL: &str = "the node's wallet sees a transaction only in a block";
    const NO_GOSSIP: &str =
        "the node learns no channels from its peers, so payments may find no route";

    /// The network and the newest block.
    pub const CHAIN: Route = shared(shop::CHAIN, NO_BLOCKS);
    /// The header of a block, with its height and work.
    pub const HEADER: Route = shared(shop::HEADER, NO_BLOCKS);
    /// A block with its transactions.
    pub const BLOCK: Route = shared(shop::BLOCK, NO_BLOCKS);
    /// The block of an announced channel.
    pub const BLOCK_HASH: Route = shared(shop::BLOCK_HASH, NO_GOSSIP);
    /// Whether an announced channel is open.
    pub const OUTPUT: Route = shared(shop::OUTPUT, NO_GOSSIP);
    /// The ids of the unconfirmed transactions.
    pub const MEMPOOL: Route = shared(shop::MEMPOOL, NO_MEMPOOL);
    /// When a transaction entered the mempool.
    pub const MEMPOOL_ENTRY: Route = shared(shop::MEMPOOL_ENTRY, NO_MEMPOOL);
    /// An unconfirmed transaction.
    pub const TRANSACTION: Route = shared(shop::TRANSACTION, NO_MEMPOOL);
    /// Takes a transaction.
    pub const BROADCAST: Route = shared(shop::BROADCAST, NO_BROADCAST);
    /// The fee rate for one target. The node asks for it apart from its blocks.
    pub const FEES: Route = shared(shop::FEES, NO_FEES);
    /// The lowest fee rate of the mempool. The node asks for it with [`FEES`].
    pub const MEMPOOL_INFO: Route =
        shared(shop::MEMPOOL_INFO, "the node accepts 1 sat/vB from its peers");

    /// The methods for blocks and transactions.
    pub const NEEDED: &[Route] =
        &[CHAIN, HEADER, BLOCK, BLOCK_HASH, OUTPUT, MEMPOOL, MEMPOOL_ENTRY, TRANSACTION, BROADCAST];
}
