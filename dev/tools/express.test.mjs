// Sells a service's answers with x402's Express middleware. The facilitator runs in this process.
//
// Usage: node express.test.mjs PORT SERVICE NODE OFFER_AS_JSON

import { buffer } from "node:stream/consumers";

import { x402Facilitator } from "@x402/core/facilitator";
import { toFacilitatorEvmSigner } from "@x402/evm";
import { ExactEvmScheme as ExactFacilitator } from "@x402/evm/exact/facilitator";
import { ExactEvmScheme } from "@x402/evm/exact/server";
import { paymentMiddleware, x402ResourceServer } from "@x402/express";
import express from "express";
import { createWalletClient, http, publicActions } from "viem";
import { foundry } from "viem/chains";

const [port, service, node, offer] = process.argv.slice(2);
const { scheme, network, payTo, asset, amount, extra } = JSON.parse(offer);
// The node signs for this account and chooses its nonces, so concurrent settlements do not collide.
const address = "0x70997970C51812dc3A010C7d01b50e0d17dc79C8";
const chain = createWalletClient({ account: address, chain: foundry, transport: http(node), pollingInterval: 50 }).extend(publicActions);
const facilitator = new x402Facilitator().register(network, new ExactFacilitator(toFacilitatorEvmSigner({ ...chain, address })));
// Without this argument, the server would ask a public facilitator.
const server = new x402ResourceServer(facilitator).register(network, new ExactEvmScheme());
const price = { asset, amount, extra: { name: extra.name, version: extra.version } };

async function forward(request, response) {
  try {
    const body = request.method === "POST" ? await buffer(request) : undefined;
    const answer = await fetch(service + request.url, { method: request.method, body });
    response.status(answer.status).send(await buffer(answer.body));
  } catch {
    response.sendStatus(502);
  }
}

express()
  .use(paymentMiddleware({ "/*": { accepts: { scheme, network, payTo, price } } }, server), forward)
  .listen(Number(port), "127.0.0.1");
