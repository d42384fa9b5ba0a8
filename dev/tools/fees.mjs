// Payments with the fees that ethers and viem choose by themselves: `node fees.mjs URL PRIVATE_KEY`. The account of
// the key has coins on a chain whose coin is bitcoin. Prints the highest fee of a payment in satoshis.

import { JsonRpcProvider, Wallet } from 'ethers'
import { createWalletClient, defineChain, http, publicActions } from 'viem'
import { privateKeyToAccount } from 'viem/accounts'

const [url, key] = process.argv.slice(2)
const satoshi = 10n ** 10n
const to = '0x00000000000000000000000000000000000000aa'
const fees = []

// A habitual tip of 1 gwei must not raise what the node suggests to the next payer.
const provider = new JsonRpcProvider(url, undefined, { cacheTimeout: -1, pollingInterval: 100 })
const wallet = new Wallet(key, provider)
const gwei = 10n ** 9n
await (await wallet.sendTransaction({ to, value: satoshi, maxFeePerGas: 2n * gwei, maxPriorityFeePerGas: gwei })).wait()

const byEthers = await (await wallet.sendTransaction({ to, value: satoshi })).wait()
fees.push(byEthers.gasUsed * byEthers.gasPrice)
const { chainId } = await provider.getNetwork()
provider.destroy()

const chain = defineChain({
  id: Number(chainId),
  name: 'Bitcoin on Warpline',
  nativeCurrency: { name: 'Bitcoin', symbol: 'BTC', decimals: 18 },
  rpcUrls: { default: { http: [url] } },
})
const client = createWalletClient({ account: privateKeyToAccount(key), chain, transport: http(url) })
  .extend(publicActions)
const hash = await client.sendTransaction({ to, value: satoshi })
const byViem = await client.waitForTransactionReceipt({ hash, pollingInterval: 100 })
fees.push(byViem.gasUsed * byViem.effectiveGasPrice)

const highest = fees.reduce((a, b) => (a > b ? a : b))
console.log(`${Number(highest) / Number(satoshi)}`)
