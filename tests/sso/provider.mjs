// The identity provider: oidc-provider with a one-field login page. Tests can rotate its key, stop it and alter its ID tokens.
import { generateKeyPairSync, randomUUID, sign } from 'node:crypto';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { text } from 'node:stream/consumers';
import Provider from 'oidc-provider';

// Needs form encoding in the Authorization header.
export const clientSecret = 'a secret: with+odd%characters';
const groups = { ada: ['sre'], bob: ['staff', 'sre'], cy: ['staff', 'billing'], dee: ['sales'] };

export const encode = json => Buffer.from(JSON.stringify(json)).toString('base64url');

export function newKey(alg = 'RS256') {
  const pair = alg === 'RS256' ? generateKeyPairSync('rsa', { modulusLength: 2048 }) : generateKeyPairSync('ec', { namedCurve: 'P-256' });
  return { ...pair, alg, kid: randomUUID() };
}

export function signed(claims, { alg, kid, privateKey }) {
  const message = `${encode({ alg, kid, typ: 'JWT' })}.${encode(claims)}`;
  return `${message}.${sign('sha256', Buffer.from(message), { key: privateKey, dsaEncoding: 'ieee-p1363' }).toString('base64url')}`;
}

export class IdentityProvider {
  // Given the claims of an ID token, returns the token to send instead.
  alter = null;
  // The body of the last token request.
  redeemed = null;

  constructor(port, redirectUrl) {
    Object.assign(this, { port, redirectUrl, url: `http://127.0.0.1:${port}` });
    this.server = createServer((request, response) =>
      request.url.startsWith('/interaction/') ? this.interact(request, response) : this.handle(request, response));
    this.rotate();
  }

  async start() {
    await once(this.server.listen(this.port, '127.0.0.1'), 'listening');
  }

  stop() {
    this.server.close();
    this.server.closeAllConnections();
  }

  // Replaces the signing key, and withdraws the old one.
  rotate() {
    this.key = newKey();
    this.provider = new Provider(this.url, {
      clients: [{ client_id: 'punctual', client_secret: clientSecret, redirect_uris: [this.redirectUrl] }],
      jwks: { keys: [{ ...this.key.privateKey.export({ format: 'jwk' }), kid: this.key.kid }] },
      cookies: { keys: [randomUUID()] },
      claims: { email: ['email', 'email_verified'], profile: ['groups'] },
      features: { devInteractions: { enabled: false } },
      pkce: { required: () => true },
      ttl: { AccessToken: 600, AuthorizationCode: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
      // The default page loads fonts from the internet.
      renderError: (context, error) => { context.body = JSON.stringify(error); },
      findAccount: (_, accountId) => ({
        accountId,
        claims: () => ({ sub: accountId, email: `${accountId}@example.com`, email_verified: true, groups: groups[accountId] }),
      }),
    });
    this.provider.use(async (context, next) => {
      await next();
      if (!context.body?.id_token) return;
      this.redeemed = context.oidc.params;
      const claims = JSON.parse(Buffer.from(context.body.id_token.split('.')[1], 'base64url'));
      if (this.alter) context.body.id_token = this.alter(claims);
    });
    this.handle = this.provider.callback();
  }

  async interact(request, response) {
    if (request.method === 'GET') {
      response.setHeader('content-type', 'text/html');
      return response.end('<form method="post"><label>Account <input name="account"></label><button>Log in</button></form>');
    }
    const accountId = new URLSearchParams(await text(request)).get('account');
    if (!groups[accountId]) return this.provider.interactionFinished(request, response, { error: 'access_denied', error_description: 'no <b>such</b> account' });
    const grant = new this.provider.Grant({ accountId, clientId: 'punctual' });
    grant.addOIDCScope('openid email profile');
    return this.provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId: await grant.save() } });
  }
}
