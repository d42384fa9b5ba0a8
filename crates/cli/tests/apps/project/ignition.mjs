// Hardhat Ignition deploys a module with its default confirmations. A second run sends nothing.

import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { rmSync } from "node:fs";
import { Contract, parseEther } from "ethers";
import { compiled, load, provider, recipient, wallet } from "./chain.mjs";

const command = [
  ..."--config ignition.config.js --build-profile default --network chain".split(" "),
  ..."ignition deploy ignition/modules/payment.js --deployment-id payment".split(" "),
  ...["--parameters", JSON.stringify({ Payment: { recipient } })],
];
const env = { ...process.env, HARDHAT_IGNITION_CONFIRM_DEPLOYMENT: "false" };
rmSync("ignition/deployments", { recursive: true, force: true });
for (let run = 0; run < 2; run++) execFileSync("node_modules/.bin/hardhat", command, { env, stdio: "inherit" });

const addresses = load("./ignition/deployments/payment/deployed_addresses.json");
const token = new Contract(addresses["Payment#Token"], compiled("Token").abi, provider);
assert.equal(await token.balanceOf(recipient), parseEther("1000000"));
assert.equal(await wallet.getNonce("pending"), 2);
