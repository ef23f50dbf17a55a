// Helpers for all client tests. The network's URLs come from the environment, and its accounts from the mnemonic.
import { createHash, createHmac } from "node:crypto";
import { HDNodeWallet, Mnemonic, encodeBase58, hexlify, toBeArray, toUtf8Bytes } from "ethers";

export const MNEMONIC = "test test test test test test test test test test test junk";
export const url = process.env.PSEPHOS_RPC_URL ?? "http://127.0.0.1:8001";
export const wsUrl = url.replace("http", "ws");
export const operatorsUrl = process.env.PSEPHOS_OPERATORS_URL;
export const jwtSecret = process.env.PSEPHOS_JWT_SECRET?.replace(/^0x/, "");

const encoded = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");

/** Make a JWT for the operators' listener, as specified in the execution API's engine/authentication.md. */
export function token(issued = Math.floor(Date.now() / 1000)) {
  const text = `${encoded({ alg: "HS256", typ: "JWT" })}.${encoded({ iat: issued })}`;
  return `${text}.${createHmac("sha256", Buffer.from(jwtSecret, "hex")).update(text).digest("base64url")}`;
}

const root = HDNodeWallet.fromMnemonic(Mnemonic.fromPhrase(MNEMONIC), "m/44'/60'/0'/0");

/** The address and private key of one of the accounts that a development network funds. */
export const account = (index) => root.deriveChild(index);

let lastId = 0;

/** Make a JSON-RPC call over HTTP, and return the whole response. Operator methods go to the operators' listener. */
export async function ask(method, params = [], to = url) {
  const body = JSON.stringify({ jsonrpc: "2.0", id: ++lastId, method, params });
  const isOperators = to === url && /^(admin|debug|txpool)_/.test(method);
  return isOperators ? send(body, operatorsUrl, { authorization: `Bearer ${token()}` }) : send(body, to);
}

/** POST `body` unchanged. Returns the parsed JSON response, or null if the response is empty. */
export async function send(body, to = url, headers = {}) {
  const response = await fetch(to, { method: "POST", body, headers: { "content-type": "application/json", ...headers } });
  const text = await response.text();
  return text ? JSON.parse(text) : null;
}

/** Make a JSON-RPC call, and return its result. Throws if the response is an error. */
export async function call(method, ...params) {
  const response = await ask(method, params);
  if (response.error) throw new Error(`${method}: ${JSON.stringify(response.error)}`);
  return response.result;
}

export const contracts = await call("poa_getContracts");

/** Return a number that no earlier test run has used, to serve as an election id or a nullifier. */
export const fresh = () => BigInt(Date.now()) * 1000n + BigInt(Math.floor(Math.random() * 1000));

/** Encode a number as 32 bytes in hex. */
export const word = (number) => "0x" + BigInt(number).toString(16).padStart(64, "0");

const genesisHash = (await call("eth_getBlockByNumber", "0x0", false)).hash;

/** The canonical document of an election with one question and two options, in hex (docs/reference/protocol.md). */
export function definition(id, title, registrars = []) {
  const digest = createHash("sha256").update(genesisHash.slice(2) + word(id).slice(2), "hex").digest("hex");
  const options = ["soup", "salad"].map((name) => ({ name, description: "" }));
  const question = {
    title, options, min: 1, max: 1, blank: false, seats: 1, majority: null, description: "", random_order: false,
    type: "choose",
  };
  return hexlify(toUtf8Bytes(JSON.stringify({
    uuid: encodeBase58(toBeArray(BigInt("0x" + digest))), title, questions: [question], description: "", kinds: "both",
    credentials: "derived", roll: false, revote: false, quorum: null, ballots_min: 0, opens_at: 0, closes_at: 0,
    delivery_grace_s: 60, registrars: registrars.map((address) => address.toLowerCase()), key_check: word(0), texts: {},
  })));
}

/** Poll `condition` until it returns a truthy value, and return that value. Throws after `withinMs`. */
export async function until(condition, what, withinMs = 60_000) {
  const deadline = Date.now() + withinMs;
  for (;;) {
    const found = await condition();
    if (found) return found;
    if (Date.now() > deadline) throw new Error(`timed out after ${withinMs} ms waiting for: ${what}`);
    await new Promise((resolve) => setTimeout(resolve, 50));
  }
}
