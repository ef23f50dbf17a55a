#!/usr/bin/env node
// Lets Foundry run the npm package `solc` like the native compiler. Supports only --standard-json and --version.
import { readFileSync } from "node:fs";
import solc from "solc";

if (process.argv.includes("--standard-json")) {
  process.stdout.write(solc.compile(readFileSync(0, "utf8")));
} else {
  process.stdout.write(`solc, the solidity compiler commandline interface\nVersion: ${solc.version()}\n`);
}
