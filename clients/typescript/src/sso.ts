/** Gets API tokens by exchanging the JWT in PUNCTUAL_JWT_FILE, and renews them before they expire. */
import { randomUUID } from "node:crypto";

import type { NewToken } from "./calls.js";
import { Connection, type Timing } from "./connection.js";
import { notPunctual, refusal, Refused } from "./errors.js";
import { encode } from "./json.js";
import { readToken, tokensOf, type ClientOptions } from "./settings.js";
import type { HttpRequest } from "./transport.js";

const RETRY_MS = 10_000;

interface Token {
  readonly secret: string;
  renewAt: number;
  readonly expiresAt: number;
}

/** A token that is given directly wins over PUNCTUAL_JWT_FILE, as in the CLI. */
export function connectionFor(options: ClientOptions): Connection {
  const file = process.env["PUNCTUAL_JWT_FILE"];
  return file && tokensOf(options).length === 0 ? new JwtConnection(options, file) : new Connection(options);
}

class JwtConnection extends Connection {
  readonly #file: string;
  #token: Token | undefined;
  /** The idempotency key stays until an exchange succeeds, so that a lost response costs no second session. */
  #key = randomUUID();
  #exchanging: Promise<Token> | undefined;

  constructor(options: ClientOptions, file: string) {
    super(options);
    this.#file = file;
  }

  override get canRenewToken(): boolean {
    return true;
  }

  protected override get secret(): string | undefined {
    return this.#token?.secret;
  }

  override async send(request: HttpRequest, timing: Timing): Promise<unknown> {
    for (let isRepeat = false; ; isRepeat = true) {
      const token = await this.#validToken(timing);
      const headers = { ...request.headers, authorization: `Bearer ${token.secret}` };
      try {
        return await super.send({ ...request, headers }, timing);
      } catch (error) {
        // The token may have been revoked, so the request is sent once more with a new one.
        if (isRepeat || !(error instanceof Refused && error.status === 401)) throw error;
        if (this.#token === token) this.#token = undefined;
      }
    }
  }

  /** Concurrent requests share one exchange. Renewal runs in the background, so leases never wait for it. */
  async #validToken({ deadline, once = false }: Timing): Promise<Token> {
    for (;;) {
      const [token, now] = [this.#token, performance.now()];
      if (token && now < token.expiresAt) {
        if (now >= token.renewAt) {
          token.renewAt = now + RETRY_MS;
          // A failure is retried while the token is valid. After that, the next request throws it.
          this.#exchange({ deadline: now + RETRY_MS, once: true }).catch(() => undefined);
        }
        return token;
      }
      if (!this.#exchanging)
        return (this.#exchanging = this.#exchange({ deadline, once }).finally(() => (this.#exchanging = undefined)));
      await this.#exchanging.catch(() => undefined);
    }
  }

  async #exchange(timing: Timing): Promise<Token> {
    let jwt: string;
    try {
      // Read each time, because Kubernetes and CI systems replace the file.
      jwt = readToken("JWT file", this.#file);
    } catch (error) {
      throw refusal(401, "unauthenticated", (error as Error).message);
    }
    const sentAt = performance.now();
    const headers = { "idempotency-key": this.#key };
    const request = { method: "POST", target: "/v1/sso:exchange", headers, body: encode({ jwt }) };
    const { secret, token } = (await super.send(request, timing)) as Partial<NewToken>;
    if (!secret) throw notPunctual(200, `${this.servers.join(", ")} returned no token; is it a Punctual server?`);
    this.#key = randomUUID();
    // Both times are the server's, so this machine's clock does not matter.
    const lifetime = Date.parse(token?.expires_at ?? "") - Date.parse(token?.created_at ?? "") || RETRY_MS;
    return (this.#token = { secret, renewAt: sentAt + lifetime / 2, expiresAt: sentAt + lifetime });
  }
}
