// Waits for a receipt, and prints its status: `node receipt.mjs ethers|viem URL HASH`.

import { JsonRpcProvider } from 'ethers'
import { createPublicClient, http } from 'viem'

const [library, url, hash] = process.argv.slice(2)
if (library === 'ethers') {
  const provider = new JsonRpcProvider(url, undefined, { cacheTimeout: -1, pollingInterval: 100 })
  // ethers misses a block that comes before its first poll, and this chain makes no further one.
  await provider.on('block', () => undefined)
  console.log((await provider.waitForTransaction(hash))?.status)
} else {
  const client = createPublicClient({ transport: http(url), pollingInterval: 100 })
  const receipt = await client.waitForTransactionReceipt({ hash: /** @type {`0x${string}`} */ (hash) })
  console.log(Number(receipt.status === 'success'))
}
process.exit()
