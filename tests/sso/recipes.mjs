// Runs the recipes of the single sign-on guide against a stand-in that sends each provider's documented claims.
// Only the issuer's host differs from the guide. Run it with scripts/checks/sso.
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { createHash } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { newKey, signed } from './provider.mjs';

const guide = readFileSync('docs/guides/single-sign-on.md', 'utf8');
const email = 'user@example.com';
const profile = { email, email_verified: true };
const oid = '00000000-0000-0000-0000-000000000017';

// Each provider's ID token and user info, for a member of `group`. Without a group, providers omit the claim.
const providers = {
  // keycloak.org/docs-api/latest/javadocs/org/keycloak/protocol/oidc/mappers/GroupMembershipMapper.html
  Keycloak: group => ({ token: { typ: 'ID', azp: 'punctual', ...profile, groups: group && [`/${group}`] }, info: profile }),
  // learn.microsoft.com/entra/identity-platform/id-token-claims-reference
  'Entra ID': group => ({
    token: {
      ver: '2.0', oid, preferred_username: email, roles: group && [group],
      _claim_names: { groups: 'src1' }, _claim_sources: { src1: { endpoint: `${origin}/getMemberObjects` } },
    },
  }),
  // developers.google.com/identity/openid-connect/reference
  Google: group => ({ token: { azp: 'punctual', ...profile, hd: { sre: 'example.com', sales: 'example.org' }[group] }, info: profile }),
  // developer.okta.com/docs/guides/customize-tokens-groups-claim
  Okta: (group, scopes) => ({
    token: { ver: 1, amr: ['pwd'], email },
    info: { ...profile, groups: group && scopes.includes('groups') ? ['Everyone', group] : undefined },
  }),
  // zitadel.com/docs/apis/openidoauth/claims
  Zitadel: group => ({
    token: { aud: ['punctual', '42'], azp: 'punctual' },
    info: { ...profile, 'urn:zitadel:iam:org:project:roles': group && { [group]: { 17: 'example.com' } } },
  }),
};

const key = newKey();
const responses = { '/keys': { keys: [{ ...key.publicKey.export({ format: 'jwk' }), kid: key.kid, use: 'sig' }] } };
const server = createServer(({ url }, response) => response.writeHead(url in responses ? 200 : 404).end(JSON.stringify(responses[url])));
await once(server.listen(0, '127.0.0.1'), 'listening');
const origin = `http://127.0.0.1:${server.address().port}`;
const address = `127.0.0.1:${Number(process.env.SSO_PORT) + 6}`;
const jwt = claims => signed({ aud: 'punctual', sub: '17', exp: Math.floor(Date.now() / 1000) + 900, ...claims }, key);

async function request(path, body, headers) {
  const response = await fetch(`http://${address}${path}`, { method: body ? 'POST' : 'GET', body: JSON.stringify(body), headers: { connection: 'close', ...headers } });
  return { ...await response.json().catch(() => ({})), status: response.status };
}

// Starts a node with this configuration, and passes the issuer's URL to `body`.
async function withNode(config, body) {
  const [line, path] = config.match(/issuer = "https:\/\/[^/"]+(.*)"/);
  const issuer = origin + path;
  responses[`${path}/.well-known/openid-configuration`] = {
    issuer, authorization_endpoint: `${origin}/authorize`, token_endpoint: `${origin}/token`, userinfo_endpoint: `${origin}/info`, jwks_uri: `${origin}/keys`,
  };
  const cwd = mkdtempSync(`${process.env.SSO_DIR}/recipe-`);
  writeFileSync(`${cwd}/oidc-secret`, 'secret');
  writeFileSync(`${cwd}/node.toml`, config.replace(line, `issuer = "${issuer}"`).replace('/etc/punctual/oidc', 'oidc'));
  const node = spawn(process.env.PUNCTUAL_BIN, ['serve', '--config', 'node.toml', '--listen', address, '--data-dir', 'data'], { cwd, env: {} });
  const closed = once(node, 'close');
  let log = '';
  for (const stream of [node.stdout, node.stderr]) stream.on('data', text => { log += text; });
  try {
    for (let tries = 0; (await request('/readyz').catch(() => ({}))).status !== 200; tries++) {
      assert(tries < 1200 && node.exitCode === null, log);
      await sleep(100);
    }
    await body(issuer);
  } finally {
    node.kill('SIGKILL');
    await closed;
  }
}

