// Prints inputs of the confidential precompile with their outputs, as in payments/confidential/tests/inputs.txt.
// The proofs come from the npm build of the proof library, and all sums from noble.

import { hkdfSync } from "node:crypto";
import { createRequire } from "node:module";
import { ristretto255 } from "@noble/curves/ed25519.js";

const zk = createRequire(import.meta.url)("@solana/zk-sdk/node");
const { Point } = ristretto255;
const [REGISTER, TRANSFER, WITHDRAW, ADD, DEPOSIT] = [0, 1, 2, 3, 4].map((it) => Buffer.of(it));
const [MOST, NONE] = [2n ** 48n - 1n, Buffer.alloc(64)];

const join = (...parts) => Buffer.concat(parts.map((it) => it.toBytes?.() ?? it));
const print = (name, input, output) => console.log(name, join(...input).toString("hex"), output ? join(...output).toString("hex") : "-");
const units = (amount) => Buffer.from(amount.toString(16).padStart(16, "0"), "hex");
const proofOf = (data) => data.toBytes().slice(data.context().toBytes().length);
/** The sum of ciphertexts, each with a factor. */
const mix = (...terms) =>
  join(...[0, 32].map((at) => terms.reduce((sum, [factor, it]) => sum.add(Point.fromBytes(join(it).subarray(at, at + 32)).multiplyUnsafe(Point.Fn.create(factor))), Point.ZERO)));
const ONE = join(Point.BASE, Point.ZERO);

const secrets = [1, 2, 3].map((byte) => {
  const wide = Buffer.from(hkdfSync("sha512", Buffer.alloc(64, byte), "solana-conf-bal/v1", "elgamal", 64));
  return Point.Fn.create(BigInt(`0x${wide.reverse().toString("hex")}`));
});
const pairs = secrets.map((it) => zk.ElGamalKeypair.fromSecretKey(zk.ElGamalSecretKey.fromBytes(Point.Fn.toBytes(it))));
const [sender, receiver, auditor] = pairs.map((it) => it.pubkey());
const balance = [MOST % 65536n, MOST / 65536n].map((it) => sender.encryptU64(it));
const whole = mix([1n, balance[0]], [65536n, balance[1]]);

/** The commitments, and the proofs that the first is the value of `rest` and that each is in its range. */
function prove(Range, rest, values, bits, openings) {
  const commitments = values.map((it, index) => zk.PedersenCommitment.from(it, openings[index]));
  const equality = new zk.CiphertextCommitmentEqualityProofData(pairs[0], zk.ElGamalCiphertext.fromBytes(rest), commitments[0], openings[0], values[0]);
  const shown = commitments.map((it) => join(it));
  return [shown, [equality, new Range(commitments, BigUint64Array.from(values), Uint8Array.from(bits), openings)].map(proofOf)];
}

function transfer(amount, keys = [sender, receiver, auditor]) {
  const values = [MOST - amount, amount % 65536n, amount / 65536n, 0n];
  const openings = values.map(() => new zk.PedersenOpening());
  const parts = [1, 2].map((it) => zk.GroupedElGamalCiphertext3Handles.encryptWith(...keys, values[it], openings[it]));
  const validity = new zk.BatchedGroupedCiphertext3HandlesValidityProofData(...keys, ...parts, ...values.slice(1, 3), ...openings.slice(1, 3));
  const rest = mix([1n, whole], [-1n, parts[0]], [-65536n, parts[1]]);
  const credit = [1, 2].map((it) => receiver.encryptWith(values[it], openings[it]));
  const [commitments, proofs] = prove(zk.BatchedRangeProofU128Data, rest, values, [64, 16, 32, 16], openings);
  return [[TRANSFER, ...keys, ...balance, ...parts, commitments[0], commitments[3], proofOf(validity), ...proofs], [rest, NONE, ...credit]];
}

const registration = [REGISTER, sender, proofOf(new zk.PubkeyValidityProofData(pairs[0])), Point.Fn.toBytes(1n)];
print("register", registration, [Point.fromBytes(join(sender)).multiply(secrets[0]), sender, NONE]);
print("register-another-key", registration.with(1, receiver));
print("register-no-key", registration.with(1, Point.ZERO));
for (const amount of [0n, 65536n + 1250n, MOST]) print(`pay-${amount}`, ...transfer(amount));
print("no-auditor", transfer(5n, [sender, receiver, zk.ElGamalPubkey.fromBytes(join(Point.ZERO))])[0]);
print("another-auditor", transfer(5n)[0].with(3, receiver));
print("overdraft", transfer(MOST)[0].with(4, mix([1n, balance[0]], [-1n, ONE])));
const rest = mix([1n, whole], [-MOST, ONE]);
const proven = prove(zk.BatchedRangeProofU64Data, rest, [0n], [64], [new zk.PedersenOpening()]).flat();
print("withdraw", [WITHDRAW, sender, ...balance, units(MOST), Buffer.alloc(32), ...proven], [rest, NONE]);
print("add", [ADD, ...balance, ...balance], balance.map((it) => mix([2n, it])));
print("add-no-point", [ADD, ...balance, NONE, Buffer.alloc(64, 255)]);
print("deposit", [DEPOSIT, ...balance, units(65537n)], balance.map((it) => mix([1n, it], [1n, ONE])));
print("deposit-too-much", [DEPOSIT, ...balance, units(MOST + 1n)]);
