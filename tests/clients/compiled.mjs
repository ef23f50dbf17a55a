// Compiles the contracts in contracts/ with the npm package `solc`, and exports the ABI and bytecode of each.
import { readFileSync, readdirSync } from "node:fs";
import { createRequire } from "node:module";
import solc from "solc";

const here = new URL("contracts/", import.meta.url);
const require = createRequire(import.meta.url);
const input = {
  language: "Solidity",
  sources: Object.fromEntries(readdirSync(here).map((name) => [name, { content: readFileSync(new URL(name, here), "utf8") }])),
  settings: { optimizer: { enabled: true }, outputSelection: { "*": { "*": ["abi", "evm.bytecode.object"] } } },
};
const find = (path) => ({ contents: readFileSync(require.resolve(path), "utf8") });
const output = JSON.parse(solc.compile(JSON.stringify(input), { import: find }));
const errors = (output.errors ?? []).filter((error) => error.severity === "error");
if (errors.length) throw new Error(errors.map((error) => error.formattedMessage).join("\n"));

const pick = (name) => ({
  abi: output.contracts[`${name}.sol`][name].abi,
  bytecode: `0x${output.contracts[`${name}.sol`][name].evm.bytecode.object}`,
});
export const token = pick("Token");
export const ballotBox = pick("BallotBox");
