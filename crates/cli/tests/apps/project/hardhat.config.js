import { fileURLToPath } from "node:url";
import upgrades from "@openzeppelin/hardhat-upgrades";
import { configVariable } from "hardhat/config";

// With a path, Hardhat downloads no compiler.
const compiler = { version: "0.8.28", path: fileURLToPath(new URL("node_modules/solc/soljson.js", import.meta.url)) };

export default {
  plugins: [upgrades],
  solidity: { profiles: { default: compiler, production: compiler } },
  networks: { chain: { type: "http", url: configVariable("RPC_URL"), accounts: [configVariable("PRIVATE_KEY")] } },
};
