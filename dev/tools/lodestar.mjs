// Lodestar's Engine API client drives four nodes from Prague (Electra) through Osaka (Fulu) to Amsterdam (Gloas).
// Usage: node lodestar.mjs PROGRAM PACKAGE, where `.ci/release lodestar` has unpacked @lodestar/beacon-node.
// The first failed check ends the script, and leaves the nodes' data and logs.

import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { mkdtempSync, openSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { createServer } from 'node:net'
import { tmpdir } from 'node:os'
import { resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { Transaction, Wallet, concat, getBytes, hexlify, keccak256, sha256, toBeHex } from 'ethers'

/** @typedef {{ engine: any, call: (method: string, ...params: unknown[]) => Promise<any> }} Node */
/** @typedef {{ hash: string, slot: number, transactions: string[], built?: any }} Block */

const [program, lodestar] = process.argv.slice(2)
const load = createRequire(resolve(lodestar, 'package.json'))
const { ExecutionEngineHttp } = load('./lib/execution/engine/http.js')
const { JsonRpcHttpClient } = load('./lib/execution/engine/jsonRpcHttpClient.js')
const kzg = load('@crate-crypto/node-eth-kzg').DasContextJs.create({ usePrecomp: false })

const [CHAIN_ID, GAS_LIMIT, SLOT_S, FULU_SLOT, GLOAS_SLOT, DEADLINE_MS] = [7001, 60_000_000, 12, 10, 20, 300_000]
const RECIPIENT = toBeHex(0xaaaa, 20)
// Here these contracts stop at once, so blocks have no requests.
const REQUEST_CONTRACTS = [
  '0x00000961ef480eb55e80d19ad83579a64c007002', '0x0000bbddc7ce488642fb579f8b00f3a590007251',
  '0x0000bff46984e3725691fa540a8c7589300d8282', '0x000064d678505ad48f8ccb093bc65613800e8282',
]
const word = (/** @type {number} */ value) => getBytes(toBeHex(value, 32))
const url = (/** @type {number} */ port) => `http://127.0.0.1:${port}`
const forkAt = (/** @type {number} */ slot) => (slot < FULU_SLOT ? 'electra' : slot < GLOAS_SLOT ? 'fulu' : 'gloas')
const blobHash = (/** @type {Uint8Array} */ commitment) => getBytes(sha256(commitment)).with(0, 1)
const [payer, blobSender] = [1, 2].map((key) => new Wallet(toBeHex(key, 32)))
const jwtSecret = word(3)

const folder = mkdtempSync(resolve(tmpdir(), 'warpline-lodestar-'))
/** @type {import('node:child_process').ChildProcess[]} */
const children = []
process.on('exit', (status) => {
  for (const child of children) child.kill('SIGKILL')
  if (status === 0) rmSync(folder, { recursive: true, maxRetries: 10 })
  else console.error(`the nodes' data and logs are in ${folder}`)
})

/** @type {(what: string, attempt: () => Promise<any>) => Promise<any>} */
const until = async (what, attempt) => {
  for (const end = performance.now() + DEADLINE_MS; performance.now() < end; await sleep(250)) {
    const result = await attempt()
    if (result) return result
  }
  assert.fail(`not within ${DEADLINE_MS / 1000} s: ${what}`)
}

/** Reserves a TCP port until the script ends. As in `dev/harness`, the same UDP port is the lock. */
async function freePort() {
  for (let port = 20_000; port < 27_000; port++) {
    const [lock, probe] = [createSocket('udp4'), createServer()]
    try {
      await once(lock.bind(port, '127.0.0.1'), 'listening')
      await once(probe.listen(port, '127.0.0.1'), 'listening')
      await once(probe.close(), 'close')
      return port
    } catch {
      lock.close()
    }
  }
  assert.fail('no port is free')
}

/** @type {(port: number, index: number, ports: number[]) => Promise<Node>} */
const start = async (port, index, ports) => {
  const [enginePort, log] = [await freePort(), openSync(`${folder}/${index}.log`, 'w')]
  const options = [
    '--chain', 'genesis.json', '--datadir', index, '--http', '--http.port', port, '--rpc.timeout', DEADLINE_MS / 1000,
    '--authrpc.port', enginePort, '--authrpc.jwtsecret', 'jwt.hex',
    ...ports.flatMap((other) => (other === port ? [] : ['--follow', url(other)])),
  ]
  // A signal skips the script's exit handler. The kernel then kills the node.
  const command = ['--pdeathsig', 'KILL', resolve(program), 'node', ...options.map(String)]
  const child = spawn('setpriv', command, { cwd: folder, stdio: ['ignore', log, log] })
  children.push(child.on('exit', (status, signal) => assert.fail(`node ${index} has ended with ${status ?? signal}`)))
  const open = new JsonRpcHttpClient([url(port)], { timeout: DEADLINE_MS })
  const authenticated = new JsonRpcHttpClient([url(enginePort)], { timeout: DEADLINE_MS, jwtSecret, retries: 0 })
  for (const client of [open, authenticated]) {
    await until(`node ${index} answers`, () => client.fetch({ method: 'eth_chainId', params: [] }).catch(() => false))
  }
  const logger = { debug() {}, info() {}, warn() {}, error: console.error }
  const engine = new ExecutionEngineHttp(authenticated, { logger, signal: new AbortController().signal })
  return { engine, call: (method, ...params) => open.fetch({ method, params }) }
}

const config = {
  chainId: CHAIN_ID, terminalTotalDifficulty: 0, depositContractAddress: toBeHex(0xdddd, 20),
  pragueTime: 0, osakaTime: FULU_SLOT * SLOT_S, amsterdamTime: GLOAS_SLOT * SLOT_S,
}
const alloc = Object.fromEntries([
  ...REQUEST_CONTRACTS.map((address) => [address, { balance: '0x0', code: '0x00' }]),
  ...[payer, blobSender].map(({ address }) => [address, { balance: toBeHex(10n ** 24n) }]),
])
writeFileSync(`${folder}/genesis.json`, JSON.stringify({ config, alloc, gasLimit: toBeHex(GAS_LIMIT) }))
writeFileSync(`${folder}/jwt.hex`, hexlify(jwtSecret).slice(2))
const nodes = await Promise.all((await Promise.all(Array.from({ length: 4 }, freePort))).map(start))
// Only the entry node gets transactions from the script, and it never proposes.
const [entry, ...proposers] = nodes
/** @type {Block} */
let head = { hash: (await entry.call('eth_getBlockByNumber', '0x0', false)).hash, slot: 0, transactions: [] }
let [finalized, turn, attempts] = [head, 0, 0]

/** Sends the fork choice. Lodestar shows only in its state whether the answer was VALID. */
async function choose(/** @type {Node} */ { engine }) {
  await engine.notifyForkchoiceUpdate(forkAt(head.slot), head.hash, finalized.hash, finalized.hash)
  return engine.state === 'SYNCED'
}

/** @type {(blob: Uint8Array, slot: number) => Uint8Array[]} */
const proofsOf = (blob, slot) =>
  slot < FULU_SLOT ? [kzg.computeBlobKzgProof(blob, kzg.blobToKzgCommitment(blob))] : kzg.computeCellsAndKzgProofs(blob).proofs

/** Sends a payment, or a transaction with one blob. Waits until `getBlobs` of each proposer returns that blob. */
async function send(/** @type {Wallet} */ wallet) {
  const nonce = Number(await entry.call('eth_getTransactionCount', wallet.address, 'pending'))
  const fees = { gasLimit: 500_000, maxFeePerGas: 1e11, maxPriorityFeePerGas: 1e9 }
  const fields = { chainId: CHAIN_ID, nonce, to: RECIPIENT, value: 1, ...fees }
  const submit = async (/** @type {import('ethers').TransactionLike} */ rest) => {
    const transaction = Transaction.from({ ...fields, ...rest })
    transaction.signature = wallet.signingKey.sign(transaction.unsignedHash)
    return entry.call('eth_sendRawTransaction', transaction.serialized)
  }
  if (wallet === payer) return submit({ type: 2 })
  const data = getBytes(concat(Array.from({ length: 4096 }, (_, index) => word(index ** 3 + nonce))))
  const [commitment, proof] = [kzg.blobToKzgCommitment(data), concat(proofsOf(data, head.slot))]
  const blobWrapperVersion = head.slot < FULU_SLOT ? null : 1
  const hash = await submit({ type: 3, maxFeePerBlobGas: 1e9, blobWrapperVersion, blobs: [{ data, commitment, proof }] })
  for (const { engine } of proposers) {
    const ask = async () => (await engine.getBlobs(forkAt(head.slot), [blobHash(commitment)]))?.[0]
    const found = await until('getBlobs returns the relayed blob', ask)
    assert(hexlify(found.blob) === hexlify(data), 'getBlobs returns another blob')
    assert(concat(found.proofs ?? [found.proof]) === proof, 'getBlobs returns other proofs')
  }
  return hash
}

/**
 * The next proposer builds on the head until its block has the wanted transactions. Empty attempts use up no slot.
 * @returns {Promise<Block>}
 */
function propose(/** @type {string[]} */ wanted, slot = head.slot + 1) {
  const [{ engine }, fork] = [proposers[turn++ % proposers.length], forkAt(slot)]
  return until(`the block of slot ${slot} has ${wanted}`, async () => {
    const id = await engine.notifyForkchoiceUpdate(fork, head.hash, finalized.hash, finalized.hash, {
      timestamp: slot * SLOT_S, prevRandao: word(++attempts), suggestedFeeRecipient: RECIPIENT, withdrawals: [],
      parentBeaconBlockRoot: word(slot), ...(fork === 'gloas' && { slotNumber: slot, targetGasLimit: GAS_LIMIT }),
    })
    const built = await engine.getPayload(fork, id)
    const { blobs, commitments, proofs } = built.blobsBundle
    assert.equal(blobs.length, commitments.length)
    assert.equal(proofs.length, blobs.length * (slot < FULU_SLOT ? 1 : 128), `the number of proofs in slot ${slot}`)
    assert(concat(proofs) === concat([...blobs].flatMap((blob) => proofsOf(blob, slot))), `wrong proofs in slot ${slot}`)
    const [hash, transactions] = [hexlify(built.executionPayload.blockHash), built.executionPayload.transactions.map(keccak256)]
    return wanted.every((it) => transactions.includes(it)) && { hash, slot, transactions, built }
  })
}

/** Each of the nodes must call the block valid, take it as its head, and have its receipts. */
async function publish(/** @type {Block} */ block, audience = nodes) {
  const { executionPayload, executionRequests, blobsBundle } = block.built
  const parts = [executionPayload, blobsBundle.commitments.map(blobHash), word(block.slot), executionRequests]
  head = block
  for (const node of audience) {
    const answer = await node.engine.notifyNewPayload(forkAt(block.slot), ...parts)
    assert.deepEqual(answer, { status: 'VALID', latestValidHash: block.hash, validationError: null })
    assert(await choose(node), `the fork choice of slot ${block.slot} is not VALID`)
    for (const hash of block.transactions) {
      const receipt = await node.call('eth_getTransactionReceipt', hash)
      assert.deepEqual([receipt?.blockHash, receipt?.status], [block.hash, '0x1'])
    }
  }
}

async function takeTurns() {
  finalized = head
  for (let left = proposers.length; left > 0; left--) await publish(await propose([await send(payer), await send(blobSender)]))
  console.log(`ok      ${forkAt(head.slot)}: each proposer includes a relayed payment and blob, and answers getBlobs`)
}

for (const node of nodes) assert(await choose(node), 'the first fork choice is not VALID')
await takeTurns()

const waiting = await send(blobSender)
await publish(await propose([], FULU_SLOT))
if (!head.transactions.includes(waiting)) await publish(await propose([waiting]))
assert.equal(head.built.blobsBundle.proofs.length, 128)
console.log('ok      a blob that waits across Osaka is included with 128 cell proofs')
await takeTurns()
await publish(await propose([await send(payer)], GLOAS_SLOT))
await takeTurns()

// The rival is built before the transactions exist, so it cannot have them.
const rival = await propose([], head.slot + 2)
const replaced = await propose([await send(payer), await send(blobSender)])
await publish(replaced)
await publish(rival)
for (const { engine } of nodes) {
  const [body] = await engine.getPayloadBodiesByHash('gloas', [replaced.hash])
  assert.deepEqual(body?.transactions.map(keccak256), replaced.transactions)
}
await publish(await propose(replaced.transactions))
console.log('ok      a reorganisation returns the transactions, and the replaced block keeps its body')

// This node misses the blocks of the other two proposers, and then has its turn.
const late = proposers[(turn + 2) % proposers.length]
for (const wallet of [blobSender, payer]) await publish(await propose([await send(wallet)]), nodes.filter((it) => it !== late))
assert.equal(await late.call('eth_getBlockByHash', head.hash, false), null)
await until('the late node catches up', () => choose(late))
finalized = head
await publish(await propose([await send(payer)]))
console.log('ok      a node fetches the blocks that it has missed, and builds on them')

for (const { call } of nodes) {
  assert.equal((await call('eth_getBlockByNumber', 'latest', false)).hash, head.hash)
  assert.equal((await call('eth_getBlockByNumber', 'finalized', false)).hash, finalized.hash)
}
console.log('ok      all nodes have the same head and the same final block')
process.exit(0)
