// OpenZeppelin's plugin for Hardhat deploys and upgrades each kind of proxy. The state survives.

import assert from "node:assert/strict";
import { upgrades } from "@openzeppelin/hardhat-upgrades";
import hre from "hardhat";
import { mined, until } from "./chain.mjs";

const connection = await hre.network.create("chain");
const plugin = await upgrades(hre, connection);
const Box = await connection.ethers.getContractFactory("Box");
const DoubledBox = await connection.ethers.getContractFactory("DoubledBox");
const options = { timeout: 0, pollingInterval: 200 };

async function check(proxy, upgrade) {
  await mined(proxy.deploymentTransaction());
  assert.equal(await proxy.value(), 21n);
  // The plugin does not wait for the upgrade's block.
  await upgrade();
  await until(async () => (await proxy.value()) !== 21n);
  assert.equal(await proxy.value(), 42n);
}

for (const kind of ["transparent", "uups"]) {
  const proxy = await plugin.deployProxy(Box, [21], { ...options, kind });
  await check(proxy, () => plugin.upgradeProxy(proxy, DoubledBox, { ...options, kind }));
}
const beacon = await plugin.deployBeacon(Box, options);
await mined(beacon.deployTransaction);
await check(await plugin.deployBeaconProxy(beacon, Box, [21]), () => plugin.upgradeBeacon(beacon, DoubledBox, options));
