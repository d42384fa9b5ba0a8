// A page that buys a film with x402's client, and plays it with hls.js. It posts its result to /player/result.

import { toClientEvmSigner } from "@x402/evm";
import { BatchSettlementEvmScheme } from "@x402/evm/batch-settlement/client";
import { wrapFetchWithPayment, x402Client } from "@x402/fetch";
import Hls from "hls.js";
import { createPublicClient, http } from "viem";
import { privateKeyToAccount } from "viem/accounts";

const statuses = (paths) => Promise.all(paths.map(async (it) => (await fetch(it, { cache: "no-store" })).status));

async function play({ node, key, asset }) {
  const signer = toClientEvmSigner(privateKeyToAccount(key), createPublicClient({ transport: http(node) }));
  const client = new x402Client().register("eip155:*", new BatchSettlementEvmScheme(signer));
  client.setSpendControls({ allowedAssets: [{ network: "eip155:*", asset }] });
  const before = await statuses(["/films/sea/0.ts"]);
  await wrapFetchWithPayment(fetch, client)("/films/sea/index.m3u8");
  const [hls, video] = [new Hls(), document.querySelector("video")];
  await new Promise((resolve, reject) => {
    hls.on(Hls.Events.ERROR, (_, error) => (error.fatal || error.type === Hls.ErrorTypes.NETWORK_ERROR) && reject(error.details));
    hls.loadSource("/films/sea/index.m3u8");
    hls.attachMedia(video);
    video.onended = resolve;
  });
  const parallel = await statuses([0, 1, 2, 3, 4, 5].map((it) => `/films/sea/${it}.ts`));
  return { before, seconds: Math.round(video.currentTime), parallel, other: await statuses(["/films/sky/0.ts"]) };
}

const result = await play(Object.fromEntries(new URLSearchParams(location.search))).catch(String);
await fetch("/player/result", { method: "POST", body: JSON.stringify(result) });
