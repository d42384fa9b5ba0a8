import { buildModule } from "@nomicfoundation/hardhat-ignition/modules";

export default buildModule("Payment", (module) => {
  const token = module.contract("Token");
  const supply = module.readEventArgument(token, "Transfer", "value");
  module.call(token, "transfer", [module.getParameter("recipient"), supply]);
  return { token };
});
