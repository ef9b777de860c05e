// Three nodes behind a load balancer, with their identity provider and a stand-in for Kubernetes' key endpoint.
import assert from 'node:assert/strict';
import { execFile, execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync, writeFileSync } from 'node:fs';
import http from 'node:http';
import https from 'node:https';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { IdentityProvider, clientSecret, newKey } from './provider.mjs';

export const dir = process.env.SSO_DIR;
const port = Number(process.env.SSO_PORT);
// Another site than the provider's 127.0.0.1, so that the browser applies its cross-site rules.
export const base = `http://localhost:${port}`;
export const node = number => `http://127.0.0.1:${port + number}`;
export const provider = new IdentityProvider(port + 4, `${base}/sign-in/callback`);
export const kubernetes = { issuer: 'https://kubernetes.default.svc.cluster.local', key: newKey('ES256') };

// A sign-in starts at node 1. Its callback goes to node 2 or 3 in turn, so a follower gets some. With `hold`, no node gets it.
export const balancer = { callbacks: [], hold: false };
const front = http.createServer((request, response) => {
  let number = 1;
  if (request.url.startsWith('/sign-in/callback')) {
    number = 2 + balancer.callbacks.push(base + request.url) % 2;
    if (balancer.hold) return response.end('held');
  }
  const { method, headers } = request;
  const onward = http.request(node(number) + request.url, { method, headers, agent: false }, reply =>
    reply.pipe(response.writeHead(reply.statusCode, reply.headers)));
  request.pipe(onward.on('error', () => response.destroy()));
});

export function file(name, content) {
  writeFileSync(`${dir}/${name}`, content);
  return `${dir}/${name}`;
}

async function serveKubernetesKeys() {
  execFileSync('openssl', ['req', '-x509', '-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-subj', '/CN=test',
    '-addext', 'subjectAltName=IP:127.0.0.1', '-addext', 'basicConstraints=critical,CA:FALSE', '-keyout', 'key.pem', '-out', 'ca.pem'],
  { cwd: dir, stdio: 'ignore' });
  const keys = [{ kty: 'unknown' }, { ...kubernetes.key.publicKey.export({ format: 'jwk' }), kid: kubernetes.key.kid, use: 'sig' }];
  const server = https.createServer({ key: readFileSync(`${dir}/key.pem`), cert: readFileSync(`${dir}/ca.pem`) }, (request, response) =>
    request.headers.authorization === 'Bearer reader' ? response.end(JSON.stringify({ keys })) : response.writeHead(403).end('{}'));
  await once(server.listen(port + 5, '127.0.0.1'), 'listening');
}

const inherited = Object.entries(process.env).filter(([name]) => !/^PUNCTUAL_(?!BIN$)/.test(name));
export const environment = { ...Object.fromEntries(inherited), PUNCTUAL_SERVER: node(2), XDG_CONFIG_HOME: `${dir}/home`, NO_PROXY: '127.0.0.1' };

// Starts the nodes, or restarts them with other settings.
export async function startNodes(settings = {}) {
  const keys = `jwks_url = "https://127.0.0.1:${port + 5}/jwks", ca_file = "${dir}/ca.pem", bearer_file = "${file('bearer', 'reader\n')}"`;
  const env = {
    ...environment,
    PUNCTUAL_OIDC_ISSUER: provider.url,
    PUNCTUAL_OIDC_CLIENT_ID: 'punctual',
    PUNCTUAL_OIDC_CLIENT_SECRET_FILE: file('client-secret', `\ufeff${clientSecret}\r\n`),
    PUNCTUAL_OIDC_REDIRECT_URL: provider.redirectUrl,
    PUNCTUAL_OIDC_GROUPS: `[{ group = "sre", roles = ["operator"], payloads = true }, { group = "billing", roles = ["producer"], tenants = ["billing"], collections = ["billing"] },
      { group = "staff", roles = ["viewer"] }]`,
    PUNCTUAL_OIDC_MACHINES: `[
      { name = "ci", issuer = "${provider.url}", audience = "scheduler", claims = { sub = "repo:acme/app:*" }, roles = ["producer"] },
      { name = "k8s", issuer = "${kubernetes.issuer}", audience = "scheduler", claims = { "kubernetes.io.namespace" = "jobs" }, roles = ["worker"], ${keys} }]`,
    // A leader that changes while it redeems a code would fail that sign-in.
    PUNCTUAL_RAFT_ELECTION_MIN: '2s',
    PUNCTUAL_RAFT_ELECTION_MAX: '3s',
    PUNCTUAL_RAFT_HEARTBEAT: '500ms',
    ...settings,
  };
  const script = words => promisify(execFile)('scripts/dev-cluster', [...words, '--dir', `${dir}/cluster`, '--base-port', port], { env });
  await script(['stop']);
  await script(['start']);
  for (const number of [1, 2, 3]) await until('the cluster is ready', async () => (await admin('GET', '/v1/overview', null, number)).status === 200);
}

export async function start() {
  await serveKubernetesKeys();
  await once(front.listen(port, '127.0.0.1'), 'listening');
  await startNodes();
}

export async function until(what, isTrue) {
  for (let tries = 0; !await isTrue(); tries++) {
    assert(tries < 600, `timed out until ${what}`);
    await sleep(200);
  }
}

export async function request(token, method, path, body, number = 3) {
  const headers = { ...token && { authorization: `Bearer ${token}` }, connection: 'close' };
  const response = await fetch(node(number) + path, { method, headers, body: body && JSON.stringify(body) });
  return { status: response.status, body: await response.json().catch(() => null) };
}

export const admin = (...rest) => request(readFileSync(`${dir}/cluster/admin-token`, 'utf8').trim(), ...rest);

// Runs the CLI. The result has `child`, and resolves to the exit code and all output.
export function punctual(...words) {
  const running = promisify(execFile)(process.env.PUNCTUAL_BIN, [...words.slice(0, 1), '--timeout', '60s', ...words.slice(1)], { env: environment });
  const ended = running.catch(error => error).then(({ code = 0, stdout, stderr }) => ({ code, output: stdout + stderr }));
  return Object.assign(ended, { child: running.child });
}
