// Asks the browser's wallet (EIP-1193) for a signed transfer (EIP-3009). The shop sends it, and pays its fee.
{
  /** @type {{ request: (call: { method: string, params: unknown[] }) => Promise<any> } | undefined} */
  let wallet;
  /** @param {typeof wallet} found */
  const use = (found) => document.documentElement.classList.toggle("wallet", Boolean((wallet ??= found)));
  /** @type {(method: string, ...params: unknown[]) => Promise<any>} */
  const ask = async (method, ...params) => wallet?.request({ method, params });
  /** @param {string} list */
  const members = (list) => list.split(",").map((it) => ({ type: it.split(" ")[0], name: it.split(" ")[1] }));

  /** @param {DOMStringMap} data */
  const sign = async ({ terms = "", url = "", chain, later }) => {
    const { chain_id, token, name, to, value, valid_before, nonce } = JSON.parse(terms);
    const [from] = await ask("eth_requestAccounts");
    if (Number(await ask("eth_chainId")) !== chain_id) {
      await ask("wallet_switchEthereumChain", { chainId: `0x${chain_id.toString(16)}` }).catch(() => {
        throw new Error(`${chain} ${chain_id}`);
      });
    }
    const typed = {
      types: {
        EIP712Domain: members("string name,string version,uint256 chainId,address verifyingContract"),
        TransferWithAuthorization: members(
          "address from,address to,uint256 value,uint256 validAfter,uint256 validBefore,bytes32 nonce",
        ),
      },
      primaryType: "TransferWithAuthorization",
      domain: { name, version: "1", chainId: chain_id, verifyingContract: token },
      message: { from, to, value: String(BigInt(value)), validAfter: 0, validBefore: valid_before, nonce },
    };
    const signature = await ask("eth_signTypedData_v4", from, JSON.stringify(typed));
    const { error } = await fetch(url, { method: "POST", body: JSON.stringify({ token, from, signature }) })
      .then((answer) => answer.json())
      .catch(() => ({ error: later }));
    if (error) throw new Error(error);
  };

  document.addEventListener("click", ({ target }) => {
    if (!(target instanceof HTMLElement) || target.id !== "sign" || target.ariaBusy) return;
    /** @param {string} text */
    const show = (text) => document.getElementById("refusal")?.replaceChildren(text);
    show("");
    target.ariaBusy = "true";
    sign(target.dataset).catch((error) => {
      show(error.message);
      target.ariaBusy = null;
    });
  });

  use(Reflect.get(window, "ethereum"));
  addEventListener("eip6963:announceProvider", (event) => use(Reflect.get(event, "detail").provider));
  dispatchEvent(new Event("eip6963:requestProvider"));
}
