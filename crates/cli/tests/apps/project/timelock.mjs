// OpenZeppelin's timelock pays tokens after its delay, and refuses before it.

import assert from "node:assert/strict";
import { ZeroAddress, ZeroHash } from "ethers";
import { compiled, deploy, idle, load, mined, recipient, wallet } from "./chain.mjs";

const DELAY_S = 2;
const DAY_S = 86_400;

const token = await deploy(compiled("Token"));
// This call needs MCOPY, from Cancun.
assert.equal(await token.name(), "Token");
const artefact = load("@openzeppelin/contracts/build/contracts/TimelockController.json");
const timelock = await deploy(artefact, DELAY_S, [wallet], [wallet], ZeroAddress);
await mined(token.transfer(timelock, 100));

const payment = (amount) => [token, 0, token.interface.encodeFunctionData("transfer", [recipient, amount]), ZeroHash, ZeroHash];
const isNotReady = (error) => timelock.interface.parseError(error.data).name === "TimelockUnexpectedOperationState";
await mined(timelock.schedule(...payment(60), DAY_S));
await mined(timelock.schedule(...payment(40), DELAY_S));
await idle(DELAY_S);
await assert.rejects(timelock.execute(...payment(60)), isNotReady);
await mined(timelock.execute(...payment(40)));

assert.equal(await token.balanceOf(recipient), 40n);
assert.ok(await timelock.isOperationDone(await timelock.hashOperation(...payment(40))));
