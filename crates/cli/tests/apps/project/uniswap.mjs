// Six swaps on Uniswap v2. ethers takes each estimate as the gas limit, without a margin.

import assert from "node:assert/strict";
import { Contract, MaxUint256, parseEther } from "ethers";
import { compiled, deploy, idle, load, mined, provider, recipient, wallet } from "./chain.mjs";

const token = await deploy(compiled("Token"));
const weth = await deploy(load("@uniswap/v2-periphery/build/WETH9.json"));
const factory = await deploy(load("@uniswap/v2-core/build/UniswapV2Factory.json"), wallet);
const router = await deploy(load("@uniswap/v2-periphery/build/UniswapV2Router02.json"), factory, weth);

const reserves = { token: parseEther("1000"), coin: parseEther("100") };
const bought = { token: 0n, coin: 0n };
await mined(token.approve(router, MaxUint256));
await mined(router.addLiquidityETH(token, reserves.token, 0, 0, wallet, MaxUint256, { value: reserves.coin }));

const value = parseEther("1");
const sell = {
  coin: (least) => router.swapExactETHForTokens(least, [weth, token], recipient, MaxUint256, { value }),
  token: (least) => router.swapExactTokensForETH(value, least, [token, weth], recipient, MaxUint256),
};
for (let swap = 0; swap < 6; swap++) {
  const [input, output] = swap % 2 ? ["token", "coin"] : ["coin", "token"];
  const amount = (value * 997n * reserves[output]) / (reserves[input] * 1000n + value * 997n);
  // The pair updates its price oracle only at a new timestamp. An estimate in the last block lacks that gas.
  await idle(1);
  await assert.rejects(sell[input](amount + 1n), { reason: "UniswapV2Router: INSUFFICIENT_OUTPUT_AMOUNT" });
  await mined(sell[input](amount));
  reserves[input] += value;
  reserves[output] -= amount;
  bought[output] += amount;
}

const pair = new Contract(await factory.getPair(token, weth), load("@uniswap/v2-core/build/UniswapV2Pair.json").abi, provider);
assert.deepEqual({ token: await token.balanceOf(pair), coin: await weth.balanceOf(pair) }, reserves);
assert.deepEqual({ token: await token.balanceOf(recipient), coin: await provider.getBalance(recipient) }, bought);
assert.equal((await pair.queryFilter("Swap")).length, 6);
