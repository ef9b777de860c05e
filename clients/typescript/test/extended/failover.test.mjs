import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { App, Client, pages } from "punctual";

import { range } from "../support/mock.mjs";
import { freePorts, PATIENCE_MS, punctualBin, quiet, start, temporaryDirectory, until } from "../support/processes.mjs";

const token = `punctual_${"0123456789abcdef".repeat(4)}`;

async function startCluster(t) {
  const directory = temporaryDirectory();
  const ports = await freePorts(6);
  const urls = range(3).map((i) => `http://127.0.0.1:${ports[i]}`);
  const peers = range(3).map(
    (i) => `[[peers]]\nid = ${i + 1}\npeer_addr = "127.0.0.1:${ports[i + 3]}"\napi_url = "${urls[i]}"`,
  );
  writeFileSync(join(directory, "token"), token, { mode: 0o600 });
  const startNode = (i) => {
    const settings = { node_id: i + 1, cluster_name: "test", data_dir: `data-${i}`, admin_token_file: "token" };
    Object.assign(settings, { listen: `127.0.0.1:${ports[i]}`, peer_listen: `127.0.0.1:${ports[i + 3]}` });
    const lines = Object.entries(settings).map(([name, value]) => `${name} = ${JSON.stringify(value)}`);
    writeFileSync(join(directory, `${i}.toml`), [...lines, ...peers].join("\n"));
    return start(t, punctualBin, ["serve", "--config", `${i}.toml`], {}, directory);
  };
  const nodes = range(3).map(startNode);
  const client = new Client({ server: urls, token, timeout: PATIENCE_MS });
  const ready = () =>
    Promise.all(
      urls.map((url) =>
        until(`${url} is ready`, () =>
          fetch(`${url}/readyz`).then(
            (response) => response.ok,
            () => false,
          ),
        ),
      ),
    );
  await ready();
  const killLeader = async () => {
    const i = (await until("there is a leader", async () => (await client.getCluster()).leader)) - 1;
    nodes[i].kill("SIGKILL");
    await nodes[i].exited;
    return () => ((nodes[i] = startNode(i)), ready());
  };
  return { urls, client, killLeader };
}

test("no submission is lost or doubled, and every job runs, while the leader is killed three times", async (t) => {
  const cluster = await startCluster(t);
  const app = new App({ server: cluster.urls, token, timeout: PATIENCE_MS });
  const runs = [];
  const work = app.task(
    "work",
    { backoff: 0 },
    ({ n }, job) => void runs.push({ n, lease: `${job.execution_id} ${job.fencing_token}` }),
  );
  const running = app.run({ slots: 8, lease: 10_000, log: quiet, handleSignals: false });
  let isOver = false;
  t.after(() => ((isOver = true), app.stop()));

  // Both paths: `enqueue` asks for ids only, and `submitExecution` for whole executions.
  const ids = [];
  let next = 0;
  const submitters = range(32).map(async (i) => {
    while (!isOver) {
      const n = next++;
      ids[n] =
        i % 2
          ? (await work.enqueue({ n })).id
          : (await app.client.submitExecution("default", { kind: "work", payload: { n } })).execution_id;
    }
  });
  const progress = async () => {
    const [submitted, ran] = [next, runs.length];
    await Promise.race([
      until("submissions and jobs go on", () => next > submitted + 200 && runs.length > ran + 100),
      ...submitters,
    ]);
  };
  for (let kills = 0; kills < 3; kills++) {
    await progress();
    const restart = await cluster.killLeader();
    await progress();
    await restart();
  }
  isOver = true;
  await Promise.all(submitters);

  const list = async (query) => {
    const found = [];
    for await (const execution of pages((page) =>
      cluster.client.listExecutions("default", { ...page, ...query, page_size: 1_000 }),
    ))
      found.push(execution);
    return found;
  };
  await until("every job has run", () => new Set(runs.map((run) => run.n)).size === next);
  await until("every job has succeeded", async () => (await list({ state: "succeeded" })).length >= next);
  app.drain();
  await running;

  const stored = await list({ view: "full" });
  assert.equal(stored.length, next);
  for (const { payload, execution_id, state } of stored)
    assert.deepEqual([execution_id, state], [ids[payload.n], "succeeded"]);
  assert.equal(new Set(runs.map((run) => run.lease)).size, runs.length, "a lease ran twice");
  t.diagnostic(`${next} jobs, ${runs.length} runs`);
});
