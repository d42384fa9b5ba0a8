// Pays in issued money with the official clients: node stablecoin.test.mjs GATE NODE TOKEN KEY KEY_WITH_COINS

import assert from "node:assert/strict";
import { setTimeout } from "node:timers/promises";
import { x402Facilitator } from "@x402/core/facilitator";
import { toClientEvmSigner, toFacilitatorEvmSigner } from "@x402/evm";
import { BatchSettlementEvmScheme } from "@x402/evm/batch-settlement/client";
import { ExactEvmScheme } from "@x402/evm/exact/client";
import { ExactEvmScheme as ExactFacilitator } from "@x402/evm/exact/facilitator";
import { wrapFetchWithPayment, x402Client } from "@x402/fetch";
import { Mppx, Transport, evm } from "mppx/client";
import { protocol } from "mppx/x402";
import { createWalletClient, erc20Abi, http, publicActions } from "viem";
import { privateKeyToAccount } from "viem/accounts";
import { foundry } from "viem/chains";
// Later facilitators need events that the channels of running chains lack (docs/shop/vouchers.md).
import { BatchSettlementEvmScheme as BatchFacilitator } from "x402-evm-2.29/batch-settlement/facilitator";

const [gate, node, token, ...keys] = process.argv.slice(2);
const [account, rich] = keys.map((it) => privateKeyToAccount(it));
const chain = createWalletClient({ account: rich, chain: foundry, transport: http(node), pollingInterval: 50 }).extend(publicActions);
const [signer, network, PRICE] = [toClientEvmSigner(account, chain), `eip155:${foundry.id}`, 5n * 10n ** 17n];

function clientOf(scheme) {
  const client = new x402Client().register(network, scheme);
  client.setSpendControls({ allowedAssets: [{ network, asset: token }] });
  return client;
}

async function costs(units, action) {
  const contracts = [{ address: token, abi: erc20Abi, functionName: "balanceOf", args: [account.address] }];
  const multicallAddress = "0xcA11bde05977b3631167028862bE2a173976CA11";
  const balance = async () => (await chain.multicall({ contracts, multicallAddress, allowFailure: false }))[0];
  const before = await balance();
  await action();
  assert.equal(before - (await balance()), units, String(action));
}

async function buy(pay, path, options) {
  assert.equal(await (await pay(gate + path, options)).text(), "Sunny", path);
  assert.equal((await fetch(gate + path)).status, 402, "the cache gives a paid page away");
}

const exact = clientOf(new ExactEvmScheme(signer));
const transport = Transport.http({ protocols: [protocol()] });
const mppx = Mppx.create({ transport, methods: [evm.charge({ account, currencies: [token], networks: [foundry.id] })], polyfill: false });
for (const pay of [wrapFetchWithPayment(fetch, exact), mppx.fetch]) {
  await costs(PRICE, () => buy(pay, "/forecast"));
  await costs(PRICE, () => buy(pay, "/order", { method: "POST", body: "tea" }));
  await costs(0n, async () => assert.equal((await pay(`${gate}/missing`)).status, 404));
}
await costs(PRICE, () => buy(wrapFetchWithPayment(fetch, exact), "/moved"));

// A first request that is free, or comes twice, makes one deposit.
for (const [digit, first, price] of [["1", "/missing", 0n], ["2", "/moved", PRICE]]) {
  const scheme = () => new BatchSettlementEvmScheme(signer, { salt: `0x${digit.repeat(64)}` });
  const [pay, forgetful] = [wrapFetchWithPayment(fetch, clientOf(scheme())), scheme()];
  await costs(price + PRICE / 4n, async () => {
    await costs(100n * PRICE, async () => {
      assert.equal((await pay(gate + first)).ok, price > 0n);
      await buy(pay, "/used/25");
      assert.equal((await pay(`${gate}/used/101`)).status, 502);
      await buy(wrapFetchWithPayment(fetch, clientOf(forgetful)), "/used/0");
    });
    await forgetful.refund(`${gate}/forecast?till-asset=${token}`);
  });
}

const wallet = toFacilitatorEvmSigner({ ...chain, address: rich.address });
const facilitator = new x402Facilitator().register(network, new ExactFacilitator(wallet)).register(network, new BatchFacilitator(wallet, rich));
const offers = JSON.parse(atob((await fetch(`${gate}/forecast`)).headers.get("payment-required")));
const vouchers = clientOf(new BatchSettlementEvmScheme(signer));
for (const [client, units] of [[exact, PRICE], [vouchers, 100n * PRICE]]) {
  const payment = await client.createPaymentPayload(offers);
  await costs(units, async () => {
    assert.equal((await facilitator.verify(payment, payment.accepted)).invalidReason, undefined);
    const settled = await facilitator.settle(payment, payment.accepted);
    assert.equal(settled.errorReason, undefined, settled.errorMessage);
  });
}

const [pay, abi] = [wrapFetchWithPayment(fetch, vouchers), [{ type: "function", name: "freeze", inputs: [{ type: "address" }], outputs: [] }]];
await buy(pay, "/forecast");
await chain.waitForTransactionReceipt({ hash: await chain.writeContract({ address: token, abi, functionName: "freeze", args: [account.address] }) });
// The gate knows of a freeze one second after its block.
await setTimeout(1_100);
assert.match(await (await pay(`${gate}/forecast`)).text(), /has frozen/);
assert.equal(await chain.getBalance(account), 0n);