async function signIn(iss, provider, group, headers) {
  const scopes = new URL((await request('/v1/sso')).authorization_url).searchParams.get('scope').split(' ');
  const { token, info } = providers[provider](group, scopes);
  const verifier = 'v'.repeat(43);
  const nonce = createHash('sha256').update(`nonce:${verifier}`).digest('base64url');
  responses['/token'] = { token_type: 'Bearer', access_token: 'access', id_token: jwt({ iss, nonce, ...token }) };
  responses['/info'] = { sub: '17', ...info };
  return request('/v1/sso:redeem', { code: 'code', code_verifier: verifier }, headers);
}

// The guide's first example, with the keys that a provider's section replaces.
function recipe(provider) {
  const entries = heading => guide.split(heading)[1].match(/```toml\n([^`]+)\n```/)[1].split(/\n(?=\w)/).map(entry => [entry.split(' ')[0], entry]);
  return [...new Map([...entries('# Set up'), ...entries(`### ${provider}\n`)]).values()].join('\n');
}

function isDenied({ status, detail }, pattern) {
  assert(status === 403 && pattern.test(detail), `${status} ${detail}`);
}

assert.deepEqual(guide.match(/(?<=^### ).+/gm), Object.keys(providers));
for (const provider of Object.keys(providers)) {
  await withNode(recipe(provider), async issuer => {
    const { token, detail } = await signIn(issuer, provider, 'sre');
    assert.deepEqual(token?.roles, [provider === 'Google' ? 'viewer' : 'admin'], detail);
    assert.equal(token.parent, provider === 'Entra ID' ? `sso:${oid}` : email);
    isDenied(await signIn(issuer, provider, 'sales'), /no group that has access.*(sales|example\.org)/);
    isDenied(await signIn(issuer, provider), provider === 'Google' ? /Workspace account/ : /has a group or role/);
  });
  console.log(`ok: the recipe for ${provider}`);
}

await withNode(recipe('Entra ID').replace('"roles"', '"groups"'), async issuer => isDenied(await signIn(issuer, 'Entra ID', 'sre'), /too many groups.*app roles/));
await withNode(recipe('Google').replace('"hd"', '"email"').replace('"example.com"', `"${email}"`), async issuer => {
  const headers = { 'idempotency-key': 'k', 'x-write-epoch': `${'7'.repeat(32)}.0` };
  const first = await signIn(issuer, 'Google', undefined, headers);
  assert.equal(first.status, 201);
  // A repeat gets the same session, although the provider accepts a code only once.
  delete responses['/token'];
  const repeat = letter => request('/v1/sso:redeem', { code: 'code', code_verifier: letter.repeat(43) }, headers);
  assert.equal((await repeat('v')).token.token, first.token.token);
  assert.equal((await repeat('w')).status, 422);
});

const github = guide.match(/\[\[oidc.machines\]\]\nname = "github"[^]*?\n\n/)[0];
const exchange = (iss, repository, repository_id, ref = 'refs/heads/main') =>
  request('/v1/sso:exchange', { jwt: jwt({ iss, sub: `repo:${repository}:ref:${ref}`, repository: 'acme/app', repository_id, ref }) });
await withNode(github, async issuer => {
  for (const repository of ['acme/app', 'acme@123/app@456']) assert.equal((await exchange(issuer, repository, '456')).status, 201);
  isDenied(await exchange(issuer, 'acme/app', '4567'), /match no entry/);
  isDenied(await exchange(issuer, 'acme@123/app@456', '456', 'refs/heads/other'), /match no entry/);
});
await withNode(github.replace(/claims = .*/, 'claims = { sub = "repo:acme/app:*" }'), async issuer =>
  isDenied(await exchange(issuer, 'acme@123/app@456', '456'), /match repository_id/));
console.log('ok: the recipe for GitHub');
server.close();
