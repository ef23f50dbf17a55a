// Deploys and uses Solidity contracts with each tool, following that tool's tutorial. Needs a network with `--evm`.
import assert from "node:assert/strict";
import { execFile, execFileSync } from "node:child_process";
import { mkdtempSync, readFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { test } from "node:test";
import { promisify } from "node:util";
import { ContractFactory, JsonRpcProvider, Wallet } from "ethers";
import { createPublicClient, createWalletClient, defineChain, http } from "viem";
import { privateKeyToAccount } from "viem/accounts";
import { ballotBox, token } from "./compiled.mjs";
import { account, call, url, word } from "./network.mjs";

const here = fileURLToPath(new URL(".", import.meta.url));
const build = mkdtempSync(join(tmpdir(), "psephos-contracts-"));
const run = promisify(execFile);
const tool = (name) => join(here, "node_modules", ".bin", name);
const environment = {
  ...process.env,
  PSEPHOS_BUILD_FOLDER: build,
  HARDHAT_DISABLE_TELEMETRY_PROMPT: "true",
  FOUNDRY_OFFLINE: "true",
  FOUNDRY_BROADCAST: join(build, "broadcast"),
};
const start = (name, args) => run(tool(name), args, { cwd: here, env: environment, timeout: 200_000, maxBuffer: 64 << 20 });
const chainId = Number(await call("eth_chainId"));

test("ethers: an ERC-20 and a ballot box", async () => {
  // With its cache, ethers could reuse the gas estimate of the first vote for the second, and so miss the refusal.
  const provider = new JsonRpcProvider(url, undefined, { staticNetwork: true, pollingInterval: 50, cacheTimeout: -1 });
  const [me, other] = [account(40), account(41)].map(({ privateKey }) => new Wallet(privateKey, provider));
  const coin = await new ContractFactory(token.abi, token.bytecode, me).deploy(1000n);
  await coin.waitForDeployment();
  const receipt = await (await coin.transfer(account(41).address, 9n)).wait();
  assert.equal(receipt.logs[0].fragment.name, "Transfer");
  assert.equal(await coin.balanceOf(account(41).address), 9n);
  await assert.rejects(coin.connect(other).transfer.staticCall(account(40).address, 10n), /ERC20InsufficientBalance/);

  const box = await new ContractFactory(ballotBox.abi, ballotBox.bytecode, me).deploy(3n);
  await box.waitForDeployment();
  await (await box.vote(1n)).wait();
  await (await box.connect(other).vote(1n)).wait();
  assert.equal(await box.counts(1n), 2n);
  await assert.rejects(box.vote(1n), /has voted/);
  assert.equal((await box.queryFilter("Voted")).length, 2);
  assert.ok((await box.totalOf(1n)) >= 0n); // the election that `psephos up` makes
  provider.destroy();
});

test("viem: deploy, simulate, write, read, override", async () => {
  const chain = defineChain({
    id: chainId, name: "psephos", nativeCurrency: { name: "Ether", symbol: "ETH", decimals: 18 }, rpcUrls: { default: { http: [url] } },
  });
  const me = privateKeyToAccount(account(42).privateKey);
  const reader = createPublicClient({ chain, transport: http(), pollingInterval: 50 });
  const writer = createWalletClient({ chain, transport: http(), account: me });
  const deployed = await reader.waitForTransactionReceipt({ hash: await writer.deployContract({ ...ballotBox, args: [2n] }) });
  const box = { address: deployed.contractAddress, abi: ballotBox.abi };
  const { request } = await reader.simulateContract({ ...box, functionName: "vote", args: [0n], account: me });
  assert.equal((await reader.waitForTransactionReceipt({ hash: await writer.writeContract(request) })).status, "success");
  assert.equal(await reader.readContract({ ...box, functionName: "counts", args: [0n] }), 1n);
  await assert.rejects(reader.simulateContract({ ...box, functionName: "vote", args: [9n], account: account(43).address }), /NoSuchChoice/);
  assert.ok((await reader.getCode(box)).length > 100);
  const proof = await reader.getProof({ address: box.address, storageKeys: [word(1)] });
  assert.equal(proof.storageProof[0].value, 2n); // the length of `counts`
  assert.equal(BigInt(await reader.getStorageAt({ address: box.address, slot: word(1) })), 2n);
  const stateOverride = [{ address: box.address, stateDiff: [{ slot: word(1), value: word(0) }] }];
  await assert.rejects(reader.simulateContract({ ...box, functionName: "vote", args: [0n], account: account(43).address, stateOverride }), /NoSuchChoice/);
});

test("cast: create, send, call, and a reason", async () => {
  const [key, from] = [account(44).privateKey, account(44).address];
  const data = ballotBox.bytecode + word(2).slice(2);
  const { stdout } = await start("cast", ["send", "--rpc-url", url, "--private-key", key, "--json", "--create", data]);
  const address = JSON.parse(stdout).contractAddress;
  await start("cast", ["send", "--rpc-url", url, "--private-key", key, address, "vote(uint256)", "1"]);
  const counted = await start("cast", ["call", "--rpc-url", url, address, "counts(uint256)(uint256)", "1"]);
  assert.equal(counted.stdout.trim(), "1");
  await assert.rejects(start("cast", ["call", "--rpc-url", url, "--from", from, address, "vote(uint256)", "1"]), /has voted/);
});

const forge = ["--root", here, "--use", join(here, "solc.mjs"), "--cache-path", join(build, "forge-cache"), "--out", join(build, "out")];
const remapped = ["--contracts", join(here, "contracts"), "--remappings", `@openzeppelin/=${here}node_modules/@openzeppelin/`];

test("forge create", async () => {
  const place = `${here}contracts/Token.sol:Token`;
  const key = ["--rpc-url", url, "--private-key", account(45).privateKey];
  const made = await start("forge", ["create", place, ...forge, ...remapped, ...key, "--broadcast", "--constructor-args", "1000"]);
  const [, address] = /Deployed to: (0x[0-9a-fA-F]{40})/.exec(made.stdout);
  assert.ok((await call("eth_getCode", address, "latest")).length > 100);
});

test("forge script, with a contract at an address that its salt decides", async () => {
  const before = await call("eth_getTransactionCount", account(46).address, "latest");
  const script = `${here}script/Deploy.s.sol:Deploy`;
  const key = ["--rpc-url", url, "--private-key", account(46).privateKey, "--broadcast"];
  await start("forge", ["script", script, ...forge, ...remapped, ...key, "--sig", "run(bytes32)", word(Date.now())]);
  assert.equal(BigInt(await call("eth_getTransactionCount", account(46).address, "latest")), BigInt(before) + 3n);
});

test("Foundry cannot run a native contract, but the stand-in of docs/guides/contracts.md can", async () => {
  const file = `${here}script/Tally.s.sol`;
  const words = (text) => text.replace(/\s+/g, " ").trim();
  const section = readFileSync(`${here}../../docs/guides/contracts.md`, "utf8").split("## Tools with an EVM")[1];
  const shown = [...section.matchAll(/```solidity\n(?:import.*?\n)?(.*?)```/gs)].map(([, code]) => words(code));
  assert.deepEqual(shown.map((code) => words(readFileSync(file, "utf8")).includes(code)), [true, true]);

  const response = await fetch(`${process.env.PSEPHOS_GATEWAY_URL}/api/votes/submit`, {
    method: "POST",
    headers: { "content-type": "application/json", prefer: "wait=30" },
    body: JSON.stringify({ voter_id: "ann", election_id: 1, choice: 0 }),
  });
  assert.equal(response.status, 200);
  const key = ["--rpc-url", url, "--private-key", account(46).privateKey, "--broadcast", "--skip-simulation"];
  const script = (etch) => start("forge", ["script", `${file}:Tally`, ...forge, ...remapped, ...key, "--sig", "run(bool)", etch]);
  await assert.rejects(script("false"), ({ stdout }) => stdout.includes("InvalidFEOpcode"));
  const { stdout } = await script("true");
  assert.match(stdout, /total: uint256 1\nelections: uint256 [1-9]\n/);
  assert.match(stdout, /ONCHAIN EXECUTION COMPLETE & SUCCESSFUL/);
});

test("web3.py", () => {
  const input = JSON.stringify({ token, ballotBox });
  const script = join(here, "script", "deploy.py");
  const python = join(here, "..", "..", ".venv", "bin", "python");
  const environment = { ...process.env, PSEPHOS_RPC_URL: url };
  const done = JSON.parse(execFileSync(python, [script, account(47).privateKey], { input, env: environment, timeout: 200_000 }));
  assert.deepEqual([done.balance, done.moved, done.votes], [7, 7, 1]);
  assert.match(done.again, /has voted/);
});

test("hardhat run", async () => {
  const done = await start("hardhat", ["run", "--network", "psephos", "--config", join(here, "hardhat.config.cjs"), join(here, "script", "deploy.cjs")]);
  const { balance, again } = JSON.parse(done.stdout.trim().split("\n").at(-1));
  assert.equal(balance, "7");
  assert.match(again, /has voted/);
});
