// A run of only Uniswap and OpenZeppelin does not install this plugin.

import ignition from "@nomicfoundation/hardhat-ignition";
import common from "./hardhat.config.js";

export default { ...common, plugins: [...common.plugins, ignition] };
