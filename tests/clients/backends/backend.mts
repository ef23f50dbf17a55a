// A backend on the types that openapi-typescript generates. `examples.mjs` has the gateway's URL.
import createClient from "openapi-fetch";
import { baseUrl } from "./examples.mjs";
import type { paths } from "./psephos.js";

function check(holds: unknown, response: object): asserts holds {
  if (!holds) throw new Error(JSON.stringify(response));
}

const client = createClient<paths>({ baseUrl });
const header = { Prefer: "wait=30" };

const election = await client.POST("/api/elections", {
  params: { header },
  body: { election_id: Date.now(), title: "Board", options: ["Ada", "Grace"] },
});
check(election.data, election);
const { election_id } = election.data;

const body = { election_id, voter_id: "ann", choice: "Ada" };
const vote = await client.POST("/api/votes/submit", { params: { header }, body });
check(vote.data, vote);
const recordId: string = vote.data.record_id; // it can be passed on without a check
const second = await client.POST("/api/votes/submit", { body: { ...body, choice: 1 } });
check(second.error?.status === 409 && second.error.standing?.record_id === recordId, second);

await client.POST("/api/elections/{election_id}/close", { params: { path: { election_id } } });
const results = await client.GET("/api/votes/results", { params: { header, query: { election_id, final: true } } });
check(results.data?.preliminary === false && results.data.questions[0].winners[0] === "Ada", results);
const block = await client.GET("/api/blocks/{block}", { params: { path: { block: results.data.block_number } } });
check(block.data, block);

const batch = { batch_id: crypto.randomUUID(), merkle_root: "ab".repeat(32), product_count: 250 };
const anchor = await client.POST("/v1/anchor", { body: batch });
check(anchor.data?.status === "pending", anchor);
const other = await client.POST("/v1/anchor", { body: { ...batch, product_count: 1 } });
check(other.error?.standing?.product_count === 250, other);
