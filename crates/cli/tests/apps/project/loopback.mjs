// Confines the TCP servers of this process to loopback. alto and Subsquid listen on all interfaces, and have no option for it.

import { Server } from "node:net";

const listen = Server.prototype.listen;

Server.prototype.listen = function (address, ...rest) {
  const options = { host: "127.0.0.1", port: address.port ?? address };
  return listen.call(this, options, rest.find((it) => typeof it === "function"));
};
