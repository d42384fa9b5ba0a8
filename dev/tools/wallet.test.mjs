// A Nostr relay and Alby's wallet service, on loopback. The wallet has no channels: a test tells it what is paid.
//
// Usage: node wallet.test.mjs CONTROL_PORT RELAY_PORT
// A POST of JSON to the control port changes `state` and returns it. `settle` pays an invoice, and `bill` makes a customer's.

import { createECDH, createHash, randomBytes } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";

import { EventRepository } from "@nostr-relay/common";
import { NostrRelay } from "@nostr-relay/core";
import bolt11 from "bolt11";
import { WebSocket, WebSocketServer } from "ws";

globalThis.WebSocket = WebSocket;
const { NWCWalletService, NWCWalletServiceKeyPair } = await import("@getalby/sdk/nwc");

const [controlPort, relayPort] = process.argv.slice(2).map(Number);
const host = "127.0.0.1";
const regtest = { bech32: "bcrt", pubKeyHash: 0x6f, scriptHash: 0xc4, validWitnessVersions: [0, 1] };
const state = { relayIsAbsent: false, refuses: false, isSilent: false, canPay: false, losesAnswers: false, isLikeMinibits: false, paid: [] };
const now = () => Math.floor(Date.now() / 1000);

class Memory extends EventRepository {
  events = [];
  isSearchSupported = () => false;
  find = (filter) => this.events.filter((it) => filter.kinds?.includes(it.kind));
  upsert(event) {
    this.events.push(event);
    return { isDuplicate: false };
  }
}

const walletsRelay = new NostrRelay(new Memory());
async function listen(port, isOpen, relay = walletsRelay) {
  const server = new WebSocketServer({ host, port, verifyClient: () => isOpen() });
  server.on("connection", (client) => {
    relay.handleConnection(client);
    client.on("message", (data) => (isOpen() ? relay.handleMessage(client, JSON.parse(data)) : client.terminate()));
    client.on("close", () => relay.handleDisconnect(client));
  });
  await once(server, "listening");
  return `ws://${host}:${server.address().port}`;
}

function keyPair() {
  const [secret, curve] = [randomBytes(32), createECDH("secp256k1")];
  curve.setPrivateKey(secret);
  return { secret: secret.toString("hex"), key: curve.getPublicKey("hex", "compressed").slice(2) };
}

const [wallet, shop] = [keyPair(), keyPair()];
const transactions = [];
function makeInvoice(type, { amount, description = "", description_hash, expiry = 3600 }) {
  const preimage = randomBytes(32).toString("hex");
  const payment_hash = createHash("sha256").update(preimage, "hex").digest("hex");
  const purpose = description_hash ? { purpose_commit_hash: description_hash } : { description };
  const fields = { payment_hash, payment_secret: randomBytes(32).toString("hex"), expire_time: expiry, ...purpose };
  const tags = Object.entries(fields).map(([tagName, data]) => ({ tagName, data }));
  const invoice = bolt11.sign(bolt11.encode({ network: regtest, millisatoshis: `${amount}`, tags }), wallet.secret).paymentRequest;
  transactions.push({ type, state: "pending", invoice, preimage, payment_hash, amount, fees_paid: 0, created_at: now() });
  return transactions.at(-1);
}

const settle = (invoice) => Object.assign(transactions.find((it) => it.invoice === invoice), { state: "settled", settled_at: now() });
const shown = (it) => (it && state.isLikeMinibits ? { ...it, state: undefined, settled_at: it.created_at } : it);
const refusal = (code) => ({ error: { code, message: "refused by the test" } });
const answer = (result) => (state.refuses ? refusal("UNAUTHORIZED") : result ? { result } : refusal("NOT_FOUND"));
const methods = () => ["get_info", "make_invoice", "lookup_invoice", ...(state.isLikeMinibits ? ["list_transactions"] : []), ...(state.canPay ? ["pay_invoice", "get_balance"] : [])];

const service = new NWCWalletService({ relayUrls: [await listen(0, () => true)] });
const connection = new NWCWalletServiceKeyPair(wallet.secret, shop.key);
await service.publishWalletServiceInfoEvent(wallet.secret, methods(), ["payment_received"]);
await service.subscribe(connection, {
  recordEvent: () => (state.isSilent ? "ALREADY_PROCESSED" : undefined),
  getInfo: async () => answer({ methods: methods() }),
  getBalance: async () => answer({ balance: 1e9 }),
  makeInvoice: async (request) => answer(makeInvoice("incoming", request)),
  lookupInvoice: async (request) => answer(shown(transactions.find((it) => it.payment_hash === request.payment_hash))),
  listTransactions: async () => answer({ transactions: transactions.filter((it) => it.state === "settled").map(shown) }),
  payInvoice: async ({ invoice }) => {
    state.paid.push(invoice);
    const { preimage } = settle(invoice);
    return state.losesAnswers ? refusal("PAYMENT_FAILED") : answer({ preimage, fees_paid: 0 });
  },
});

const url = encodeURIComponent(await listen(relayPort, () => !state.relayIsAbsent));
state.unusedRelay = await listen(0, () => true, new NostrRelay(new Memory()));
state.connection = `nostr+walletconnect://${wallet.key}?relay=${url}&secret=${shop.secret}`;
createServer(async (request, response) => {
  const { settle: invoice, notify, bill, ...changes } = await json(request);
  Object.assign(state, changes);
  const notification = invoice && settle(invoice);
  if (notify) await service.publishNotification(connection, { notification_type: "payment_received", notification });
  response.end(JSON.stringify({ ...state, bill: bill && makeInvoice("outgoing", { amount: bill }).invoice }));
}).listen(controlPort, host);
