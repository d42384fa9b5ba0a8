// Finds the borrowers of a market in its logs. Nodes limit the blocks and the logs of a query, so the search reads
// the chain in parts, and later only the new blocks.

/** The blocks of a query, until the node refuses so many. */
const MAX_BLOCKS = 100_000;

/** @param {number} number */
const hex = (number) => "0x" + number.toString(16);

/**
 * Returns a function that lists all users who have ever borrowed. Its calls run one after the other. After a failure,
 * the next call continues the search.
 *
 * @param {{ request(call: { method: string, params: unknown[] }): Promise<unknown> }} node
 * @param {{ address: string, topics: string[] }} filter selects logs whose second topic is a borrower
 * @returns {() => Promise<string[]>}
 */
export function followBorrowers(node, filter) {
  /** @type {Set<string>} */
  const found = new Set();
  let next = 0;
  /** @typedef {{ number: string, hash: string } | null} Block */
  /** @type {Block} */
  let head = null;

  /** @param {string} name */
  const block = async (name) =>
    /** @type {Block} */ (await node.request({ method: "eth_getBlockByNumber", params: [name, false] }));

  async function search() {
    const newest = await block("latest");
    // The chain has replaced blocks that the search may have read.
    if (head && (await block(head.number))?.hash !== head.hash) next = 0;
    head = newest;
    let blocks = MAX_BLOCKS;
    while (next <= Number(head?.number)) {
      const last = Math.min(next + blocks - 1, Number(head?.number));
      try {
        const params = [{ ...filter, fromBlock: hex(next), toBlock: hex(last) }];
        const logs = /** @type {{ topics: string[] }[]} */ (await node.request({ method: "eth_getLogs", params }));
        for (const { topics } of logs) found.add("0x" + topics[1].slice(26));
        next = last + 1;
        blocks = Math.min(Math.ceil(blocks * 1.1), MAX_BLOCKS);
      } catch (error) {
        const isRefusal = error instanceof Error && "code" in error;
        if (!isRefusal || last === next) throw error;
        blocks = Math.ceil((last - next) / 2);
      }
    }
    return [...found];
  }

  let running = Promise.resolve([...found]);
  return () => (running = running.then(search, search));
}
