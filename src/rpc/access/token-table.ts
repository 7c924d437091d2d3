import { createHash, timingSafeEqual } from 'node:crypto'
import type { ApiCaller, ApiToken } from './api-access.ts'

/** The configured bearer tokens, shared by the HTTP API and the gRPC services. */
export class TokenTable {
  readonly #tokens: readonly { digest: Buffer; caller: ApiCaller }[]

  constructor(tokens: readonly ApiToken[]) {
    this.#tokens = tokens.map(({ token, name, role, tenant }) => {
      return { digest: digestOf(token), caller: { name, role, tenant } }
    })
  }

  get isEmpty(): boolean {
    return this.#tokens.length === 0
  }

  /**
   * Finds the caller that a bearer token belongs to. It always compares with every configured token, so that the
   * response time reveals nothing about them.
   */
  find(token: string): ApiCaller | null {
    const digest = digestOf(token)
    let found: ApiCaller | null = null
    for (const known of this.#tokens) if (timingSafeEqual(digest, known.digest)) found = known.caller
    return found
  }
}

/** Hashes a token. Digests all have the same length, so comparing them does not leak the length of a token. */
export function digestOf(token: string): Buffer {
  return createHash('sha256').update(token).digest()
}
